//! Logs a long string as a *chain*: one whole copy, and the patches since.
//!
//! ```text
//!   log:   | item v1 | change v1 -> v2 | change v2 -> v3 | item v3 | change v3 -> v4 |        chain: copy v1, version v4
//!                                                          '-- cleaning has met v1, and has written the string again
//! ```
//!
//! Cleaning drops an item whose key has a newer version, unless a chain shows that patches build on it. A string may be logged by
//! patches only once this log has it whole. So there are no patches during a pass that begins or rewrites the log, and none in an
//! ordered database, whose followers may run older releases.
//!
//! A replay drops a copy whose expiry has passed, unless a note before it says that it is *renewable*. Only then may a patch move
//! the expiry. So the first new expiry of a string logs it whole, behind that note, and its expiry is logged too.
//!
//! Lives here: the chains, and logging and replaying patches. Not here: the bytes of a patch (`replication::deltas::patches`).

use std::collections::HashMap;

use super::entries::What;
use crate::command::{Replica, Value};
use crate::engine::Engine;
use crate::engine::commands::memcached::Refusal;
use crate::engine::replication::deltas::patches::Base;
use crate::engine::store::segment::Location;
use crate::key::Key;
use crate::version::Version;

/// The strings of one log that have patches.
#[derive(Default)]
pub(in crate::engine) struct Chains {
    /// Patches are allowed: the log has every item whole, or as a chain.
    pub is_on: bool,
    by_key: HashMap<Box<[u8]>, Chain, ahash::RandomState>,
    /// The approximate memory of the chains.
    bytes: usize,
    /// Chains that were requested beyond `BYTES_MAX` since ended chains were last removed.
    excess_count: usize,
}

/// One string's chain. It is valid only while the key has `version`.
#[derive(Clone, Copy)]
struct Chain {
    /// The version of the first whole copy that the patches build on.
    copy: Version,
    /// The version after the last patch.
    version: Version,
    /// The last copy in the log is renewable.
    is_renewable: bool,
}

impl Chains {
    /// The version of the copy that a key of this version builds on. `None` if the log has that version whole.
    #[inline]
    pub(super) fn copy_of(&self, key: &[u8], version: Version) -> Option<Version> {
        self.by_key.get(key).filter(|chain| chain.version == version).map(|chain| chain.copy)
    }

    /// Whether a key of this version builds on a renewable copy.
    #[inline]
    pub(super) fn is_renewable(&self, key: &[u8], version: Version) -> bool {
        self.by_key.get(key).is_some_and(|chain| chain.version == version && chain.is_renewable)
    }

    /// Forbids patches until `is_on` is set again. The pass that follows writes no renewable copies.
    pub(super) fn turn_off(&mut self) {
        self.is_on = false;
        self.by_key.values_mut().for_each(|chain| chain.is_renewable = false);
    }

    /// Ends the chain of a key that is logged whole or removed. Returns whether that chain had patches.
    #[inline]
    pub(super) fn end(&mut self, key: &[u8]) -> bool {
        let chain = if self.by_key.is_empty() { None } else { self.by_key.remove(key) };
        self.bytes -= if chain.is_some() { footprint(key) } else { 0 };
        chain.is_some_and(|chain| chain.copy != chain.version)
    }

    /// Begins a chain with a copy of this version, in place of any other.
    pub(super) fn begin(&mut self, key: &[u8], copy: Version, is_renewable: bool) {
        self.insert(key, Chain { copy, version: copy, is_renewable });
    }

    /// Adds a patch to a chain, or begins one. Returns the version of its copy.
    fn extend(&mut self, key: &[u8], base: Version, version: Version) -> Version {
        let copy = self.copy_of(key, base).unwrap_or(base);
        self.insert(key, Chain { copy, version, is_renewable: self.is_renewable(key, base) });
        copy
    }

    fn insert(&mut self, key: &[u8], chain: Chain) {
        match self.by_key.get_mut(key) {
            Some(old) => *old = chain,
            None => {
                self.by_key.insert(key.into(), chain);
                self.bytes += footprint(key);
            }
        }
    }
}

