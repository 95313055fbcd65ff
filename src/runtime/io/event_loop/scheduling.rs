//! Adapts the scheduling policy of a core's thread to its load.
//!
//! A thread that wakes preempts whatever runs on its CPU: a client in the middle of its sends, or another core in the middle of
//! its turn, whose engine then cannot be borrowed. That is right for one request on an idle node. Under load it only makes
//! batches smaller. So a busy core switches to `SCHED_BATCH`, which waits for the CPU at a wake-up and gets the same share of
//! it. A core with a CPU of its own notices no difference.
//!
//! Lives here: this rule. Not here: the system calls (`os::sys`), the choice of CPUs (`node::start`).

use crate::routing::ShardId;
use crate::runtime::os::sys;
use crate::runtime::shared::Shared;

/// The policy of one core's thread.
pub(super) struct Scheduling {
    /// The largest share of a CPU that the core can get, in percent.
    share_percent: u64,
    is_batch: bool,
    /// The last measurement; `None` if we must not change the policy.
    last: Option<Reading>,
}

/// The core's clock, and the CPU time of its thread.
#[derive(Clone, Copy)]
struct Reading {
    ns: u64,
    cpu_ns: u64,
}

impl Scheduling {
    /// Creates the state for the calling thread. The policy is left alone on a node with one core, in an embedded node, and if
    /// the operator has chosen a policy.
    pub fn new(shared: &Shared, core: ShardId) -> Self {
        let cpu = shared.services.event_loops.cpus.get().map(|cpus| cpus[usize::from(core.0)]);
        let is_ours =
            shared.cores.len() > 1 && cpu.is_some() && !shared.services.embedding.is_embedded && sys::has_default_policy();
        let cpus_count = || std::thread::available_parallelism().map_or(1, usize::from);
        let is_pinned = cpu.flatten().is_some();
        Self {
            share_percent: if is_pinned { 100 } else { (100 * cpus_count() / shared.cores.len()).clamp(1, 100) as u64 },
            is_batch: false,
            last: is_ours.then(|| Reading { ns: shared.clock.ns(), cpu_ns: sys::thread_cpu_ns() }),
        }
    }

    /// Whether no other core of the node needs this core's CPU.
    pub fn has_own_cpu(&self) -> bool {
        self.share_percent == 100
    }

    /// Adapts the policy once per `PERIOD_NS`. Called in each turn; all other calls cost one comparison.
    #[inline]
    pub fn review(&mut self, ns: u64) {
        if let Some(last) = self.last.filter(|last| ns >= last.ns + PERIOD_NS) {
            self.adapt(last, Reading { ns, cpu_ns: sys::thread_cpu_ns() });
        }
    }

    #[cold]
    fn adapt(&mut self, last: Reading, now: Reading) {
        let is_batch = self.is_busy(last, now);
        // A sandbox that refuses the call would refuse it again.
        self.last = (is_batch == self.is_batch || sys::set_batch_policy(is_batch)).then_some(now);
        self.is_batch = is_batch;
    }

    fn is_busy(&self, last: Reading, now: Reading) -> bool {
        let load_percent = now.cpu_ns.saturating_sub(last.cpu_ns) * 100 / ((now.ns - last.ns) * self.share_percent / 100);
        load_percent >= if self.is_batch { QUIET_PERCENT } else { BUSY_PERCENT }
    }
}

const PERIOD_NS: u64 = 50_000_000;
/// A core counts as busy from this percentage of its share on, until it falls below `QUIET_PERCENT`. A core that shares its CPU
/// with a client that saturates the node gets about 40 %.
const BUSY_PERCENT: u64 = 33;
const QUIET_PERCENT: u64 = 25;

#[cfg(test)]
mod tests {
    use super::*;

    const START: Reading = Reading { ns: 0, cpu_ns: 0 };

    fn after(cpu_ms: u64) -> Reading {
        Reading { ns: 100_000_000, cpu_ns: cpu_ms * 1_000_000 }
    }

    #[test]
    fn load_is_measured_against_the_share_of_a_cpu_that_a_core_can_have() {
        let scheduling = |share_percent| Scheduling { share_percent, is_batch: false, last: None };
        assert!(scheduling(100).is_busy(START, after(33)) && !scheduling(100).is_busy(START, after(32)));
        assert!(scheduling(25).is_busy(START, after(9)) && !scheduling(25).is_busy(START, after(8)));
    }

    #[test]
    fn a_thread_leaves_the_default_policy_while_it_is_busy() {
        // The tests themselves may run under another policy.
        if !sys::set_batch_policy(false) {
            return eprintln!("skipped: this user cannot leave SCHED_IDLE");
        }
        let mut scheduling = Scheduling { share_percent: 100, is_batch: false, last: None };
        for (cpu_ms, is_default) in [(30, true), (40, false), (30, false), (20, true)] {
            scheduling.adapt(START, after(cpu_ms));
            assert_eq!(sys::has_default_policy(), is_default, "{cpu_ms} ms");
        }
    }
}
