//! The counts that the kernel keeps of a server: CPU time and sleeps of each thread, and submissions to its io_urings.
//!
//! ```text
//!   /proc/PID/task/TID/schedstat   first field                  CPU time
//!   /proc/PID/task/TID/status      voluntary_ctxt_switches      sleeps
//!   /proc/PID/fdinfo/FD            SqHead, of an io_uring       submissions: sends, receives, wake-ups of other cores
//! ```
//!
//! Children count too: some servers are a process that watches over another one.
//!
//! This file contains `unsafe`: it reads the CPU clock of a process, and its test submits to an io_uring.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The counts of some processes at one moment.
#[derive(Default)]
pub struct Usage {
    /// By the id of the thread.
    threads: BTreeMap<u32, Thread>,
    /// `SqHead` by the inode of the io_uring, which may have several descriptors. `None`: the kernel did not tell.
    heads: BTreeMap<u64, Option<u32>>,
}

#[derive(Clone, Copy, Default)]
struct Thread {
    cpu_ns: u64,
    sleeps: u64,
}

/// The growth of the counts between two moments. Threads that ended meanwhile took their counts along.
#[derive(Debug, PartialEq, Eq)]
pub struct Spent {
    pub cpu_ns: u64,
    /// CPU time of the thread that took most.
    pub busiest_ns: u64,
    pub sleeps: u64,
    /// `None` without an io_uring, or if one could not be read.
    pub submissions: Option<u64>,
}

impl Usage {
    /// The counts of these processes and of their children that still run, now.
    pub fn of(processes: impl IntoIterator<Item = u32>) -> Self {
        let mut usage = Self::default();
        processes.into_iter().for_each(|process| usage.add(process));
        usage
    }

    pub fn since(&self, before: &Self) -> Spent {
        let grown = |(id, after): (&u32, &Thread)| {
            let before = before.threads.get(id).copied().unwrap_or_default();
            Thread { cpu_ns: after.cpu_ns.saturating_sub(before.cpu_ns), sleeps: after.sleeps.saturating_sub(before.sleeps) }
        };
        let threads: Vec<Thread> = self.threads.iter().map(grown).collect();
        let submitted = |(inode, head): (&u64, &Option<u32>)| {
            let before = before.heads.get(inode).copied().unwrap_or(Some(0))?;
            Some(u64::from((*head)?.wrapping_sub(before)))
        };
        Spent {
            cpu_ns: threads.iter().map(|thread| thread.cpu_ns).sum(),
            busiest_ns: threads.iter().map(|thread| thread.cpu_ns).max().unwrap_or(0),
            sleeps: threads.iter().map(|thread| thread.sleeps).sum(),
            submissions: if self.heads.is_empty() { None } else { self.heads.iter().map(submitted).sum() },
        }
    }

    fn add(&mut self, process: u32) {
        let folder = PathBuf::from(format!("/proc/{process}"));
        for descriptor in numbered(&folder.join("fd")) {
            if std::fs::read_link(folder.join(format!("fd/{descriptor}"))).is_ok_and(|link| link.as_os_str() == URING_LINK) {
                self.add_uring(&folder.join(format!("fdinfo/{descriptor}")));
            }
        }
        for id in numbered(&folder.join("task")) {
            let file = |name: &str| read(&folder.join(format!("task/{id}/{name}")));
            let cpu_ns = file("schedstat").split(' ').next().and_then(|field| field.parse().ok()).unwrap_or(0);
            let sleeps = field(&file("status"), "voluntary_ctxt_switches").unwrap_or(0);
            self.threads.insert(id, Thread { cpu_ns, sleeps });
            file("children").split_whitespace().filter_map(|child| child.parse().ok()).for_each(|child| self.add(child));
        }
    }