impl Engine {
    /// Journals the announced patches of the string that gets `version`. False if there are none, or if the
    /// string may have no chain.
    #[cold]
    pub(super) fn enter_patches(&mut self, location: Location, hash: u64, version: Version) -> bool {
        if !self.journal.chains.is_on {
            return false;
        }
        let Some(announced) = self.deltas.announced.take() else { return false };
        let key = self.log.record(location).key().to_vec();
        // The log has only the stub of a base with a backing.
        let has_base = announced.base < version && self.backing_at(hash, announced.base).is_none();
        let is_entered = announced.hash == hash && has_base && self.has_room_for_chain(&key);
        if is_entered && announced.moves_expiry && !self.journal.chains.is_renewable(&key, announced.base) {
            self.journal.enter_key(&key, hash, version, self.logged_bytes(self.log.record(location)));
            self.journal.chains.begin(&key, version, true);
        } else if is_entered {
            let copy = self.journal.chains.extend(&key, announced.base, version);
            self.journal.enter(What::Patches { copy, base: announced.base }, (&key, hash), version, &announced.patches);
        }
        self.deltas.announced = Some(announced);
        is_entered
    }

    /// Records that a renewable copy was restored, so that its expiry is logged.
    pub(crate) fn restore_renewable(&mut self, key: &[u8], version: Version) {
        self.has_room_for_chain(key);
        self.journal.chains.begin(key, version, false);
    }

    /// Replays a string's patches, for `restore_changes`. The string keeps the flags of its copy.
    pub(super) fn restore_patches(&mut self, replica: &Replica<'_>, base: Version) -> bool {
        let (key, patches, now) = (replica.key.bytes, replica.value.to_vec(), self.now);
        let string = Base { key, hash: self.index.hash(&replica.key), version: base };
        let apply = |engine: &mut Self| {
            engine.recall(&replica.key, base)?;
            engine.apply_patches(string, &patches, replica, now)
        };
        match apply(self).or_else(|refusal| {
            if self.may_overdraw_for(&replica.key, patches.len()) { self.overdraw(apply) } else { Err(refusal) }
        }) {
            Ok(true) => {
                // Cleaning needs every chain that the log has, even beyond `BYTES_MAX`.
                self.has_room_for_chain(key);
                self.journal.chains.extend(key, base, replica.version);
                true
            }
            Ok(false) => false,
            Err(_) => {
                self.give_up_changes(&replica.key);
                false
            }
        }
    }

    /// Returns a value of this version to memory, if the replay has spilled it: only there can it be changed.
    pub(super) fn recall(&mut self, key: &Key<'_>, version: Version) -> Result<(), Refusal> {
        let record = self.slot_of(key.bytes, self.index.hash(key)).map(|slot| self.log.record(slot.location()));
        if !record.is_some_and(|record| record.version() == version && record.stub().is_some()) {
            return Ok(());
        }
        let Some(copy) = self.copy_of(key, self.now) else { return Ok(()) };
        let Value::Bytes(value) = copy.value else { return Err(Refusal::Busy) };
        let value = value.to_vec();
        let whole = Replica { key: *key, value: Value::Bytes(&value), ..copy };
        self.put_any_restored(&whole, None, self.index.hash(key), true).map(drop).ok_or(Refusal::Busy)
    }

    /// Whether a key has a chain or may get one. Now and then this removes the chains of expired or overwritten strings.
    fn has_room_for_chain(&mut self, key: &[u8]) -> bool {
        let chains = &mut self.journal.chains;
        if chains.bytes + footprint(key) <= BYTES_MAX || chains.by_key.contains_key(key) {
            return true;
        }
        chains.excess_count += 1;
        if chains.excess_count > chains.by_key.len() / 2 {
            let mut by_key = std::mem::take(&mut chains.by_key);
            by_key.retain(|key, chain| {
                let slot = self.slot_of(key, self.index.hash(&Key::new(key)));
                slot.is_some_and(|slot| self.log.record(slot.location()).version() == chain.version)
            });
            let bytes = by_key.keys().map(|key| footprint(key)).sum();
            self.journal.chains = Chains { is_on: self.journal.chains.is_on, by_key, bytes, excess_count: 0 };
        }
        false
    }
}

fn footprint(key: &[u8]) -> usize {
    key.len() + 2 * size_of::<(Box<[u8]>, Chain)>()
}

/// Memory for the chains of one core, in bytes: some 6,000 strings. Further ones are logged whole.
const BYTES_MAX: usize = 512 << 10;
