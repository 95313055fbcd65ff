//! Keeps keyspace events in the order of their writes, although the cores execute a submission of the sequencer at different times.
//!
//! ```text
//!   MSET a 1 b 1 is submitted   | before | a: core 0 | b: core 1 |
//!   core 1 executes its part    | before | a: core 0 | set b     |               nothing is passed on yet
//!   core 2 executes SET c       | before | a: core 0 | set b     | set c |
//!   core 0 executes its part    |        | set a     | set b     | set c |  -->  the broker
//! ```
//!
//! Rule 1: a submission reserves a slot for each of its writes, and the slots are passed on in order, a whole submission at a time.
//! Rule 2: a write on a core that has not reached a submission precedes it. So its events go before that submission.
//! Rule 3: while there are slots, subscriptions and messages queue behind them.
//! Rule 4: under the global lock no write with a slot has run, so nothing waits for the slots.
//!
//! A node whose writes cause no events has no slots, and takes no lock here.
//!
//! Lives here: the slots. Not here: submitting and executing (`sequencer`), what happens to a request afterwards (`pubsub_queue`).

use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::{Acquire, Release};

use super::core_set::CoreSet;
use crate::routing::ShardId;
use crate::sync::lock;

/// The requests about channels that wait for earlier writes.
pub(crate) struct EventOrder<R> {
    state: Mutex<State<R>>,
    /// The memory of the slots; 0 once the last of them is passed on.
    bytes: AtomicUsize,
}

/// A request, and its memory.
pub(crate) struct Held<R> {
    pub request: R,
    pub bytes: usize,
}

struct State<R> {
    slots: VecDeque<Slot<R>>,
    /// The number of the first slot. Numbers are never used again.
    first: usize,
    bytes: usize,
    /// By core.
    cores: Vec<Progress>,
}

struct Slot<R> {
    requests: Vec<Held<R>>,
    /// In the slot that begins a submission: its writes that are not executed.
    open_count: usize,
}

#[derive(Default)]
struct Progress {
    /// The writes that the core has yet to execute, in order.
    open: VecDeque<Reserved>,
    /// The slot of the last one that it has executed.
    executed: usize,
}

#[derive(Clone, Copy)]
struct Reserved {
    /// The slot that begins the write's submission.
    start: usize,
    slot: usize,
}

impl<R> EventOrder<R> {
    /// The memory of the requests that wait. With 0, a new request need not come here.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes.load(Acquire)
    }

    /// Reserves the slots of a submission, given the core of each write. Each core must get the submissions in this order.
    pub fn reserve(&self, writes: &[ShardId]) {
        let state = &mut *lock(&self.state);
        let start = state.push_slot(writes.len());
        for core in writes.iter().map(|core| usize::from(core.0)) {
            if state.cores.len() <= core {
                state.cores.resize_with(core + 1, Progress::default);
            }
            let slot = state.push_slot(0);
            state.cores[core].open.push_back(Reserved { start, slot });
        }
        self.bytes.store(state.bytes, Release);
    }

    /// Takes the events of the next reserved write of a core, and calls `pass_on` with the requests that need wait no longer.
    pub fn fill(&self, core: ShardId, events: Option<Held<R>>, pass_on: impl FnMut(R)) {
        let state = &mut *lock(&self.state);
        let progress = &mut state.cores[usize::from(core.0)];
        let Reserved { start, slot } = progress.open.pop_front().expect("only a write that has a slot fills one");
        progress.executed = slot;
        events.into_iter().for_each(|events| state.put(Some(slot), events));
        state.slot(start).into_iter().for_each(|start| start.open_count -= 1);
        self.pass_on(state, pass_on);
    }

    /// Takes a request that has no slot. It goes before the writes that these cores have yet to execute, and after all others.
    pub fn add(&self, cores: CoreSet, request: Held<R>, pass_on: impl FnMut(R)) {
        let state = &mut *lock(&self.state);
        let progress = cores.members().filter_map(|core| state.cores.get(core));
        let slot = progress.filter_map(|core| Some(core.open.front()?.start.max(core.executed))).min();
        state.put(slot, request);
        self.pass_on(state, pass_on);
    }

    /// Passes on all requests that wait, and then this one. No write that has a slot may have been executed.
    pub fn flush_with(&self, request: R, mut pass_on: impl FnMut(R)) {
        let state = &mut *lock(&self.state);
        for Held { request, bytes } in state.slots.iter_mut().flat_map(|slot| slot.requests.drain(..)) {
            state.bytes -= bytes;
            pass_on(request);
        }
        pass_on(request);
        self.pass_on(state, pass_on);
    }

    fn pass_on(&self, state: &mut State<R>, mut pass_on: impl FnMut(R)) {
        while state.slots.front().is_some_and(|slot| slot.open_count == 0 || state.bytes > BYTES_MAX) {
            state.first += 1;
            state.bytes -= size_of::<Slot<R>>();
            for Held { request, bytes } in state.slots.pop_front().into_iter().flat_map(|slot| slot.requests) {
                state.bytes -= bytes;
                pass_on(request);
            }
        }
        if state.slots.is_empty() {
            state.slots.shrink_to(SLOTS_KEPT_MAX);
        }
        // Last, so that a request that finds no slots overtakes none.
        self.bytes.store(state.bytes, Release);
    }
}