    fn add_uring(&mut self, fdinfo: &Path) {
        // Some kernels leave the heads out while the owner of the io_uring holds its lock.
        for _ in 0..READS_MAX {
            let text = read(fdinfo);
            let Some(inode) = field(&text, "ino") else { return };
            let head = field(&text, "SqHead");
            self.heads.insert(inode, head);
            if head.is_some() {
                return;
            }
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
    }
}

/// CPU time of a process since its start. Unlike `Usage`, it includes threads and children that have ended, such as the fork in
/// which Valkey rewrites its log. The kernel tells the time of ended children in ticks of 10 ms.
pub fn lifetime_cpu_ns(process: u32) -> u64 {
    let folder = PathBuf::from(format!("/proc/{process}"));
    let reaped_ns = || {
        let stat = read(&folder.join("stat"));
        // `cutime` and `cstime`, counted from behind the program's name, which may have spaces.
        let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace().skip(13).take(2);
        fields.filter_map(|field| field.parse::<u64>().ok()).sum::<u64>() * TICK_NS
    };
    let mut children_ns = 0;
    // A child that is reaped between two reads would count twice or not at all.
    for _ in 0..READS_MAX {
        let before_ns = reaped_ns();
        let children: String =
            numbered(&folder.join("task")).map(|id| read(&folder.join(format!("task/{id}/children")))).collect();
        let running = children.split_whitespace().filter_map(|child| child.parse().ok());
        children_ns = before_ns + running.map(lifetime_cpu_ns).sum::<u64>();
        if reaped_ns() == before_ns {
            break;
        }
    }
    cpu_clock_ns(process) + children_ns
}

/// 0 if the process is gone.
fn cpu_clock_ns(process: u32) -> u64 {
    let mut clock = 0;
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: both calls only write to the plain data that they are given.
    unsafe {
        if libc::clock_getcpuclockid(process as libc::pid_t, &mut clock) == 0 {
            libc::clock_gettime(clock, &mut time);
        }
    }
    time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64
}

/// The entries of a folder of /proc.
fn numbered(folder: &Path) -> impl Iterator<Item = u32> + use<> {
    std::fs::read_dir(folder).into_iter().flatten().flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

/// The number of a line `NAME: NUMBER`.
fn field<T: std::str::FromStr>(text: &str, name: &str) -> Option<T> {
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?.trim().parse().ok()
}

const URING_LINK: &str = "anon_inode:[io_uring]";
/// The unit of times in /proc, `USER_HZ`.
const TICK_NS: u64 = 10_000_000;
const READS_MAX: usize = 20;

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::os::fd::AsRawFd;
    use std::os::unix::fs::MetadataExt;
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn growth_is_summed_over_threads_and_urings() {
        let thread = |cpu_ns, sleeps| Thread { cpu_ns, sleeps };
        let before = Usage {
            threads: [(1, thread(900, 5)), (2, thread(100, 1)), (3, thread(7, 7))].into(),
            heads: [(8, Some(u32::MAX)), (9, Some(10))].into(),
        };
        let mut after = Usage {
            threads: [(1, thread(910, 6)), (2, thread(160, 3)), (4, thread(30, 4))].into(),
            heads: [(8, Some(2)), (9, Some(14))].into(),
        };
        assert_eq!(after.since(&before), Spent { cpu_ns: 100, busiest_ns: 60, sleeps: 7, submissions: Some(7) });
        after.heads.insert(9, None);
        assert_eq!(after.since(&before).submissions, None);
        assert_eq!(Usage::default().since(&before).submissions, None);
    }

    #[test]
    fn a_child_counts_while_it_runs_and_after_its_end() {
        // The subshell works until its own `schedstat` shows 100 ms. Then it pauses, and after its end the shell does.
        let script = "(while read ns _ </proc/self/schedstat; [ $ns -lt 100000000 ]; do :; done; echo; read _); echo; read _";
        let mut shell = Command::new("sh").args(["-c", script]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        for _ in 0..2 {
            shell.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
            let cpu_ms = lifetime_cpu_ns(shell.id()) / 1_000_000;
            assert!((80..180).contains(&cpu_ms), "{cpu_ms} ms");
            shell.stdin.as_mut().unwrap().write_all(b"\n").unwrap();
        }
        shell.wait().unwrap();
    }

    #[test]
    fn submissions_are_those_of_the_kernel() {
        let mut uring = io_uring::IoUring::new(8).expect("an io_uring");
        for _ in 0..5 {
            // SAFETY: a no-op refers to no memory.
            unsafe { uring.submission().push(&io_uring::opcode::Nop::new().build()) }.expect("room");
        }
        uring.submit().expect("submitted");
        let inode = std::fs::metadata(format!("/proc/self/fd/{}", uring.as_raw_fd())).expect("open").ino();
        assert_eq!(Usage::of([std::process::id()]).heads.get(&inode), Some(&Some(5)));
    }
}
