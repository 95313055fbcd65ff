//! Whether the calls of one key are linearizable: each took effect at one moment between its request and its answer.
//!
//! ```text
//!   |--set 1--|      |---get: 2---|           the search takes one of the calls that began before the first answer that is still due,
//!          |------set 2------|                and visits each pair of remaining calls and state once
//!      |--set 3-- ..                          a call without an answer takes effect at any later moment, or never
//! ```
//!
//! A call that changes nothing and fits is taken at once. Calls without an answer are tried only for a call that fits no other way.
//!
//! Lives here: one key with a number and a time to live, and the search. Not here: clients and clocks; times may have any unit.
//! After Wing and Gong (JPDC 17, 1993), with the memory of visited states of Lowe (2017).

use std::collections::HashMap;

/// One request and its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Call {
    /// Answered calls of one connection take effect in the order in which they are listed. `None`: only the times count.
    pub connection: Option<u64>,
    /// Not later than the request was sent.
    pub begin: u64,
    /// Not earlier than the answer came. `None` if the outcome is unknown: the answer in `op` is ignored then.
    pub end: Option<u64>,
    pub op: Op,
}

/// A command with its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Op {
    Get(Option<i64>),
    Set(Item),
    /// Whether there was an item.
    Delete(bool),
    /// The new value.
    Increment(i64),
    /// Writes `to` if the key has `from`. `SET NX` comes from `None`; an unlock goes to `None`.
    Swap {
        from: Option<i64>,
        to: Option<Item>,
        is_done: bool,
    },
}

/// The value of a key, and its lifetime.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Item {
    pub value: i64,
    /// From this time on it may vanish at any moment, and for good.
    pub lasts_until: u64,
}

impl Item {
    pub fn lasting(value: i64) -> Self {
        Self { value, lasts_until: u64::MAX }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Linearizable,
    /// No order gets past this call, or one beside it.
    StuckAt(Call),
    /// There are too many ways to try them all.
    Undecided,
}

/// Judges the calls of a key that was absent before them.
pub fn check(calls: &[Call]) -> Verdict {
    let (mut known, mut unknown): (Vec<Call>, Vec<Call>) = calls.iter().partition(|call| call.end.is_some());
    unknown.retain(|call| !matches!(call.op, Op::Get(_)));
    known.sort_by_key(|call| call.begin);
    unknown.sort_by_key(|call| call.begin);
    Search { known, unknown }.run()
}

type State = Option<Item>;

struct Search {
    known: Vec<Call>,
    unknown: Vec<Call>,
}

/// The remainder of a search.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Rest {
    /// The calls that may be next, and the first one that has not begun.
    open: Vec<usize>,
    next: usize,
    state: State,
}

impl Search {
    fn run(&self) -> Verdict {
        let mut visited: HashMap<Rest, Vec<Vec<usize>>> = HashMap::new();
        // With the unknown calls that have taken effect, and whether more of them are to be tried now.
        let mut ways = vec![(self.opened(Rest::default()), Vec::new(), false)];
        let mut furthest = (0, 0);
        for _ in 0..VISITS_MIN + VISITS_PER_CALL * self.known.len() {
            let Some((mut rest, used, guesses)) = ways.pop() else { return Verdict::StuckAt(self.known[furthest.1]) };
            if guesses {
                let misfits: Vec<usize> =
                    self.ready(&rest).filter(|call| self.known[*call].after(rest.state).is_none()).collect();
                for (state, used) in self.guesses(&rest, used, !misfits.is_empty()).into_iter().skip(1).rev() {
                    let taken = misfits.iter().filter_map(|call| self.take(&rest, *call, state));
                    ways.extend(taken.map(|rest| (rest, used.clone(), false)));
                }
                continue;
            }
            while let Some(behind) = self.take_observation(&rest) {
                rest = behind;
            }
            let Some(due) = self.due(&rest) else { return Verdict::Linearizable };
            furthest = furthest.max((rest.next - rest.open.len(), due));
            let earlier = visited.entry(rest.clone()).or_default();
            if earlier.iter().any(|earlier| is_subset(earlier, &used)) {
                continue;
            }
            earlier.push(used.clone());
            ways.push((rest.clone(), used.clone(), true));
            let mut ready: Vec<usize> = self.ready(&rest).collect();
            ready.sort_by_key(|call| std::cmp::Reverse(self.known[*call].end));
            ways.extend(
                ready.iter().filter_map(|call| self.take(&rest, *call, rest.state)).map(|rest| (rest, used.clone(), false)),
            );
        }
        Verdict::Undecided
    }

