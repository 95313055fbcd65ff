//! The replicated state machine of one group: items, sessions and time. The leader executes requests and logs their results,
//! and followers apply the results.
//!
//! ```text
//!   entry = | time 8 | version clock 8 | (kind 1 | sized) .. |             a snapshot is an entry that builds the whole state
//!
//!   1 RECORD   a record of `disk`                             3 FORGET   origin 8
//!   2 RECEIPT  origin 8 | floor 8 | number 8 | answer         4 OPEN     the group has had all its voters
//! ```
//!
//! A follower's engine knows only the time of the last entry, so it expires nothing by its own clock. When the leader's engine
//! finds an expired item, an entry must carry the time before a reply reveals the expiry. Otherwise a later leader with a
//! slower clock would bring the item back.
//!
//! Submodules: `request` executes a request, `sessions` keeps replies so that a repeated request takes effect once, and
//! `memory` manages the arena of all groups.
//!
//! Lives here: entries and their effect. Not here: the effect of a request (`request`), when an entry is proposed
//! (`consensus::leader`).

pub(super) mod memory;
pub(super) mod request;
mod sessions;

use arrayvec::ArrayVec;

use self::sessions::{Answer, Receipt, Session, Sessions};
use super::consensus::codec::{Put, sized};
use super::consensus::wire::Request;
use crate::disk::{Blocks, Record};
use crate::engine::{Engine, Entries, Gate};
use crate::key::Key;
use crate::limits::BATCH_COMMANDS_MAX;
use crate::peer::frame::{FrameError, Reader};
use crate::shard::replay::{self, Replay};
use crate::time::{Monotonic, Timestamp};
use crate::version::Version;

pub(super) struct Machine {
    pub engine: Engine,
    pub sessions: Sessions,
    /// The time of the last entry; on the leader, the time of its last execution.
    pub now: Timestamp,
    /// The time of the last entry, on the leader too.
    pub logged: Timestamp,
    /// The leader's time when its clock was last not behind, or when its term began.
    anchor: (Timestamp, Monotonic),
    /// The group accepts requests.
    pub is_open: bool,
    pub notes: request::Notes,
    /// The leader's next entry.
    entry: Vec<u8>,
    /// The engine's count of expired items when the last entry was closed.
    expired_count: u64,
    /// The next entry is needed to log the time, even without changes.
    needs_time: bool,
    scratch: Blocks,
}

/// The progress within an entry that is applied in parts.
#[derive(Default)]
pub(super) struct Applying {
    /// Without the entry's head.
    pub done_bytes: usize,
    replay: Replay,
}

impl Machine {
    pub fn new(engine: Engine) -> Self {
        let (sessions, now, logged, anchor, notes, entry, scratch) = Default::default();
        Self {
            engine,
            sessions,
            now,
            logged,
            anchor,
            is_open: false,
            notes,
            entry,
            expired_count: 0,
            needs_time: false,
            scratch,
        }
    }

    /// Applies an entry at the time of the previous entry, when none of the keys that it changes had expired.
    ///
    /// # Errors
    /// The entry does not fit this state. The state is unusable afterwards.
    pub fn apply(&mut self, entry: &[u8]) -> Result<(), FrameError> {
        self.apply_part(entry, &mut Applying::default(), usize::MAX).map(drop)
    }

    /// Applies about `bytes_max` more of an entry, and returns whether that was all. Until then, the state must not be used.
    ///
    /// # Errors
    /// As `apply`.
    pub fn apply_part(&mut self, entry: &[u8], applying: &mut Applying, bytes_max: usize) -> Result<bool, FrameError> {
        if entry.is_empty() {
            return Ok(true);
        }
        let (reader, replay) = (&mut Reader(entry), &mut applying.replay);
        let (time, clock) = (Timestamp { unix_ms: reader.u64()? }, Version::from_bits(reader.u64()?));
        if !Engine::is_possible(clock) || time.unix_ms / 1000 > u32::MAX.into() {
            return Err(FrameError("a time that no clock shows"));
        }
        let now = if self.now == Timestamp::default() { time } else { self.now };
        reader.take(applying.done_bytes)?;
        let later_bytes = reader.0.len().saturating_sub(bytes_max);
        let mut prepared = if entry.len() > SHORT_BYTES_MAX { reader.0 } else { &[] };
        while reader.0.len() > later_bytes {
            if prepared.len() == reader.0.len() {
                prepared = self.prepare(prepared);
            }
            let (kind, part) = (reader.u8()?, &mut Reader(sized(reader)?));
            match kind {
                RECORD => {
                    let record = Record::from_bytes(part.0).ok_or(FrameError("a record of a later release"))?;
                    replay.take(&mut self.engine, &record, now).map_err(FrameError)?;
                }
                RECEIPT => {
                    let session = self.sessions.entry(part.u64()?).or_default();
                    let (floor, number) = (part.u64()?, part.u64()?);
                    session.is_logged = true;
                    session.insert(Receipt { number, answer: Answer::new(part.0), unlogged: None });
                    session.raise_floor(floor);
                }
                FORGET => _ = self.sessions.remove(&part.u64()?),
                OPEN => self.is_open = true,
                _ => return Err(FrameError("an entry of a later release")),
            }
        }
        applying.done_bytes = entry.len() - HEAD_BYTES - reader.0.len();
        if reader.0.is_empty() {
            self.engine.observe(clock);
            (self.now, self.logged) = (self.now.max(time), self.logged.max(time));
        }
        Ok(reader.0.is_empty())
    }

