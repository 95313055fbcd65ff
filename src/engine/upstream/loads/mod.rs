//! Read-through on the core that owns the key: a miss under the prefix of an upstream waits for one load, which fills the cache.
//!
//! ```text
//!   command --> admission --+-- executed now
//!                           +-- waits for a load --> table --> poll_load ... handle_loaded --> replies to its waiters
//!                           +-- waits in its key's queue                                   --> store_loaded
//! ```
//!
//! Rule 1: a key has one current load. A write, a delete or a flush supersedes (*overtakes*) it: its waiters still get its value,
//! because they arrived earlier, but the value is not stored, and later readers start another load.
//! Rule 2: a loaded value gets the version of the moment at which its load began, so it also loses to a write that is
//! still in flight to this node.
//! Rule 3: a plain set waits for no load, unless an earlier command on its key is queued. Nor does a delete
//! that does not go upstream.
//!
//! Lives here: the shared types of this folder, and which rule a key has. In reading order: `admission` (which command
//! waits), `table` (loads and absences), `waiter` (waiting requests), `fill` (the end of a load), `pace` (backlogs), `stale`
//! (stale values). Not here: the threads that load (`runtime::upstream`), the ring's part (`cluster::upstream::loads`),
//! encoding replies (`shard::upstream`).
//! One load a key follows groupcache's `singleflight`; the two stale times follow RFC 5861.

use crate::call::{Deadline, Kind};
use crate::command::Command;
use crate::engine::Engine;
use crate::key::{Encoding, Key, KeyScratch, database_of};
use crate::time::Monotonic;
use crate::upstream::Rules;

mod admission;
mod fill;
mod pace;
mod stale;
mod table;
mod waiter;

pub(crate) use self::admission::{Admission, is_wide};
pub(crate) use self::fill::{Ended, Storing};
use self::pace::Pace;
use self::stale::Sight;
pub(crate) use self::table::LoadId;
use self::table::{Overdue, Table};
pub(crate) use self::waiter::{Asker, Request, Waiter};
pub(crate) use crate::resp::errors::UPSTREAM_AWAY;

/// The loads of one core.
pub(in crate::engine) struct Loads {
    rules: Rules,
    /// Statistics by rule, since they were last taken.
    counts: Box<[LoadCounts]>,
    has_counts: bool,
    /// By rule.
    paces: Box<[Pace]>,
    table: Table,
    /// Whether the running command sees stale values.
    sight: Sight,
    /// Admission has allowed the next command to see a stale value.
    shows_old: bool,
    /// Waiters whose reply is known.
    ended: Vec<Ended>,
    #[cfg(feature = "planted_faults")]
    mistake: Option<LoadMistake>,
}

/// The result of a load.
#[derive(Clone, Debug)]
pub(crate) enum Fetched {
    /// A string, or the packed form of a hash.
    Value {
        /// Its type.
        kind: Kind,
        /// Its bytes.
        bytes: Vec<u8>,
        /// memcached's client flags.
        client_flags: u32,
        /// How long it may be served.
        terms: Terms,
    },
    /// The source has no such key.
    Absent {
        /// The absence holds for at most this many seconds.
        ttl_s: u32,
    },
    /// The source has not said whether it has the key.
    Failed,
    /// The source was not called, because its queue is full.
    Shed,
}

/// The limits that a source sets on the lifetime of a value.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Terms {
    /// The value is fresh for this many seconds; `None` for the rule's `ttl`.
    pub ttl_s: Option<u32>,
    /// The expiry that a client has saved with the value.
    pub deadline: Deadline,
    pub is_never_stale: bool,
}

/// Statistics of the reads that found no fresh value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LoadCounts {
    /// Reads that waited for a load that another read had begun.
    pub shared: u64,
    /// Reads that got a stale value.
    pub stale: u64,
    /// Reads that hit a remembered absence.
    pub absent: u64,
    /// Reads that timed out.
    pub timeouts: u64,
    /// Requests that were rejected because too many waited already.
    pub shed: u64,
}

