//! The CPUs of a server with several threads, and of its client.
//!
//! ```text
//!   8 cores on 64 CPUs:   | server 0..8 | client 8..16 | idle ...         apart: a client thread for each core, if there is room
//!   8 cores on 2 CPUs:    | server and client, not pinned by loadgen |    shared: a client thread for every two CPUs
//! ```

use serde::Serialize;

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Layout {
    pub server_cpus: Vec<usize>,
    /// One for each thread; empty where the client shares the server's CPUs.
    pub client_cpus: Vec<usize>,
    pub client_threads: usize,
}

impl Layout {
    /// Separates server and client if that leaves the client a CPU for every two cores. With fewer, it could not keep them busy.
    pub fn new(cores: usize, cpus: &[usize]) -> Self {
        if cpus.len() < cores + cores.div_ceil(2) {
            return Self { server_cpus: cpus.to_vec(), client_cpus: Vec::new(), client_threads: (cpus.len() / 2).max(1) };
        }
        let (server_cpus, rest) = cpus.split_at(cores);
        let client_threads = rest.len().min(cores);
        Self { server_cpus: server_cpus.to_vec(), client_cpus: rest[..client_threads].to_vec(), client_threads }
    }

    /// A clause for the page.
    pub fn words(&self) -> String {
        let threads = if self.client_threads == 1 { "one thread".into() } else { format!("{} threads", self.client_threads) };
        if self.client_cpus.is_empty() {
            format!("the server shares all {} CPUs with a client of {threads}", self.server_cpus.len())
        } else {
            format!("the server and a client of {threads} have a CPU for each thread")
        }
    }
}

/// The CPUs that this process may use. Second hardware threads come last, so that two threads share a core only if they must.
pub fn cpus() -> Vec<usize> {
    let is_second = |cpu: &usize| {
        let path = format!("/sys/devices/system/cpu/cpu{cpu}/topology/thread_siblings_list");
        let siblings = std::fs::read_to_string(path).unwrap_or_default();
        siblings.trim().split([',', '-']).next().and_then(|first| first.parse().ok()).is_some_and(|first: usize| first != *cpu)
    };
    let mut cpus: Vec<usize> = core_affinity::get_core_ids().unwrap_or_default().iter().map(|core| core.id).collect();
    cpus.sort_by_cached_key(is_second);
    cpus
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    #[track_caller]
    fn check(cores: usize, cpus: Range<usize>, server: Range<usize>, client: Range<usize>, client_threads: usize) {
        let expected = Layout { server_cpus: server.collect(), client_cpus: client.collect(), client_threads };
        assert_eq!(Layout::new(cores, &cpus.collect::<Vec<_>>()), expected);
    }

    #[test]
    fn a_small_machine_is_shared() {
        check(2, 0..1, 0..1, 0..0, 1);
        check(2, 0..2, 0..2, 0..0, 1);
        check(8, 0..2, 0..2, 0..0, 1);
        check(8, 0..11, 0..11, 0..0, 5);
        check(64, 0..64, 0..64, 0..0, 32);
    }

    #[test]
    fn a_large_machine_is_divided() {
        check(1, 0..2, 0..1, 1..2, 1);
        check(8, 0..12, 0..8, 8..12, 4);
        check(8, 4..64, 4..12, 12..20, 8);
        check(32, 0..64, 0..32, 32..64, 32);
    }
}