    /// The open call that was answered first.
    fn due(&self, rest: &Rest) -> Option<usize> {
        rest.open.iter().copied().min_by_key(|call| self.known[*call].end)
    }

    fn horizon(&self, rest: &Rest) -> u64 {
        self.due(rest).and_then(|call| self.known[call].end).unwrap_or(u64::MAX)
    }

    fn opened(&self, mut rest: Rest) -> Rest {
        while self.known.get(rest.next).is_some_and(|call| call.begin <= self.horizon(&rest)) {
            rest.open.push(rest.next);
            rest.next += 1;
        }
        rest
    }

    /// The open calls that wait for no other of their connection.
    fn ready<'r>(&'r self, rest: &'r Rest) -> impl Iterator<Item = usize> + 'r {
        let is_first = move |(place, call): &(usize, usize)| {
            let connection = self.known[*call].connection;
            connection.is_none() || rest.open[..*place].iter().all(|earlier| self.known[*earlier].connection != connection)
        };
        rest.open.iter().copied().enumerate().filter(is_first).map(|(_, call)| call)
    }

    fn take(&self, rest: &Rest, call: usize, state: State) -> Option<Rest> {
        let state = self.known[call].after(state)?;
        Some(self.opened(Rest {
            open: rest.open.iter().copied().filter(|open| *open != call).collect(),
            next: rest.next,
            state,
        }))
    }

    fn take_observation(&self, rest: &Rest) -> Option<Rest> {
        let observes = |call: &usize| {
            let call = &self.known[*call];
            matches!(call.op, Op::Get(_) | Op::Delete(false) | Op::Swap { is_done: false, .. })
                && call.after(rest.state) == Some(rest.state)
        };
        self.take(rest, self.ready(rest).find(observes)?, rest.state)
    }

    /// The present state, and all to which unknown calls lead, each by the fewest of them.
    fn guesses(&self, rest: &Rest, used: Vec<usize>, is_wanted: bool) -> Vec<(State, Vec<usize>)> {
        let horizon = self.horizon(rest);
        let begun = &self.unknown[..self.unknown.partition_point(|call| is_wanted && call.begin <= horizon)];
        let (mut found, mut place) = (vec![(rest.state, used)], 0);
        while let Some((state, used)) = found.get(place).cloned() {
            place += 1;
            let mut tried = Vec::new();
            for (index, call) in begun.iter().enumerate().filter(|(index, _)| used.binary_search(index).is_err()) {
                // Of equal calls, the earliest serves wherever a later one does.
                let op = call.op.without_answer();
                if tried.contains(&op) {
                    continue;
                }
                tried.push(op);
                let Some(state) = Call { end: None, op, ..*call }.after(state) else { continue };
                let mut used = used.clone();
                used.insert(used.partition_point(|earlier| *earlier < index), index);
                if !found.iter().any(|(other, fewer)| *other == state && is_subset(fewer, &used)) {
                    found.push((state, used));
                }
            }
        }
        found
    }
}

impl Call {
    /// The state behind this call, if it fits. An item vanishes only where the call needs that.
    fn after(&self, state: State) -> Option<State> {
        let may_vanish =
            state.is_some_and(|item| item.lasts_until < u64::MAX && self.end.is_none_or(|end| item.lasts_until <= end));
        self.after_exactly(state).or_else(|| if may_vanish { self.after_exactly(None) } else { None })
    }

    fn after_exactly(&self, state: State) -> Option<State> {
        let (value, is_unknown) = (state.map(|item| item.value), self.end.is_none());
        match self.op {
            Op::Get(shown) => (shown == value).then_some(state),
            Op::Set(item) => Some(Some(item)),
            Op::Delete(was_there) => (is_unknown || was_there == state.is_some()).then_some(None),
            Op::Increment(shown) => {
                let item = state.unwrap_or(Item::lasting(0));
                (is_unknown || shown == item.value + 1).then_some(Some(Item { value: item.value + 1, ..item }))
            }
            Op::Swap { from, to, is_done } => (is_done == (from == value)).then_some(if is_done { to } else { state }),
        }
    }
}

impl Op {
    fn without_answer(self) -> Self {
        match self {
            Self::Delete(_) => Self::Delete(true),
            Self::Increment(_) => Self::Increment(0),
            Self::Swap { from, to, .. } => Self::Swap { from, to, is_done: true },
            Self::Get(_) | Self::Set(_) => self,
        }
    }
}

fn is_subset(part: &[usize], sorted: &[usize]) -> bool {
    part.len() <= sorted.len() && part.iter().all(|index| sorted.binary_search(index).is_ok())
}

/// Steps after which a search gives up.
const VISITS_MIN: usize = 100_000;
const VISITS_PER_CALL: usize = 50;