impl LoadCounts {
    /// Combines each count with the same count of `other`.
    pub fn combined(self, other: Self, combine: fn(u64, u64) -> u64) -> Self {
        Self {
            shared: combine(self.shared, other.shared),
            stale: combine(self.stale, other.stale),
            absent: combine(self.absent, other.absent),
            timeouts: combine(self.timeouts, other.timeouts),
            shed: combine(self.shed, other.shed),
        }
    }
}

/// Faults that the simulator injects, to show that its invariants catch them.
#[cfg(feature = "planted_faults")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoadMistake {
    /// Every miss starts a load.
    Unshared,
    /// A value is stored with the version of its load's end, whatever was written meanwhile.
    VersionAtEnd,
    /// A write does not end the current load: later readers join it.
    WriteUnnoticed,
    /// A flush does not end the current load.
    FlushUnnoticed,
}

/// Whether a test has injected this fault.
macro_rules! planted {
    ($loads:expr, $mistake:ident) => {{
        #[cfg(feature = "planted_faults")]
        let is_planted = $loads.mistake == Some($crate::engine::upstream::loads::LoadMistake::$mistake);
        #[cfg(not(feature = "planted_faults"))]
        let is_planted = false;
        is_planted
    }};
}
use planted;

impl Loads {
    /// The index of the rule of a stored key.
    #[inline(always)]
    fn rule_of(&self, key: &[u8]) -> Option<usize> {
        self.rules.find_stored(key)
    }

    fn count(&mut self, rule: usize) -> &mut LoadCounts {
        self.has_counts = true;
        &mut self.counts[rule]
    }

    /// Supersedes the load and the remembered absence of a key that is written or deleted.
    #[cold]
    fn overtake(&mut self, key: &[u8]) {
        if planted!(self, WriteUnnoticed) {
            return;
        }
        if !planted!(self, VersionAtEnd) {
            self.table.overtake(key);
        }
    }
}

impl Engine {
    /// Loads misses under the prefixes of these rules from now on. Must precede `expose`, which gives readers the rules.
    pub(crate) fn load_by(&mut self, rules: Rules) {
        self.loads = (!rules.is_empty()).then(|| {
            Box::new(Loads {
                counts: vec![LoadCounts::default(); rules.len()].into(),
                has_counts: false,
                paces: vec![Pace::default(); rules.len()].into(),
                rules,
                table: Table::default(),
                sight: Sight::Write,
                shows_old: false,
                ended: Vec::new(),
                #[cfg(feature = "planted_faults")]
                mistake: None,
            })
        });
    }

    /// Injects a fault.
    #[cfg(feature = "planted_faults")]
    pub(crate) fn plant_load_mistake(&mut self, mistake: Option<LoadMistake>) {
        self.loads.iter_mut().for_each(|loads| loads.mistake = mistake);
    }

    /// Whether any key has an upstream.
    #[inline(always)]
    pub(crate) fn has_upstreams(&self) -> bool {
        self.loads.is_some()
    }

    pub(in crate::engine) fn upstream_rules(&self) -> Rules {
        self.loads.as_ref().map(|loads| loads.rules.clone()).unwrap_or_default()
    }

    /// Whether a client's key has an upstream.
    #[inline(always)]
    pub(crate) fn key_has_upstream(&self, key: &Key<'_>) -> bool {
        // `Key::stored` would put a buffer of 2 KB into the frame of every caller.
        #[cold]
        fn has_rule(engine: &Engine, key: &Key<'_>) -> bool {
            key.decode_into(&mut KeyScratch::new()).is_some_and(|key| engine.has_upstream(key.bytes))
        }
        self.has_upstreams() && if key.encoding == Encoding::Plain { self.has_upstream(key.bytes) } else { has_rule(self, key) }
    }

