//! Completes a load: replies to its waiters, and stores its value in the cache.
//!
//! ```text
//!   handle_loaded --+-- at once: waiters --> Ended --> answer_waiter, from the value itself and not from the items
//!                   +-- unless it was overtaken: store_loaded, by `merge`. In a ring an operation does that, after it has read the others
//! ```
//!
//! A value with a lifetime of 0 serves only the requests that arrived before the source was called. Later
//! waiters share one more load.
//!
//! Lives here: these steps, and the lifetime of a value. Not here: which commands wait (`admission`), stale values (`stale`).

use std::sync::Arc;

use super::stale::State;
use super::table::{Ending, Load, LoadId};
use super::waiter::Waiter;
use super::{Fetched, Terms, UPSTREAM_AWAY, planted};
use crate::arena::Body;
use crate::call::Kind;
use crate::call::batch::Runner;
use crate::call::images::{self, Images};
use crate::command::{Call, Command, Error, Item, Replica, Reply, Typing, Value, Verb};
use crate::engine::store::item;
use crate::engine::{Engine, Merge};
use crate::key::{Key, KeyScratch, database_of};
use crate::limits;
use crate::time::{Expiry, Monotonic, Timestamp};
use crate::upstream::{Rule, WriteMode};
use crate::version::Version;

/// The result of a load, as an item.
pub(super) struct Fill {
    /// `None` for an absent key.
    kind: Option<Kind>,
    bytes: Vec<u8>,
    /// Replaces `bytes` for a long string, which its readers and the cache share.
    body: Option<Arc<Body>>,
    client_flags: u32,
    version: Version,
    life: Life,
    /// The key's absence is remembered for at most this many seconds.
    absent_s_max: u32,
    arrived_at: Monotonic,
}

/// The time for which a loaded value stays in the cache.
#[derive(Clone, Copy, Default)]
struct Life {
    /// The expiry, and the milliseconds by which the value ends before it.
    expiry: Expiry,
    early_ms: u16,
    /// The grace period: the value stays for this many seconds after its expiry.
    grace_s: u32,
    /// The lifetime is not 0.
    is_lasting: bool,
}

/// Waiters whose load has ended.
pub(crate) struct Ended {
    pub waiters: Vec<Waiter>,
    rule: usize,
    /// `None` if the load has failed.
    fill: Option<Arc<Fill>>,
    /// The load has failed only because of a backlog: its upstream works.
    is_backlog: bool,
    /// The value as commands of the registry see it. The first such command builds it.
    images: Option<Images>,
}

/// The result of `store_loaded`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Storing {
    /// The key has the value, or a tombstone, with this version.
    Stored(Version),
    /// No memory now: try again after a tick.
    Busy,
    /// Nothing was changed.
    Dropped,
}

impl Fill {
    fn value(&self) -> Value<'_> {
        self.body.as_ref().map_or(Value::Bytes(&self.bytes), Value::Body)
    }
}

impl Ended {
    pub(super) fn filled(rule: usize, fill: Arc<Fill>, waiters: Vec<Waiter>) -> Self {
        Self { fill: Some(fill), ..Self::late(rule, false, waiters) }
    }

    pub(super) fn late(rule: usize, is_backlog: bool, waiters: Vec<Waiter>) -> Self {
        Self { waiters, rule, fill: None, is_backlog, images: None }
    }
}

impl Engine {
    /// Takes the result of a load. Returns its stored key, and whether `store_loaded` must follow; `None` for an abandoned load.
    pub(crate) fn handle_loaded(
        &mut self,
        id: LoadId,
        fetched: Fetched,
        now: Timestamp,
        at: Monotonic,
    ) -> Option<(Box<[u8]>, bool)> {
        self.advance(now);
        let table = &mut self.loads.as_mut()?.table;
        let load = table.get(id).filter(|load| load.fill.is_none())?;
        let (key, rule, early_count) = (load.key.clone(), load.rule, load.early_count);
        let mut waiters = table.take_waiters(id);
        let is_current = self.current_load(&key) == Some(id) && self.may_load(&key);
        let mut load = self.loads.as_mut()?.table.remove(id)?;
        let is_backlog = matches!(fetched, Fetched::Shed) && !self.loads.as_ref()?.paces[rule].is_silent();
        load.fill = self.fill_of(&load, fetched, at).map(Arc::new);
        let fill = load.fill.clone();
        let is_lasting = fill.as_ref().is_some_and(|fill| fill.life.is_lasting);
        let is_fleeting = fill.as_ref().is_some_and(|fill| fill.kind.is_some()) && !is_lasting;
        // A stale value that is not replaced must be removed.
        let must_store = is_current && fill.is_some() && (is_lasting || self.state_of(&Key::new(&key), now) != State::Absent);
        if is_current && is_fleeting && !must_store && early_count < waiters.len() {
            let late = waiters.split_off(early_count);
            waiters.extend(self.load_again(&load, late, at));
        }
        let loads = self.loads.as_deref_mut()?;
        loads.ended.extend((!waiters.is_empty()).then_some(Ended { waiters, rule, fill, is_backlog, images: None }));
        if must_store {
            loads.table.insert(id, load);
        } else if is_current && !is_fleeting {
            self.note_ending(&load, load.fill.is_none(), at);
        }
        self.listeners.invalidate_for_all(&key);
        Some((key, must_store))
    }

