//! Keeps a loaded value past its lifetime, so that it can be served stale during a reload or while its source is unreachable.
//!
//! ```text
//!   loaded                    end of its life                          stored expiry
//!     |------- fresh ---------------|--- stale ---|--- if the source is away ---|
//!                                   |<----------------- grace ----------------->|
//! ```
//!
//! The grace period is stored in the item's CAS field, mixed with its version (`store::item::grace_mark`). So it reaches replicas
//! and the disk, and no other item has one. Without stale times a loaded value is an item like any other.
//!
//! Rule 1: only a read that `admission` has allowed to do so sees a stale value. For every other command the key has expired.
//! Rule 2: a write first removes the grace period, so an item that keeps its expiry ends with its lifetime.
//! Rule 3: if an upstream takes writes, the grace period instead marks the expiry as the cache's: for clients the key has none.
//! So such a value has one more second of grace, in which it is never served, and keeps its grace period until it is rewritten. A
//! value that was saved with an expiry has that expiry, and no grace period.
//!
//! Lives here: these rules, and how commands supersede loads. Not here: the length of a lifetime (`fill`).

use crate::call::{Kind, flag};
use crate::command::{Command, Get, Reply, Verb};
use crate::engine::Engine;
use crate::engine::commands::memcached::Found;
use crate::engine::store::item;
use crate::engine::store::segment::Location;
use crate::key::Key;
use crate::time::{Expiry, Timestamp};

/// A command's access to the keys that it looks up.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sight {
    /// It may change them.
    Write,
    /// It sees fresh values.
    Read,
    /// It sees stale values too.
    Old,
}

/// The freshness of a key's item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Absent,
    /// A loaded value whose lifetime ended `age_s` seconds ago.
    Old {
        age_s: u32,
    },
    /// Any other item.
    Fresh,
}

impl Engine {
    /// Executes a command on a node with upstreams. It wraps `run_told`.
    #[cold]
    pub(in crate::engine) fn run_beside_loads<'e>(&'e mut self, command: &Command<'_>, now: Timestamp) -> Reply<'e> {
        match if self.has_upstreams() { self.begin_command(command) } else { Ok(None) } {
            Ok(None) => self.run_saving(command, now),
            Ok(Some(get)) => self.run_saving(&Command { verb: Verb::Get(get), ..*command }, now),
            Err(reply) => reply,
        }
    }

