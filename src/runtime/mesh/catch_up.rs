//! A core's wait until all others have read the requests that came before its own.
//!
//! ```text
//!   core 0: PUBLISH has come at t --asks--> core 1: notes the time, polls its sockets, takes turns --"read up to >= t"--> core 0
//! ```
//!
//! A core that lacks a CPU, or runs a long command, leaves its sockets unread while the others go on. That matters where a client does not
//! wait for its answer: Celery sends `SUBSCRIBE`, queues a task on another connection, and would miss the message of its end.
//!
//! A core that sleeps in its driver is not asked: any input would have woken it. A connection that waits to be accepted counts as input,
//! so a core that is asked keeps the connections that it accepts, and reads them before it answers.
//!
//! Lives here: the question and its answer. Not here: which commands wait (`connection::redis::pubsub::publish`), and which messages
//! of a ring (`node::redis::pubsub::inbox`).

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::{Arc, OnceLock};

use crossbeam_channel::Sender;

use crate::runtime::os::thread_state::ThreadState;
use crate::runtime::shared::Shared;
use crate::runtime::shared::core_set::{Announced, CoreSet};

/// One core's part in these waits.
pub(super) struct CatchUp {
    own: usize,
    /// Per core.
    marks: Arc<[Mark]>,
    /// The cores that get their answer once the input that was there has been handled.
    poll: Option<Poll>,
    /// Per core: the latest time that this one has asked it about.
    asked_ns: Box<[u64]>,
    /// The threads of the control plane that have asked since the last poll began.
    threads: Vec<Sender<()>>,
}

#[derive(Default)]
struct Mark {
    askers: Announced,
    /// The core has handled the input that arrived before this time.
    read_until_ns: AtomicU64,
    /// Counts the starts and ends of the core's waits in its driver, so it is odd during one.
    waits_count: AtomicU64,
    /// Opened when the core is first asked.
    thread: OnceLock<Option<ThreadState>>,
}

/// Publishes when one core waits in its driver.
pub(in crate::runtime) struct WaitSignal {
    own: usize,
    marks: Arc<[Mark]>,
}

struct Poll {
    askers: CoreSet,
    threads: Vec<Sender<()>>,
    start_ns: u64,
    /// Turns after which each socket has had its turn, even if new input keeps all of them full.
    turns_left: usize,
    new_sockets: NewSockets,
}

/// The sockets that a core has taken over during a poll.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NewSockets {
    None,
    /// Their first receives are submitted after this turn.
    Unread,
    /// They have had a turn. Later ones came after the question, and do not prolong the poll.
    Read,
}

impl CatchUp {
    /// The part of each core of a node.
    pub fn of_node(cores_count: usize) -> impl Iterator<Item = Self> {
        let marks: Arc<[Mark]> = (0..cores_count).map(|_| Mark::default()).collect();
        (0..cores_count).map(move |own| Self {
            own,
            marks: marks.clone(),
            poll: None,
            asked_ns: vec![0; cores_count].into(),
            threads: Vec::new(),
        })
    }

    /// Whether the other cores have handled the input that arrived before this time. Asks those that have not; they wake this core.
    pub fn is_done(&mut self, until_ns: u64, shared: &Shared, to_wake: &mut CoreSet) -> bool {
        let mut is_done = true;
        for (core, mark) in self.marks.iter().enumerate() {
            if core == self.own || mark.read_until_ns.load(Acquire) >= until_ns || !is_worth_asking(core, shared) {
                continue;
            }
            if self.asked_ns[core] < until_ns && mark.is_asleep() {
                mark.read_until_ns.fetch_max(until_ns, Release);
                continue;
            }
            is_done = false;
            if self.asked_ns[core] < until_ns {
                self.asked_ns[core] = until_ns;
                mark.askers.add(self.own);
                to_wake.insert(core);
            }
        }
        is_done
    }

    pub fn wait_signal(&self) -> WaitSignal {
        WaitSignal { own: self.own, marks: self.marks.clone() }
    }