    /// Stores the result of a key's current load. `is_owner`: this node owns the key, or is standalone.
    pub(crate) fn store_loaded(&mut self, key: &[u8], is_owner: bool, now: Timestamp, at: Monotonic) -> Storing {
        self.advance(now);
        let (id, may_load) = (self.current_load(key), self.may_load(key));
        let Some((id, loads)) = id.zip(self.loads.as_deref_mut()) else { return Storing::Dropped };
        let Some(fill) = loads.table.get(id).and_then(|load| load.fill.clone()) else { return Storing::Dropped };
        let Some(load) = loads.table.remove(id).filter(|_| may_load) else { return Storing::Dropped };
        // The loaded value's version would beat an unsaved write that only the owners have.
        if !is_owner && loads.rules[load.rule].write == WriteMode::Behind {
            self.note_ending(&load, true, at);
            return Storing::Dropped;
        }
        let version = if planted!(loads, VersionAtEnd) { self.new_version(now) } else { fill.version };
        let merge = match fill.kind.filter(|_| fill.life.is_lasting) {
            Some(kind) => self.merge(&replica_of(Key::new(key), kind, &fill, version), now),
            None => self.delete_as_of(&Key::new(key), version, now),
        };
        match merge {
            Merge::Taken => {
                if fill.kind.is_none() {
                    self.note_ending(&load, false, at);
                }
                self.listeners.invalidate_for_all(key);
                Storing::Stored(version)
            }
            Merge::Busy if at - fill.arrived_at < STORE_MS_MAX => {
                if let Some(loads) = &mut self.loads {
                    loads.table.insert(id, load);
                }
                Storing::Busy
            }
            Merge::Busy => {
                self.note_ending(&load, true, at);
                Storing::Dropped
            }
            Merge::Kept { .. } => Storing::Dropped,
        }
    }

    /// Takes the waiters whose reply is known.
    pub(crate) fn take_ended(&mut self) -> Vec<Ended> {
        self.loads.as_mut().map(|loads| std::mem::take(&mut loads.ended)).unwrap_or_default()
    }

    /// The reply to one of the waiters that were taken out of `ended`.
    pub(crate) fn answer_waiter<'a>(&'a mut self, ended: &'a mut Ended, waiter: &Waiter, now: Timestamp) -> Reply<'a> {
        let (command, mut buffer) = (waiter.request().command, KeyScratch::new());
        let Some(key) = command.key.decode_into(&mut buffer) else { return Reply::NotFound };
        if ended.fill.is_none() {
            let is_old = matches!(self.state_of(&key, now), State::Old { .. });
            let Some(loads) = self.loads.as_deref_mut() else { return Reply::NotFound };
            if is_old && self.lent.is_empty() {
                loads.count(ended.rule).stale += 1;
                // The read was tracked when it arrived.
                let verb = if let Verb::Call(call) = command.verb {
                    Verb::Call(Call { is_tracked: false, ..call })
                } else {
                    command.verb
                };
                // The waiter cannot be retried, so the core waits for an old value on flash.
                if self.has_stubs() && self.header_of(&key, now).is_some() && self.copy_of(&key, now).is_none() {
                    return Reply::Error(Error::Line(UPSTREAM_AWAY));
                }
                self.loads.iter_mut().for_each(|loads| loads.shows_old = true);
                return self.execute(&Command { verb, ..command }, now);
            }
            if waiter.asker.wants_error || loads.rules[ended.rule].gives_error(ended.is_backlog) {
                return Reply::Error(Error::Line(UPSTREAM_AWAY));
            }
        }
        let is_saved = self.is_saved(key.bytes);
        let Ended { fill, images, .. } = ended;
        let found = fill.as_deref().and_then(|fill| Some((fill.kind?, fill)));
        match (command.verb, command.value, found) {
            (Verb::Call(call), Value::Bytes(words), _) => {
                let images = images.get_or_insert_with(|| images_of(database_of(key.bytes).1, found, now));
                self.answer.clear();
                let mut runner = Runner { registry: self.registry, now, random: &mut self.random, events: None };
                runner.run_among(call, words, images, &mut self.answer);
                Reply::Encoded(&self.answer)
            }
            (_, _, Some((Kind::STRING, fill))) => Reply::Item(Item {
                value: fill.value(),
                client_flags: fill.client_flags,
                expiry: fill.life.expiry,
                remaining_s: fill.life.expiry.remaining(now.seconds()).filter(|_| !is_saved || fill.life.grace_s == 0),
                total_bytes: limits::item_total_bytes(key.bytes.len(), fill.value().len()) as u32,
                ..Item::with_cas(fill.version.bits())
            }),
            (_, _, Some(_)) => Reply::Error(Error::WrongType),
            (_, _, None) => Reply::NotFound,
        }
    }

