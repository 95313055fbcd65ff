//! Patches: changes to a few bytes of a long string, which the log and other nodes get instead of the whole value.
//!
//! ```text
//!   patches = | offset u32 | length u32 | bytes | ..          in order; each begins within the string or at its end, and may lengthen it
//! ```
//!
//! A write announces its patch before it gives the string a new version, and the journal takes the patch in place of the whole value. A write
//! that changes flags or marks announces none. A new expiry is an empty patch: the record or frame around the patches has the expiry,
//! and the CAS value.
//!
//! Lives here: announcing and applying patches, and their bytes.
//! Not here: which whole copy in the log they build on (`engine::disk::chains`).

use crate::call::Kind;
use crate::command::{Replica, Typing, Value};
use crate::engine::commands::memcached::{Found, Refusal, TRIES_MAX};
use crate::engine::store::segment::Location;
use crate::engine::store::write::{Source, Write};
use crate::engine::{Engine, Merge};
use crate::limits::{self, PATCHED_BYTES_MIN};
use crate::time::Timestamp;
use crate::version::Version;

/// The patches that the running write makes.
#[derive(Debug)]
pub(in crate::engine) struct Announced {
    /// Hash of the key in the index.
    pub hash: u64,
    /// The version that they apply to.
    pub base: Version,
    pub patches: Vec<u8>,
    /// The write may give the string another expiry.
    pub moves_expiry: bool,
}

/// A stored item, by its key, its hash in the index and its current version.
#[derive(Clone, Copy)]
pub(in crate::engine) struct Base<'k> {
    pub key: &'k [u8],
    pub hash: u64,
    pub version: Version,
}

struct Patch<'a> {
    at: usize,
    bytes: &'a [u8],
}

impl Engine {
    /// Announces that the next write puts `bytes` at an offset of the string at `location`. False if the
    /// write is not recorded as a patch.
    #[cold]
    pub(in crate::engine) fn announce_patch(
        &mut self,
        location: Location,
        hash: u64,
        at: usize,
        bytes: Value<'_>,
        moves_expiry: bool,
    ) -> bool {
        let is_wanted = self.journal.chains.is_on || self.options.replication.is_some();
        let Some(length) = self.patchable_bytes(location).filter(|_| is_wanted && self.deltas.announced.is_none()) else {
            return false;
        };
        let (Ok(at), Ok(count)) = (u32::try_from(at), u32::try_from(bytes.len())) else { return false };
        if length < PATCHED_BYTES_MIN || bytes.len() >= length {
            return false;
        }
        let mut patches = [at.to_le_bytes(), count.to_le_bytes()].concat();
        bytes.each_slice(|slice| patches.extend_from_slice(slice));
        self.deltas.announced = Some(Announced { hash, base: self.log.record(location).version(), patches, moves_expiry });
        true
    }

    /// Announces the patch of a write, if the write only appends.
    #[cold]
    pub(in crate::engine) fn announce_append(&mut self, write: &Write<'_>) -> bool {
        let (Source::Append(tail), Some(Found { location, .. })) = (write.source, write.found) else { return false };
        let record = self.log.record(location);
        let is_alike = (record.client_flags(), record.typing().kind) == (write.client_flags, write.typing.kind);
        let is_plain = !write.stale && !write.token_sent && write.version.is_none();
        let moves_expiry = (record.expiry(), record.typing()) != (write.expiry, write.typing);
        is_alike && is_plain && self.announce_patch(location, write.hash, self.log.value(record).len(), tail, moves_expiry)
    }

    /// Runs `renew`, which gives a new version to a record whose expiry was changed in place.
    #[inline]
    pub(in crate::engine) fn with_expiry_patch(&mut self, location: Location, renew: impl FnOnce(&mut Self)) {
        let record = self.log.record(location);
        let is_long = record.is_extended() || record.value().len() >= PATCHED_BYTES_MIN;
        let is_announced = is_long && self.announce_expiry(location);
        renew(self);
        if is_announced {
            self.end_patch(true);
        }
    }

    #[cold]
    fn announce_expiry(&mut self, location: Location) -> bool {
        let (hash, Some(length)) = (self.hash_at(location), self.patchable_bytes(location)) else { return false };
        self.announce_patch(location, hash, length, Value::EMPTY, true)
    }

