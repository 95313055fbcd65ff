//! The memory and the CPU time that this process may use: the machine's, or the limits of its container.
//!
//! Lives here: reading `/proc` and the cgroup's files. Not here: the share of `--memory_size` (`values`), the warning (`start::budget`).

use std::path::{Path, PathBuf};

/// The lower of the machine's memory and the cgroup's limit.
#[derive(Clone, Copy, Debug)]
pub(in crate::node) struct MemoryLimit {
    pub bytes: usize,
    /// The cgroup's limit is the lower one.
    pub is_of_container: bool,
}

impl MemoryLimit {
    /// `None` without `/proc`.
    pub fn read() -> Option<Self> {
        proc_bytes("/proc/meminfo", "MemTotal:").map(Self::within)
    }

    /// The limit on a machine of this size: the lowest one of the process's cgroup and those above it, version 1 or 2.
    pub fn within(machine_bytes: usize) -> Self {
        // Above `memory.high` the kernel throttles the process.
        let limit = Cgroups::own().lowest("memory", "memory.limit_in_bytes", &["memory.max", "memory.high"]);
        let bytes = limit.map_or(machine_bytes, |bytes| bytes.min(machine_bytes));
        Self { bytes, is_of_container: bytes < machine_bytes }
    }
}

/// Whether a cgroup limits the process's CPU time. A quota as large as the machine does not lower the count of its CPUs.
pub(in crate::node) fn has_cpu_quota() -> bool {
    Cgroups::own().lowest("cpu", "cpu.cfs_quota_us", &["cpu.max"]).is_some()
}

struct Cgroups {
    /// Lines `ID:CONTROLLERS:PATH`, cgroups(7).
    lines: String,
    root: PathBuf,
}

impl Cgroups {
    fn own() -> Self {
        Self { lines: std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default(), root: "/sys/fs/cgroup".into() }
    }

    /// The lowest number that begins one of these files, in the process's group and those above it. A container may see only its own
    /// group, as the root: the last ancestor.
    fn lowest(&self, controller: &str, file_of_1: &str, files_of_2: &[&str]) -> Option<usize> {
        let of_line = |line: &str| {
            let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
            let (root, files) = match controllers {
                "" => (self.root.clone(), files_of_2),
                _ if controllers.split(',').any(|name| name == controller) => (self.root.join(controller), &[file_of_1][..]),
                _ => return None,
            };
            let folders = Path::new(group.trim_start_matches('/')).ancestors().map(|group| root.join(group));
            let read = |path: PathBuf| std::fs::read_to_string(path).ok()?.split_whitespace().next()?.parse().ok();
            folders.flat_map(|folder| files.iter().map(move |file| folder.join(file))).filter_map(read).min()
        };
        self.lines.lines().filter_map(of_line).min()
    }
}

/// A size that the kernel gives as a line such as `MemTotal: 1024 kB`.
pub(in crate::node) fn proc_bytes(path: &str, label: &str) -> Option<usize> {
    let text = std::fs::read_to_string(path).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix(label))?;
    Some(line.split_whitespace().next()?.parse::<usize>().ok()? << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_of_a_group_and_its_ancestors_counts() {
        let root = std::env::temp_dir().join(format!("pbcache-cgroups-{}", std::process::id()));
        let files = [("a/b/memory.max", "max"), ("a/memory.high", "70"), ("memory.max", "90"), ("a/b/cpu.max", "max 100000")];
        for (name, text) in files.into_iter().chain([
            ("c/cpu.max", "200000 100000"),
            ("cpu/cpu.cfs_quota_us", "-1"),
            ("cpu/d/cpu.cfs_quota_us", "5"),
        ]) {
            std::fs::create_dir_all(root.join(name).parent().unwrap()).unwrap();
            std::fs::write(root.join(name), text).unwrap();
        }
        let of = |lines: &str| Cgroups { lines: lines.into(), root: root.clone() };
        let memory = ["0::/a/b", "0::/"].map(|lines| of(lines).lowest("memory", "", &["memory.max", "memory.high"]));
        let cpu = ["0::/a/b", "0::/c", "3:cpu,cpuacct:/", "3:cpu,cpuacct:/d"]
            .map(|lines| of(lines).lowest("cpu", "cpu.cfs_quota_us", &["cpu.max"]));
        assert_eq!((memory, cpu), ([Some(70), Some(90)], [None, Some(200_000), None, Some(5)]));
        std::fs::remove_dir_all(root).unwrap();
    }
}