    /// Sets whether a command sees stale values. Returns the read that replaces it, if any, or the reply if it needs no execution.
    fn begin_command(&mut self, command: &Command<'_>) -> Result<Option<Get>, Reply<'static>> {
        let is_internal = |number| self.registry.spec(number).is_some_and(|spec| spec.flags & flag::INTERNAL != 0);
        let writes = match command.verb {
            Verb::Get(get) => get.vivify.is_some(),
            // A transaction over several nodes does not come back to a key that it deletes while it is absent.
            Verb::Call(call) => call.writes || is_internal(call.number),
            verb => verb != Verb::Inspect,
        };
        let Some(loads) = self.loads.as_deref_mut() else { return Ok(None) };
        let shows_old = std::mem::take(&mut loads.shows_old);
        loads.sight = match () {
            () if writes => Sight::Write,
            () if shows_old => Sight::Old,
            () => Sight::Read,
        };
        let key = &command.key;
        if !self.has_upstream(key.bytes) || (!self.lent.is_empty() && self.is_lent(command)) {
            return Ok(None);
        }
        match command.verb {
            Verb::Get(_) if writes => self.before_find(self.index.hash(key), key.bytes),
            Verb::Get(_) | Verb::Inspect => match (self.graced(self.index.hash(key), key.bytes), command.verb) {
                (Some((_, end)), Verb::Get(get)) if self.is_past(end) && shows_old => {
                    return Ok(Some(Get { touch: None, recache: None, ..get }));
                }
                (Some((_, end)), _) if self.is_past(end) => return Err(Reply::NotFound),
                (Some((found, end)), verb) if !verb.effect().is_read() && !self.is_saved(key.bytes) => {
                    self.end_grace(found, end)
                }
                _ => {}
            },
            Verb::Delete(delete) if delete.uncaches() && self.is_saved(key.bytes) => self.overtake_load(key.bytes),
            Verb::Delete(delete) if delete.compare.is_none() && !self.is_saved(key.bytes) => self.note_deleted(key),
            _ => {}
        }
        Ok(None)
    }

    /// Declares that the keys that are looked up from now on may be changed.
    pub(in crate::engine) fn begin_writing(&mut self) {
        self.loads.iter_mut().for_each(|loads| loads.sight = Sight::Write);
    }

    /// Declares whether the next command on locked engines may change the keys that it looks up. It sees no stale value.
    #[inline]
    pub(in crate::engine) fn begin_step(&mut self, writes: bool) {
        self.loads.iter_mut().for_each(|loads| loads.sight = if writes { Sight::Write } else { Sight::Read });
    }

    /// Applies the rules above to a key with an upstream that is about to be looked up.
    #[cold]
    #[inline(never)]
    pub(in crate::engine) fn before_find(&mut self, hash: u64, key: &[u8]) {
        let is_saved = self.is_saved(key);
        let Some(loads) = self.loads.as_deref_mut().filter(|loads| loads.sight != Sight::Old) else { return };
        let writes = loads.sight == Sight::Write;
        match writes {
            // Every write of such a key is captured, so its absence holds until then.
            true if is_saved => loads.table.overtake_current(key),
            true => loads.overtake(key),
            false => {}
        }
        let Some((found, end)) = self.graced(hash, key) else { return };
        if self.is_past(end) {
            self.listeners.invalidate_for_all(key);
            self.note_unsaved_loss(found.location);
            // The other owners must not serve it after a write that found nothing. But a tombstone would end their unsaved entries.
            if writes && !self.is_unsaved(key) {
                _ = self.delete_found(key, hash, found, self.now)
            } else {
                self.remove(found, hash)
            }
        } else if writes && !is_saved {
            self.end_grace(found, end);
        }
    }

    /// Whether the expiry of an item is only the cache's, so that its key has none for clients and for the upstream.
    #[inline]
    pub(in crate::engine) fn has_cache_life(&self, location: Location) -> bool {
        self.has_writing_upstreams() && self.is_cache_life(self.log.record(location))
    }

    /// The expiry that a write keeps.
    #[inline]
    pub(in crate::engine) fn client_expiry(&self, record: item::Record<'_>) -> Expiry {
        if self.is_cache_life(record) { Expiry::NEVER } else { record.expiry() }
    }

    #[inline]
    pub(in crate::engine) fn is_cache_life(&self, record: item::Record<'_>) -> bool {
        self.has_writing_upstreams() && record.grace_s() > 0 && self.is_saved(record.key())
    }

    /// Whether the running command only reads, and must not see this key's stale value.
    pub(in crate::engine) fn hides_old(&self, hash: u64, key: &[u8]) -> bool {
        self.loads.as_ref().is_some_and(|loads| loads.sight == Sight::Read)
            && self.graced(hash, key).is_some_and(|(_, end)| self.is_past(end))
    }

    /// Reports that a client deletes a key with an upstream. In a ring that leaves a tombstone even if the key is absent: another
    /// node may be loading it, or remember it as absent.
    #[cold]
    pub(in crate::engine) fn note_deleted(&mut self, key: &Key<'_>) {
        if self.options.replication.is_some() && !self.contains(key, self.now) {
            let version = self.next_version(self.now);
            self.delete_as_of(key, version, self.now);
        }
    }

    pub(super) fn state_of(&mut self, key: &Key<'_>, now: Timestamp) -> State {
        self.advance(now);
        let Some(found) = self.readable(self.index.hash(key), key.bytes) else { return State::Absent };
        let record = self.log.record(found.location);
        let (end, grace_s) = (record.life_end(), record.grace_s());
        if grace_s == 0 || !self.is_past(end) {
            return State::Fresh;
        }
        let age_s = now.seconds().0.saturating_sub(end.0);
        let may_be_served = age_s + u32::from(self.is_saved(key.bytes)) < grace_s && !self.has_expired_entry(key.bytes);
        if may_be_served { State::Old { age_s } } else { State::Absent }
    }

    /// Whether an upstream takes the writes of a stored key, and may have a value that the cache lacks: see `call::upstream`.
    pub(in crate::engine) fn is_unknown(&self, key: &[u8]) -> bool {
        let Some(loads) = self.loads.as_deref().filter(|_| self.is_saved(key) && !self.has_expired_entry(key)) else {
            return false;
        };
        let hash = self.index.hash(&Key::new(key));
        if self.readable(hash, key).is_some() {
            return self.graced(hash, key).is_some_and(|(_, end)| self.is_past(end));
        }
        if self.is_unsaved(key) {
            return self.change_of(key).is_none_or(|change| change.value.is_some());
        }
        loads.table.ending(key, self.fence).is_none_or(|ending| ending.has_failed || ending.known_until_ms <= self.now.unix_ms)
    }

    /// Copies the loaded value that a reload is about to replace, if its rule revalidates and the value is in memory.
    pub(crate) fn value_to_revalidate(&self, rule: usize, key: &[u8]) -> Option<Vec<u8>> {
        self.loads.as_ref().filter(|loads| loads.rules[rule].revalidates)?;
        let (found, _) = self.graced(self.index.hash(&Key::new(key)), key)?;
        let record = self.log.record(found.location);
        (record.typing().kind == Kind::STRING && record.stub().is_none()).then(|| self.log.value(record).to_vec())
    }

    /// The item of a key, if it has not reached its stored expiry. Changes nothing.
    fn readable(&self, hash: u64, key: &[u8]) -> Option<Found> {
        let place = self.index.find(hash, |location| self.log.record(location).key() == key)?;
        let location = self.index.slot(place).location();
        let record = self.log.record(location);
        let is_hidden = record.is_tombstone() || record.has_ended(self.now) || self.is_flushed_or_covered(record);
        (!is_hidden).then_some(Found { place, location })
    }

    /// The readable item of a key if it has a grace period, with the end of its lifetime.
    fn graced(&self, hash: u64, key: &[u8]) -> Option<(Found, Expiry)> {
        let found = self.readable(hash, key)?;
        let record = self.log.record(found.location);
        (record.grace_s() > 0).then(|| (found, record.life_end()))
    }

    fn is_past(&self, end: Expiry) -> bool {
        end.expired(self.now.seconds())
    }

    /// Turns a fresh loaded item into an ordinary one. Its version, its CAS and its lifetime stay.
    fn end_grace(&mut self, found: Found, end: Expiry) {
        item::end_grace(self.log.record_mut(found.location));
        self.set_expiry(found, end, self.now.seconds());
    }
}