    /// Ends the announced write. If it `is_done`, its patch becomes the delta of the last command.
    #[cold]
    pub(in crate::engine) fn end_patch(&mut self, is_done: bool) {
        if let Some(Announced { base, patches, .. }) = self.deltas.announced.take()
            && is_done
            && self.options.replication.is_some()
        {
            self.note_changes(base, &patches, limits::CHANGES_BYTES_MAX);
        }
    }

    /// The length of a string, if it may be patched. It must be in memory, and be neither stale nor won by a client: any new
    /// value clears these marks.
    pub(in crate::engine) fn patchable_bytes(&self, location: Location) -> Option<usize> {
        let record = self.log.record(location);
        let is_plain =
            record.typing().kind == Kind::STRING && !record.is_tombstone() && !record.stale() && !record.token_sent();
        (is_plain && record.stub().is_none()).then(|| self.log.value(record).len())
    }

    /// Merges patches into a string that has the base version, for `merge_changes`. `None` if the whole value must be sent.
    pub(super) fn merge_patches(
        &mut self,
        found: Found,
        incoming: &Replica<'_>,
        patches: &[u8],
        now: Timestamp,
    ) -> Option<Merge> {
        let record = self.log.record(found.location);
        let base = Base { key: incoming.key.bytes, hash: self.index.hash(&incoming.key), version: record.version() };
        let length = length_behind(self.patchable_bytes(found.location)?, patches)?;
        if limits::item_total_bytes(base.key.len(), length) > self.options.item_bytes_max as usize {
            return None;
        }
        self.apply_patches(base, patches, incoming, now).ok()?.then_some(Merge::Taken)
    }

    /// Applies patches that were made elsewhere, and gives the string the version, expiry and CAS of `change`. False if the
    /// string is not here, or if they do not fit it.
    pub(in crate::engine) fn apply_patches(
        &mut self,
        base: Base<'_>,
        patches: &[u8],
        change: &Replica<'_>,
        now: Timestamp,
    ) -> Result<bool, Refusal> {
        let Some(found) = self.find_base(base, now) else { return Ok(false) };
        let Some(length) = self.patchable_bytes(found.location) else { return Ok(false) };
        let Some(new_length) = length_behind(length, patches) else { return Ok(false) };
        let (record, version) = (self.log.record(found.location), change.version);
        let moves_expiry = (record.expiry(), record.typing()) != (change.expiry, change.typing);
        let has_type_field = record.typing() != Typing::default();
        let keeps_shape = (has_type_field || change.typing.early_ms == 0) && record.cas_override() == change.cas_override;
        self.deltas.announced =
            Some(Announced { hash: base.hash, base: base.version, patches: patches.to_vec(), moves_expiry });
        // Only the first overwrite can fail, when a reader holds the value.
        let is_written = new_length == length
            && keeps_shape
            && each(patches).all(|Patch { at, bytes }| bytes.is_empty() || self.log.overwrite(found.location, at, bytes));
        let applied = if is_written {
            let location =
                if moves_expiry { self.set_deadline(found, change.expiry, change.typing, now) } else { found.location };
            self.note_restamp(location, version, None);
            self.restamp(location, version, now);
            self.observe(version);
            self.index.touch(found.place, false);
            Ok(true)
        } else {
            // Patches that all lie past the end of the old value need no copy of it.
            let start = if each(patches).all(|patch| patch.at >= length) { length } else { 0 };
            let mut new = if start == 0 { self.log.value(self.log.record(found.location)).to_vec() } else { Vec::new() };
            new.resize(new_length - start, 0);
            each(patches).for_each(|Patch { at, bytes }| new[at - start..][..bytes.len()].copy_from_slice(bytes));
            let source = if start == 0 { Source::New(Value::Bytes(&new)) } else { Source::Append(Value::Bytes(&new)) };
            self.rewrite(base, source, Some(change), now)
        };
        self.deltas.announced = None;
        applied
    }