    /// Converts a load's result to an item with its lifetime. `None` for a failure, and for a value that is too long for an item.
    fn fill_of(&mut self, load: &Load, fetched: Fetched, arrived_at: Monotonic) -> Option<Fill> {
        let absent = |ttl_s| (None, Vec::new(), 0, Terms { ttl_s: Some(ttl_s), ..Terms::default() });
        let (kind, mut bytes, client_flags, terms) = match fetched {
            Fetched::Value { terms: Terms { deadline: Some(deadline), .. }, .. } if deadline <= self.now.unix_ms => {
                absent(u32::MAX)
            }
            Fetched::Value { kind, bytes, client_flags, terms } => (Some(kind), bytes, client_flags, terms),
            Fetched::Absent { ttl_s } => absent(ttl_s),
            Fetched::Failed | Fetched::Shed => return None,
        };
        if limits::item_total_bytes(load.key.len(), bytes.len()) > self.options.item_bytes_max as usize {
            return None;
        }
        let rule = &self.loads.as_ref()?.rules[load.rule];
        let life = kind.map(|_| life_of(load, rule, terms, self.now)).unwrap_or_default();
        let absent_s_max = terms.ttl_s.unwrap_or(u32::MAX);
        let is_long = kind == Some(Kind::STRING) && bytes.len() > limits::INLINE_VALUE_BYTES_MAX;
        let body = if is_long { self.body_with(&bytes) } else { None };
        if body.is_some() {
            bytes = Vec::new();
        }
        Some(Fill { kind, bytes, body, client_flags, version: load.version, life, absent_s_max, arrived_at })
    }

    fn body_with(&mut self, bytes: &[u8]) -> Option<Arc<Body>> {
        let mut body = Body::lease(&self.arena, bytes.len()).or_else(|| {
            self.make_arena_room(bytes.len(), self.now).ok()?;
            Body::lease(&self.arena, bytes.len())
        })?;
        body.write(0, bytes);
        Some(Arc::new(body))
    }

    /// Starts another load for these waiters, with a shorter timeout if they would wait longer than a ring allows. Returns them
    /// if there are too many loads.
    fn load_again(&mut self, load: &Load, waiters: Vec<Waiter>, at: Monotonic) -> Vec<Waiter> {
        let id = self.begin_load(&load.key, load.rule, at);
        let Some((id, loads)) = id.zip(self.loads.as_deref_mut()) else { return waiters };
        let Some(mut next) = loads.table.remove(id) else { return waiters };
        let latest = waiters.iter().map(|waiter| waiter.since + WAIT_MS_MAX).min();
        next.deadline = next.deadline.min(latest.unwrap_or(Monotonic::NEVER));
        loads.table.insert(id, next);
        waiters.into_iter().for_each(|waiter| loads.table.join(id, waiter));
        Vec::new()
    }

    /// Remembers that a key is absent, or that the writes which wait for its load must fail.
    fn note_ending(&mut self, load: &Load, has_failed: bool, at: Monotonic) {
        let Some(loads) = self.loads.as_deref_mut() else { return };
        let absent_s = loads.rules[load.rule].absent_s.min(load.fill.as_ref().map_or(u32::MAX, |fill| fill.absent_s_max));
        let reads_ms = if has_failed { 0 } else { u64::from(absent_s) * 1000 };
        let writes_ms = reads_ms.max(if load.is_needed { NEEDED_MS } else { 0 });
        if writes_ms > 0 {
            let (reads_until, writes_until) = (at + reads_ms, at + writes_ms);
            let known_until_ms = self.now.unix_ms + writes_ms + KNOWN_MS;
            let ending = Ending { version: load.version, has_failed, reads_until, writes_until, known_until_ms };
            loads.table.note_ending(&load.key, ending, self.now.unix_ms);
        }
    }