    /// Lets the engine free memory, for a bounded time.
    pub fn maintain(&mut self) {
        _ = (0..MAINTENANCE_STEPS_MAX).all(|_| self.engine.tick(self.now, 256));
    }

    /// The memory of the items and their index.
    pub fn live_bytes(&self) -> usize {
        let statistics = self.engine.statistics();
        (statistics.item_bytes + statistics.index_bytes) as usize
    }

    /// Prefetches the items that the short ones among these entries need. A long entry prefetches while it is applied.
    pub fn foresee<'a>(&mut self, entries: impl Iterator<Item = &'a [u8]>) {
        let mut keys = Keys::new();
        for entry in entries.filter(|entry| entry.len() <= SHORT_BYTES_MAX) {
            add_keys(entry.get(HEAD_BYTES..).unwrap_or_default(), &mut keys);
        }
        self.engine.prepare(keys.iter());
    }

    /// Prefetches the items of the next few records. Returns the parts after them.
    fn prepare<'a>(&mut self, parts: &'a [u8]) -> &'a [u8] {
        let mut keys = Keys::new();
        let rest = add_keys(parts, &mut keys);
        self.engine.prepare(keys.iter());
        rest
    }

    /// Returns a snapshot at the time of the last entry, because a later leader may change keys that have expired since.
    pub fn snapshot(&mut self) -> Vec<u8> {
        let mut output = Vec::with_capacity(self.engine.live_bytes() as usize);
        output.put_u64s(&[self.logged.unix_ms, self.engine.clock().bits()]);
        replay::walk(&mut self.engine, self.logged, |record| match &record {
            // The walk compares whole seconds, and no engine accepts an expired structure.
            Record::Item { replica, .. } | Record::Part { replica, .. }
                if replica.typing.deadline(replica.expiry).is_some_and(|deadline| deadline <= self.logged.unix_ms) => {}
            _ => put_record(&record, &mut self.scratch, &mut output),
        });
        for (origin, session) in self.sessions.iter().filter(|(_, session)| session.is_logged) {
            // Number 0 is below every floor, so this receipt only carries the floor.
            put_receipt((*origin, session.floor, 0), &[], &mut output);
            session
                .logged()
                .for_each(|receipt| put_receipt((*origin, session.floor, receipt.number), &receipt.answer, &mut output));
        }
        if self.is_open {
            put_part(OPEN, &mut output, |_| {});
        }
        output.shrink_to_fit();
        output
    }

    /// Starts recording changes, as a leader does.
    pub fn lead(&mut self, at: Monotonic) {
        self.engine.open_journal(Entries::default());
        self.engine.drain_journal(self.now, |_| {});
        (self.expired_count, self.anchor) = (self.engine.statistics().expired, (self.now, at));
        self.sessions.values_mut().for_each(|session| session.heard_at = at);
    }

    /// Continues to lead with the engine of `logged`, a state machine that has applied all proposed entries. Returns the
    /// former engine.
    pub fn take_engine_of(&mut self, mut logged: Self, at: Monotonic) -> Result<Engine, FrameError> {
        let mut next = Vec::new();
        next.put_u64s(&[self.now.unix_ms, self.engine.clock().bits()]);
        next.extend_from_slice(&self.entry);
        logged.apply(&next)?;
        let former = std::mem::replace(&mut self.engine, logged.engine);
        self.needs_time = true;
        self.lead(at);
        Ok(former)
    }

    /// Gives the leader's engine away for a long request. `stand_in` is empty, and only lets entries be closed meanwhile.
    pub fn lend_engine(&mut self, mut stand_in: Engine) -> Engine {
        stand_in.observe(self.engine.clock());
        // The stand-in knows nothing of the expiries that earlier replies reveal.
        self.needs_time = true;
        std::mem::replace(&mut self.engine, stand_in)
    }

    /// Becomes a follower again. Everything that this state machine has executed must be committed.
    pub fn follow(&mut self) {
        self.engine.close_journal();
        self.now = self.logged;
        self.sessions.retain(|_, session| session.is_logged);
        self.sessions.values_mut().for_each(Session::step_down);
    }

    /// Advances the leader's time, which never goes back. While the clock is behind, time runs a sixteenth slower: if it stood
    /// still, no lock would expire.
    pub fn advance(&mut self, now: Timestamp, at: Monotonic) {
        let paced = self.anchor.0.plus_ms((at - self.anchor.1) * 15 / 16);
        if now >= paced {
            self.anchor = (now, at);
        }
        self.now = self.now.max(now).max(paced);
    }

    /// Notes that a reply depends on the time in a way that the engine does not count, as the reply to a scan does.
    pub fn note_time(&mut self) {
        self.needs_time = true;
    }

    /// Moves the engine's changes into the next entry. Returns whether there were any.
    pub fn note_changes(&mut self) -> bool {
        let Self { engine, entry, scratch, now, .. } = self;
        let count = replay::drain(engine, *now, |record| put_record(&record, scratch, entry));
        engine.set_gate(Gate::Open);
        count > 0
    }

    /// Keeps the reply to a request that was just executed. `is_shared`: followers keep it too.
    pub fn keep(&mut self, &Request { origin, number, client, .. }: &Request<'_>, answer: Box<[u8]>, is_shared: bool) {
        let session = self.sessions.entry(origin).or_default();
        if is_shared {
            let floor = session.floor;
            session
                .log_unlogged(client, |earlier| put_receipt((origin, floor, earlier.number), &earlier.answer, &mut self.entry));
            put_receipt((origin, floor, number), &answer, &mut self.entry);
            session.is_logged = true;
        }
        session.insert(Receipt { number, answer: Answer::new(answer), unlogged: (!is_shared).then_some(client) });
    }

    /// Ends the sessions that were last used before this time.
    pub fn forget_sessions(&mut self, before: Monotonic) {
        self.sessions.retain(|origin, session| {
            if session.heard_at < before && session.is_logged {
                put_part(FORGET, &mut self.entry, |output| output.put_u64s(&[*origin]));
            }
            session.heard_at >= before
        });
    }

    pub fn open(&mut self) {
        if !std::mem::replace(&mut self.is_open, true) {
            put_part(OPEN, &mut self.entry, |_| {});
        }
    }

    /// Length of the next entry so far.
    pub fn unproposed_bytes(&self) -> usize {
        self.entry.len()
    }

    /// Whether a reply may reveal an expiry that no entry reflects yet.
    pub fn has_unproposed_time(&self) -> bool {
        self.needs_time
            || self.engine.statistics().expired != self.expired_count
            || self.engine.may_have_expired_fields(self.logged, self.now)
    }

    /// Completes the next entry, and returns it.
    pub fn close_entry(&mut self) -> Vec<u8> {
        (self.expired_count, self.needs_time, self.logged) = (self.engine.statistics().expired, false, self.now);
        let mut entry = Vec::with_capacity(HEAD_BYTES + self.entry.len());
        entry.put_u64s(&[self.now.unix_ms, self.engine.clock().bits()]);
        entry.append(&mut self.entry);
        self.entry.shrink_to(KEPT_BYTES_MAX);
        entry
    }
}