    /// Gives a string other bytes, and keeps its flags. It keeps its expiry too, or takes the version, expiry and CAS of `change`.
    /// False if the string was evicted to make room.
    pub(in crate::engine) fn rewrite(
        &mut self,
        base: Base<'_>,
        source: Source<'_>,
        change: Option<&Replica<'_>>,
        now: Timestamp,
    ) -> Result<bool, Refusal> {
        for _ in 0..TRIES_MAX {
            let Some(found) = self.find_base(base, now) else { return Ok(false) };
            let record = self.log.record(found.location);
            let mut write = Write::new(base.key, base.hash, Some(found), source);
            (write.client_flags, write.expiry, write.typing) = (record.client_flags(), record.expiry(), record.typing());
            if let Some(change) = change {
                (write.version, write.expiry, write.typing) = (Some(change.version), change.expiry, change.typing);
                write.cas_override = change.cas_override;
            }
            match self.put(&write, now) {
                Err(Refusal::Again) => {}
                written => return written.map(|_| true),
            }
        }
        Err(Refusal::Again)
    }

    /// Finds an item, if it still has its version.
    pub(in crate::engine) fn find_base(&mut self, base: Base<'_>, now: Timestamp) -> Option<Found> {
        self.find(base.hash, base.key, now.seconds()).filter(|found| self.log.record(found.location).version() == base.version)
    }
}

/// The length of a string after these patches. `None` if they are malformed, or if one would leave a gap.
fn length_behind(mut length: usize, mut patches: &[u8]) -> Option<usize> {
    while !patches.is_empty() {
        let patch = take(&mut patches).filter(|patch| patch.at <= length)?;
        length = length.max(patch.at + patch.bytes.len());
    }
    Some(length)
}

fn each(mut patches: &[u8]) -> impl Iterator<Item = Patch<'_>> {
    std::iter::from_fn(move || take(&mut patches))
}

fn take<'a>(patches: &mut &'a [u8]) -> Option<Patch<'a>> {
    let (at, rest) = patches.split_first_chunk()?;
    let (count, rest) = rest.split_first_chunk()?;
    let (bytes, rest) = rest.split_at_checked(u32::from_le_bytes(*count) as usize)?;
    *patches = rest;
    Some(Patch { at: u32::from_le_bytes(*at) as usize, bytes })
}

#[cfg(test)]
mod tests {
    use crate::arena::Arena;
    use crate::call::Random;
    use crate::command::{Call, Command, Replica, Reply, Store, StoreMode, Value, Verb};
    use crate::engine::{Engine, Merge, Noted, Options, Replication};
    use crate::key::Key;
    use crate::time::{Exptime, Timestamp};
    use crate::types;

    const NOW: Timestamp = Timestamp { unix_ms: 1_700_000_000_000 };

    /// An engine of a ring, with a log that has all of its items.
    fn engine() -> Engine {
        let replication = Some(Replication { buckets: 16, tombstone_s: 60, node: 0 });
        let options = Options { item_bytes_max: 1 << 20, core: 0, cores: 1, eviction_disabled: false, replication };
        let mut engine = Engine::with_secret(options, Arena::new(32 << 20, 32 << 20, 1).unwrap(), [1, 2]);
        engine.serve(types::built_in());
        let entries = engine.finish_loading(|_| {});
        engine.open_journal(entries);
        engine
    }

    fn run(engine: &mut Engine, line: &str) {
        let words: Vec<&str> = line.split(' ').collect();
        let framed: String = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
        let (verb, value) = match words[0] {
            "append" => (Verb::Store(Store { mode: StoreMode::Append, ..Store::default() }), words[2]),
            "touch" => (Verb::Touch(Exptime(words[2].parse().unwrap())), ""),
            name => {
                let number = types::built_in().find(&name.to_ascii_lowercase()).unwrap();
                (Verb::Call(Call { number, writes: true, ..Call::default() }), &*framed)
            }
        };
        engine.forget_changes();
        let reply = engine.execute(&Command { key: Key::new(b"k"), verb, value: Value::Bytes(value.as_bytes()) }, NOW);
        assert!(matches!(reply, Reply::Stored(_) | Reply::Touched(_) | Reply::Encoded(_)), "{line}: {reply:?}");
    }

    /// Ends a turn of `source`, gives its records to `target`, and returns the length of their values.
    fn replay(source: &mut Engine, target: &mut Engine) -> usize {
        let mut bytes = 0;
        target.set_time(NOW);
        source.drain_journal(NOW, |noted| match noted {
            Noted::Item(replica, _) => {
                bytes += replica.value.len();
                target.restore_item(&Replica { key: Key::new(b"k"), value: Value::Bytes(&replica.value.to_vec()), ..replica });
            }
            Noted::Change { replica, base } => {
                bytes += replica.value.len();
                assert!(target.restore_changes(&Replica { key: Key::new(b"k"), ..replica }, base));
            }
            _ => {}
        });
        bytes
    }