    /// Tells a thread of the control plane when this core has handled the input that has arrived so far.
    pub fn tell_when_done(&mut self, thread: Sender<()>) {
        self.threads.push(thread);
        // This core stands for the thread among the askers, so that `is_asked`, which every turn calls, has nothing more to check.
        self.marks[self.own].askers.add(self.own);
    }

    /// Whether another core waits for this one's next turn.
    #[inline]
    pub fn is_asked(&self) -> bool {
        self.poll.is_some() || !self.marks[self.own].askers.is_empty()
    }

    /// Notes that the core has taken over a socket.
    pub fn note_new_socket(&mut self) {
        if let Some(poll) = self.poll.as_mut().filter(|poll| poll.new_sockets == NewSockets::None) {
            poll.new_sockets = NewSockets::Unread;
        }
    }

    /// Answers the cores that asked before this turn's input was collected, and notes those that have asked since. A turn with many
    /// completions may have left sockets unread, so the answer waits for a shorter one.
    #[cold]
    pub fn end_turn(&mut self, completions_count: usize, shared: &Shared, to_wake: &mut CoreSet) {
        if let Some(poll) = self.poll.as_mut().filter(|poll| poll.new_sockets == NewSockets::Unread) {
            poll.new_sockets = NewSockets::Read;
            return;
        }
        if let Some(poll) = self.poll.as_mut().filter(|poll| completions_count >= FULL_TURN_COUNT_MIN && poll.turns_left > 1) {
            poll.turns_left -= 1;
            return;
        }
        let mark = &self.marks[self.own];
        if let Some(Poll { askers, threads, start_ns, .. }) = self.poll.take() {
            mark.thread.get_or_init(ThreadState::of_this_thread);
            mark.read_until_ns.fetch_max(start_ns, Release);
            askers.members().filter(|&core| core != self.own).for_each(|core| to_wake.insert(core));
            threads.into_iter().for_each(|thread| _ = thread.try_send(()));
        }
        let mut askers = CoreSet::default();
        mark.askers.take_into(&mut askers);
        self.poll = (!askers.is_empty()).then(|| Poll {
            askers,
            threads: std::mem::take(&mut self.threads),
            start_ns: shared.clock.ns(),
            turns_left: 1 + shared.cores[self.own].connections.load(Relaxed) as usize / FULL_TURN_SOCKETS_MIN,
            new_sockets: NewSockets::None,
        });
    }
}

impl Mark {
    /// Whether the core sleeps in its driver. Being in that wait is not enough: input may have woken it, while it lacks a CPU.
    fn is_asleep(&self) -> bool {
        let count = self.waits_count.load(Acquire);
        count % 2 == 1
            && self.thread.get().and_then(Option::as_ref).is_some_and(ThreadState::is_asleep)
            && self.waits_count.load(Acquire) == count
    }
}

impl WaitSignal {
    /// Runs a wait of a core that has handled all its input, and that any new input ends.
    #[inline]
    pub fn during<R>(&self, wait: impl FnOnce() -> R) -> R {
        let waits_count = &self.marks[self.own].waits_count;
        let count = waits_count.load(Relaxed);
        waits_count.store(count + 1, Release);
        let result = wait();
        waits_count.store(count + 2, Release);
        result
    }
}

/// Whether a core may have unread input, and will read it soon. While the node stops, a core without connections may have ended.
pub(crate) fn is_worth_asking(core: usize, shared: &Shared) -> bool {
    (shared.cores[core].connections.load(Relaxed) > 0 || shared.listening.load(Relaxed) as usize == shared.cores.len())
        && shared.services.event_loops.are_running()
        && !shared.services.scripts.runs.is_busy(core as u16)
}

/// Fewest completions of a turn that may have left sockets unread. Linux 6.13 and later run 20 deferred receives in one call
/// (`IO_LOCAL_TW_DEFAULT_MAX`), and a core has at least 32 receive buffers.
const FULL_TURN_COUNT_MIN: usize = 16;
/// Fewest sockets that such a turn has read: on epoll, eight can fill all buffers.
const FULL_TURN_SOCKETS_MIN: usize = 8;