    /// Whether a command or a transaction may access a key that has an upstream.
    #[inline(always)]
    pub(crate) fn meets_upstream(&self, command: &Command<'_>) -> bool {
        #[cold]
        fn meets(engine: &Engine, command: &Command<'_>) -> bool {
            let mut is_met = engine.has_unnamed_keys(command);
            engine.each_key(command, |key| is_met |= engine.key_has_upstream(key));
            is_met
        }
        self.has_upstreams() && if is_wide(&command.verb) { meets(self, command) } else { self.key_has_upstream(&command.key) }
    }

    /// Whether this stored key has an upstream.
    #[inline(always)]
    pub(in crate::engine) fn has_upstream(&self, key: &[u8]) -> bool {
        self.loads.as_deref().is_some_and(|loads| loads.rule_of(key).is_some())
    }

    /// Supersedes the load of a stored key that is written, here or on another node.
    #[inline(always)]
    pub(in crate::engine) fn overtake_load(&mut self, key: &[u8]) {
        if let Some(loads) = self.loads.as_mut().filter(|loads| loads.rule_of(key).is_some()) {
            loads.overtake(key);
        }
    }

    /// Supersedes the loads of the keys of a deleted record, which have this routing hash.
    pub(in crate::engine) fn overtake_loads_of(&mut self, hash: u64) {
        self.loads.iter_mut().for_each(|loads| loads.table.overtake_tag(hash));
    }

    /// Supersedes all loads, for a delete of keys that cannot be listed: no load under way is stored, and
    /// all absences are forgotten.
    pub(crate) fn overtake_loads(&mut self) {
        self.loads.iter_mut().for_each(|loads| loads.table.overtake_all());
    }

    /// Takes the next load to hand to an upstream, with the index of its rule and the key as the client names it.
    pub(crate) fn poll_load(&mut self) -> Option<(LoadId, usize, Vec<u8>)> {
        let Loads { table, paces, .. } = self.loads.as_deref_mut()?;
        let (id, load) = table.poll_start()?;
        load.answers_before = paces[load.rule].answers_count;
        Some((id, load.rule, database_of(&load.key).1.to_vec()))
    }

    /// Updates the number of loads that the upstream of each rule has answered so far. Does nothing while this core has no loads.
    pub(crate) fn note_load_answers(&mut self, count_of: impl Fn(usize) -> u64) {
        let Some(loads) = self.loads.as_deref_mut().filter(|loads| !loads.table.is_idle()) else { return };
        loads.paces.iter_mut().enumerate().for_each(|(rule, pace)| pace.answers_count = count_of(rule));
    }

    /// Passes the statistics of each rule since the last call to `take`.
    pub(crate) fn take_load_counts(&mut self, mut take: impl FnMut(usize, LoadCounts)) {
        let Some(loads) = self.loads.as_mut().filter(|loads| loads.has_counts) else { return };
        loads.has_counts = false;
        let counted = loads.counts.iter_mut().enumerate().filter(|(_, counts)| **counts != LoadCounts::default());
        counted.for_each(|(rule, counts)| take(rule, std::mem::take(counts)));
    }

    /// Whether a load is to be handed out, a waiter to be answered, or a count to be taken.
    pub(crate) fn has_load_news(&self) -> bool {
        self.loads.as_ref().is_some_and(|loads| loads.table.has_starts() || !loads.ended.is_empty() || loads.has_counts)
    }

    /// Whether a timeout may occur: a load is under way, or a command is queued.
    pub(crate) fn has_load_deadlines(&self) -> bool {
        self.loads.as_ref().is_some_and(|loads| !loads.table.is_idle())
    }

    /// Ends the waits that have timed out.
    pub(crate) fn expire_loads(&mut self, at: Monotonic) {
        let Some(loads) = self.loads.as_deref_mut() else { return };
        for Overdue { rule, answers_before, waiters } in loads.table.expire(at) {
            loads.count(rule).timeouts += waiters.len() as u64;
            loads.paces[rule].note_timeout(answers_before);
            loads.ended.push(Ended::late(rule, loads.paces[rule].has_answered_since(answers_before), waiters));
        }
    }
}