    fn state(engine: &mut Engine) -> Option<(u64, Vec<u8>)> {
        engine.copy_of(&Key::new(b"k"), NOW).map(|replica| (replica.version.bits(), replica.value.to_vec()))
    }

    /// Symptom: 60 SETBITs on a bitmap of 1 MB wrote 77 MB to the log, and sent as much to each other owner. Cause: only
    /// collections reported their changes. Cure: a long string reports the bytes that have changed.
    #[test]
    #[cfg_attr(miri, ignore = "copies long values many times")]
    fn small_changes_of_a_long_string_are_logged_and_copied_as_such() {
        let mut random = Random(1);
        for first_length in [5_000, 40_000, 98_000, 300_000] {
            let [mut coordinator, mut owner, mut restarted, mut restarted_owner] = [(); 4].map(|()| engine());
            run(&mut coordinator, &format!("SETRANGE k {first_length} x"));
            owner.merge(&coordinator.copy_of(&Key::new(b"k"), NOW).unwrap(), NOW);
            assert!(replay(&mut coordinator, &mut restarted).min(replay(&mut owner, &mut restarted_owner)) > first_length);
            for step in 0..70 {
                let length = state(&mut coordinator).unwrap().1.len();
                let line = match step % 7 {
                    0 => format!("SETBIT k {} 1", 8 * random.below(length) + 7),
                    1 => format!("SETBIT k {} 1", 8 * (length + 50)),
                    2 => format!("SETRANGE k {} straddles", length - 3),
                    3 => format!("BITFIELD k INCRBY u32 {} 7", 8 * random.below(length)),
                    4 => format!("APPEND k {step}"),
                    5 => format!("append k {step}"),
                    _ => format!("SETRANGE k {} held", random.below(length - 4)),
                };
                // A reader that holds the value forces a copy of it in memory, and in memory only.
                let held = coordinator.copy_of(&Key::new(b"k"), NOW).and_then(|replica| match replica.value {
                    Value::Body(body) if step % 7 == 6 => Some(body.clone()),
                    _ => None,
                });
                run(&mut coordinator, &line);
                drop(held);
                let (replica, changes) = coordinator.copy_with_changes(&Key::new(b"k"), NOW).unwrap();
                let (base, patches) = changes.unwrap_or_else(|| panic!("{line} at {length}"));
                assert_eq!(
                    owner.merge_changes(&Replica { value: Value::Bytes(patches), ..replica }, base, NOW),
                    Some(Merge::Taken)
                );
                let logged = [replay(&mut coordinator, &mut restarted), replay(&mut owner, &mut restarted_owner)];
                assert!(logged.iter().all(|bytes| (1..100).contains(bytes)), "{line} at {length}: {logged:?}");
                let expected = state(&mut coordinator);
                assert!(
                    [&mut owner, &mut restarted, &mut restarted_owner].iter_mut().all(|engine| state(engine) == expected),
                    "{line}"
                );
            }
            [coordinator, owner, restarted].iter().for_each(Engine::verify);
        }
    }

    #[test]
    fn a_new_expiry_of_a_long_string_reaches_another_owner_as_a_patch() {
        for length in [5_000, 40_000, 300_000] {
            let [mut coordinator, mut owner] = [(); 2].map(|()| engine());
            run(&mut coordinator, &format!("SETRANGE k {length} x"));
            owner.merge(&coordinator.copy_of(&Key::new(b"k"), NOW).unwrap(), NOW);
            for line in ["EXPIRE k 100", "PEXPIRE k 100500", "PEXPIRE k 700", "EXPIRE k 90000", "PERSIST k"] {
                run(&mut coordinator, line);
                let (replica, changes) = coordinator.copy_with_changes(&Key::new(b"k"), NOW).unwrap();
                let (base, patches) = changes.unwrap_or_else(|| panic!("{line} at {length}"));
                assert_eq!(patches.len(), 8);
                let merged = owner.merge_changes(&Replica { value: Value::Bytes(patches), ..replica }, base, NOW);
                let copy = owner.copy_of(&Key::new(b"k"), NOW).unwrap();
                assert_eq!((merged, copy.expiry, copy.typing), (Some(Merge::Taken), replica.expiry, replica.typing), "{line}");
                assert_eq!(state(&mut owner), state(&mut coordinator));
            }
            owner.verify();
        }
    }