impl<R> State<R> {
    /// Returns the number of the new slot.
    fn push_slot(&mut self, open_count: usize) -> usize {
        self.bytes += size_of::<Slot<R>>();
        self.slots.push_back(Slot { requests: Vec::new(), open_count });
        self.first + self.slots.len() - 1
    }

    /// `None` for a slot that was passed on.
    fn slot(&mut self, number: usize) -> Option<&mut Slot<R>> {
        self.slots.get_mut(number.checked_sub(self.first)?)
    }

    /// Adds a request to a slot, or after all slots. The first slot stands in for one that was passed on early.
    fn put(&mut self, slot: Option<usize>, request: Held<R>) {
        let number = slot.filter(|_| !self.slots.is_empty()).unwrap_or_else(|| self.push_slot(0));
        self.bytes += request.bytes;
        self.slots[number.saturating_sub(self.first)].requests.push(request);
    }
}

impl<R> Default for EventOrder<R> {
    fn default() -> Self {
        let state = State { slots: VecDeque::new(), first: 0, bytes: 0, cores: Vec::new() };
        Self { state: Mutex::new(state), bytes: AtomicUsize::new(0) }
    }
}

impl<R> std::fmt::Debug for EventOrder<R> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("EventOrder").finish_non_exhaustive()
    }
}

/// The memory from which the oldest requests wait no longer, as behind a core with a long script: about 30,000 writes of short keys.
/// They then lose their order among the cores, but none is dropped.
const BYTES_MAX: usize = 8 << 20;
/// The capacity that an empty queue keeps.
const SLOTS_KEPT_MAX: usize = 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct Bench {
        order: EventOrder<&'static str>,
        passed: Vec<&'static str>,
    }

    impl Bench {
        fn reserve(&self, cores: &[u16]) {
            self.order.reserve(&cores.iter().copied().map(ShardId).collect::<Vec<_>>());
        }

        fn fill(&mut self, core: u16, request: &'static str) {
            self.order.fill(ShardId(core), Some(Held { request, bytes: 1 }), |request| self.passed.push(request));
        }

        fn add(&mut self, core: Option<usize>, request: &'static str, bytes: usize) {
            let cores = core.map_or_else(CoreSet::default, CoreSet::only);
            self.order.add(cores, Held { request, bytes }, |request| self.passed.push(request));
        }
    }

    #[test]
    fn events_are_passed_on_in_the_order_of_their_writes() {
        let mut bench = Bench::default();
        bench.reserve(&[0, 1, 0]);
        bench.fill(1, "b");
        bench.add(Some(1), "after, on its core", 1);
        bench.add(Some(0), "before", 1);
        bench.add(None, "message", 1);
        bench.reserve(&[1]);
        bench.fill(1, "d");
        bench.fill(0, "a");
        bench.add(Some(0), "woken by a", 1);
        assert_eq!(bench.passed, [""; 0]);
        bench.fill(0, "c");
        assert_eq!(bench.passed, ["before", "a", "woken by a", "b", "c", "after, on its core", "message", "d"]);
        assert_eq!(bench.order.bytes(), 0);
    }

    /// Symptom: an event of a transaction with `DBSIZE` overtook that of an earlier write. Cause: the transaction went before a
    /// submission that waited at its lock, and the write, on a core outside that submission, behind it. Cure: rule 4.
    #[test]
    fn the_events_of_the_global_lock_follow_those_of_all_executed_writes() {
        let mut bench = Bench::default();
        bench.reserve(&[0]);
        bench.add(Some(1), "earlier", 1);
        bench.order.flush_with("locked", |request| bench.passed.push(request));
        bench.add(Some(1), "later", 1);
        assert_eq!(bench.passed, ["earlier", "locked"]);
        bench.fill(0, "submitted");
        assert_eq!((&bench.passed[2..], bench.order.bytes()), (&["submitted", "later"][..], 0));
    }

    #[test]
    fn a_core_that_stands_still_costs_the_order_but_no_event() {
        let mut bench = Bench::default();
        bench.reserve(&[0, 1, 0]);
        bench.fill(1, "b");
        bench.add(Some(2), "long", BYTES_MAX);
        assert_eq!((&bench.passed[..], bench.order.bytes()), (&["b", "long"][..], 0));
        bench.fill(0, "a");
        bench.reserve(&[0]);
        bench.fill(0, "c");
        bench.fill(0, "d");
        assert_eq!((&bench.passed[2..], bench.order.bytes()), (&["a", "c", "d"][..], 0));
    }
}