type Keys<'a> = ArrayVec<Key<'a>, BATCH_COMMANDS_MAX>;

/// Adds the keys of as many records as fit. Returns the parts after them.
fn add_keys<'a>(parts: &'a [u8], keys: &mut Keys<'a>) -> &'a [u8] {
    let mut reader = Reader(parts);
    while !keys.is_full()
        && let (Ok(kind), Ok(part)) = (reader.u8(), sized(&mut reader))
    {
        keys.extend((kind == RECORD).then(|| Record::from_bytes(part)?.key()).flatten());
    }
    reader.0
}

fn put_part(kind: u8, output: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    output.push(kind);
    output.put_with_length(write);
}

fn put_record(record: &Record<'_>, scratch: &mut Blocks, output: &mut Vec<u8>) {
    put_part(RECORD, output, |output| record.to_bytes(scratch, output));
}

fn put_receipt((origin, floor, number): (u64, u64, u64), answer: &[u8], output: &mut Vec<u8>) {
    put_part(RECEIPT, output, |output| {
        output.put_u64s(&[origin, floor, number]);
        output.extend_from_slice(answer);
    });
}

const RECORD: u8 = 1;
const RECEIPT: u8 = 2;
const FORGET: u8 = 3;
const OPEN: u8 = 4;
/// The length of an entry's time and version clock.
const HEAD_BYTES: usize = 16;
/// The length up to which an entry counts as short, with only a few records, in bytes.
const SHORT_BYTES_MAX: usize = 1024;
/// Memory that is kept for the next entry, in bytes.
const KEPT_BYTES_MAX: usize = 32 << 10;
/// The most steps of an engine's maintenance at a time.
const MAINTENANCE_STEPS_MAX: usize = 16;