    /// Records that a client has deleted a key whose writes go upstream. The next read calls the upstream, but the
    /// rest of a script need not.
    pub(in crate::engine) fn note_absence(&mut self, key: &[u8], version: Version) {
        let (reads_until, writes_until) = (Monotonic::LONG_AGO, Monotonic::LONG_AGO);
        let ending =
            Ending { version, has_failed: false, reads_until, writes_until, known_until_ms: self.now.unix_ms + KNOWN_MS };
        self.loads.iter_mut().for_each(|loads| loads.table.note_ending(key, ending, self.now.unix_ms));
    }
}

/// Computes a value's lifetime. If writes go upstream, the item's expiry is either the saved one or, with a grace period,
/// the cache's: see `stale`.
fn life_of(load: &Load, rule: &Rule, terms: Terms, now: Timestamp) -> Life {
    let (ttl_s, is_saved) = (terms.ttl_s.unwrap_or(rule.ttl_s).min(TTL_S_MAX), rule.write != WriteMode::No);
    let life_s = jittered(ttl_s, Key::new(&load.key).whole_hash()).max(if load.is_needed { NEEDED_S } else { 0 });
    let (touch, is_lasting) = (load.touch.filter(|_| ttl_s > 0), life_s > 0);
    let expiry = touch.map_or(Expiry(now.seconds().0.saturating_add(life_s)), |exptime| exptime.expiry(now.seconds()));
    let may_be_stale = ttl_s > 0 && touch.is_none() && !terms.is_never_stale;
    let stale_s = if may_be_stale { rule.stale_s.max(rule.stale_if_away_s) } else { 0 };
    let grace_s = match terms.deadline {
        None => stale_s + u32::from(is_saved),
        Some(deadline) if (is_saved && is_lasting) || expiry == Expiry::NEVER || deadline <= u64::from(expiry.0) * 1000 => {
            let (expiry, Typing { early_ms, .. }) = Typing::ending(Kind::STRING, terms.deadline);
            return Life { expiry, early_ms, grace_s: 0, is_lasting };
        }
        Some(deadline) => u64::from(stale_s).min(deadline / 1000 - u64::from(expiry.0)) as u32,
    };
    Life { expiry, early_ms: 0, grace_s: grace_s.min(item::GRACE_S_MAX), is_lasting }
}

/// Shortens a lifetime by up to a tenth, so that values which were loaded together do not expire together.
fn jittered(ttl_s: u32, hash: u64) -> u32 {
    ttl_s - (u64::from(ttl_s) * (hash % 1024) / 10_240) as u32
}

fn replica_of<'a>(key: Key<'a>, kind: Kind, fill: &'a Fill, version: Version) -> Replica<'a> {
    Replica {
        key,
        value: fill.value(),
        client_flags: fill.client_flags,
        version,
        cas_override: (fill.life.grace_s > 0).then(|| item::grace_mark(version, fill.life.grace_s)),
        expiry: Expiry(fill.life.expiry.0.saturating_add(fill.life.grace_s)),
        stale: false,
        token_sent: false,
        tombstone: false,
        typing: Typing { kind, early_ms: fill.life.early_ms },
    }
}

fn images_of(name: &[u8], found: Option<(Kind, &Fill)>, now: Timestamp) -> Images {
    let mut images = Images::default();
    images.now_ms = now.unix_ms;
    let value = found.map(|(kind, fill)| images::Value {
        kind,
        form: images::Form::Packed(fill.value().to_vec()),
        deadline: None,
        client_flags: fill.client_flags,
        version: fill.version.bits(),
    });
    images.bring(name, value);
    images
}

/// Longest lifetime of a loaded value: ten years.
const TTL_S_MAX: u32 = 10 * 365 * 86_400;
/// Shortest lifetime of a value that a write waits for. A lifetime of one second may end at once.
const NEEDED_S: u32 = 2;
/// For this long, the writes that have waited rely on a load's absence or failure.
const NEEDED_MS: u64 = 50;
/// For this much longer, a request relies on an absence: its other keys may take that long to load.
const KNOWN_MS: u64 = limits::PEER_OPERATION_MS_MAX;
/// Longest wait of a value for memory.
const STORE_MS_MAX: u64 = 200;
/// Longest wait for two loads in a row.
const WAIT_MS_MAX: u64 = limits::PEER_OPERATION_MS_MAX - 500;