    /// Symptom: with a log or in a ring, a `cas` failed after a `touch` of its key. Cause: the touch gave the item a new version.
    #[test]
    #[cfg_attr(miri, ignore = "copies long values many times")]
    fn a_touch_keeps_the_cas_of_every_copy_until_the_next_write() {
        let cas = |engine: &mut Engine| {
            let copy = engine.copy_of(&Key::new(b"k"), NOW).unwrap();
            copy.cas_override.unwrap_or(copy.version.bits())
        };
        for length in [5_000, 40_000, 300_000] {
            let [mut coordinator, mut owner, mut restarted] = [(); 3].map(|()| engine());
            run(&mut coordinator, &format!("SETRANGE k {length} x"));
            owner.merge(&coordinator.copy_of(&Key::new(b"k"), NOW).unwrap(), NOW);
            let mut logged_bytes = replay(&mut coordinator, &mut restarted);
            for line in ["touch k 100", "touch k 200", "append k y", "touch k 0", "touch k 300", "SETRANGE k 1 z", "touch k 9"]
            {
                let before = cas(&mut coordinator);
                run(&mut coordinator, line);
                let (replica, changes) = coordinator.copy_with_changes(&Key::new(b"k"), NOW).unwrap();
                let (expiry, is_touch) = (replica.expiry, line.starts_with("touch"));
                let merged = match changes {
                    Some((base, patches)) => {
                        owner.merge_changes(&Replica { value: Value::Bytes(patches), ..replica }, base, NOW)
                    }
                    None => (!is_touch).then(|| owner.merge(&replica, NOW)),
                };
                assert_eq!(merged, Some(Merge::Taken), "{line} at {length}");
                logged_bytes += replay(&mut coordinator, &mut restarted);
                let expected = (cas(&mut coordinator), state(&mut coordinator));
                assert_eq!(expected.0 == before, is_touch, "{line} at {length}");
                for engine in [&mut owner, &mut restarted] {
                    assert!((cas(engine), state(engine)) == expected, "{line} at {length}");
                    assert_eq!(engine.copy_of(&Key::new(b"k"), NOW).unwrap().expiry, expiry);
                }
            }
            // Each SETRANGE, and the first touch after it.
            assert_eq!(logged_bytes / length, 4);
            [coordinator, owner, restarted].iter().for_each(Engine::verify);
        }
    }

    #[test]
    fn a_string_that_is_written_and_patched_in_one_turn_is_logged_whole() {
        let [mut source, mut target] = [(); 2].map(|()| engine());
        for turn in [&["SETRANGE k 5000 x", "APPEND k y"][..], &["APPEND k z", "EXPIRE k 100", "SETBIT k 3 1"], &["APPEND k !"]]
        {
            turn.iter().for_each(|line| run(&mut source, line));
            assert_eq!(replay(&mut source, &mut target) / 5000, usize::from(turn.len() > 1));
            assert_eq!(state(&mut source), state(&mut target));
        }
    }

    #[test]
    fn patches_keep_their_bytes_and_garbled_ones_change_nothing() {
        let [mut source, mut target] = [(); 2].map(|()| engine());
        run(&mut source, "SETRANGE k 4999 x");
        replay(&mut source, &mut target);
        let before = state(&mut target);
        run(&mut source, "APPEND k ab");
        let (replica, changes) = source.copy_with_changes(&Key::new(b"k"), NOW).unwrap();
        let (base, patches) = changes.unwrap();
        assert_eq!(patches, b"\x88\x13\0\0\x02\0\0\0ab");
        for garbled in [&patches[..9], &patches[..3], b"\x89\x13\0\0\x01\0\0\0a", b"\0\0\0\0\x01\0\0\0a!", &[0xff; 8]] {
            assert_eq!(target.merge_changes(&Replica { value: Value::Bytes(garbled), ..replica }, base, NOW), None);
            assert_eq!(state(&mut target), before);
        }
    }
}
