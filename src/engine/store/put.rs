//! Writes an item to the log, and enters it in the index.
//!
//! ```text
//!   find -> decide -> put -+-- same length, same TTL group: overwrite in place
//!                          +-- else: append to the open segment of its queue and group; the old record is dead
//! ```
//!
//! Lives here: `put`, and the form in which a value is stored. Not here: the verbs (`commands::memcached`), the record layout
//! (`item`).

use std::sync::Arc;

use super::index::{Ghost, Slot};
use super::item::{EXTENT_ID_BYTES, Room, Shape, Stamp, TypeField};
use super::segment::{self, Location, Queue};
use super::write::{Source, Write};
use crate::arena::{Body, PAGE_BYTES, pages_bytes};
use crate::call::Kind;
use crate::command::{Replica, Value};
use crate::engine::Engine;
use crate::engine::commands::memcached::{Refusal, TRIES_MAX};
use crate::engine::eviction::reclaim::Need;
use crate::limits;
use crate::time::Timestamp;
use crate::version::Version;

/// Shortest value that stays in its body, in bytes.
const KEPT_BODY_BYTES_MIN: usize = 32 << 10;
/// Such a body wastes at most one part in this many.
const KEPT_BODY_WASTE_PART: usize = 32;

/// Where the value of a record goes.
pub(in crate::engine) enum Form {
    /// Into the record.
    Record,
    /// Into this many pages; the remainder goes into the record.
    Pages(usize),
    /// It stays in the body that holds it already.
    Body(Arc<Body>),
    /// Into an extent, as a structure of this many bytes.
    Large(usize),
}

impl Engine {
    /// Length of the value after a write.
    pub(in crate::engine) fn source_bytes(&self, write: &Write<'_>) -> usize {
        match write.source {
            Source::New(value) => value.len(),
            Source::Large(_) => EXTENT_ID_BYTES,
            Source::Append(value) | Source::Prepend(value) => {
                value.len() + write.found.map_or(0, |found| self.log.value(self.log.record(found.location)).len())
            }
        }
    }

    /// Writes an absent key, and retries after memory was freed: the lookup need not be repeated.
    pub(in crate::engine) fn put_absent(&mut self, write: &Write<'_>, now: Timestamp) -> Result<Version, Refusal> {
        for _ in 0..TRIES_MAX {
            match self.put(write, now) {
                Err(Refusal::Again) => {}
                result => return result,
            }
        }
        Err(Refusal::Busy)
    }

    /// Writes an item, and returns its version. After a refusal the item is unchanged, but other items may have been evicted.
    pub(in crate::engine) fn put(&mut self, write: &Write<'_>, now: Timestamp) -> Result<Version, Refusal> {
        self.overtake_load(write.key);
        if matches!(write.source, Source::Append(_) | Source::Prepend(_))
            && let Some(written) = self.put_on_stub(write, now).or_else(|| self.put_as_patch(write, now))
        {
            return written;
        }
        let value_bytes = self.source_bytes(write);
        let mut shape = write.shape(value_bytes);
        if value_bytes <= limits::COPIED_VALUE_BYTES_MAX
            && let Some(joined) = self.joined(write, &shape)
        {
            return self.put(&Write { source: Source::New(Value::Bytes(&joined)), ..*write }, now);
        }
        if value_bytes > limits::COPIED_VALUE_BYTES_MAX
            && let Some(version) = self.append_in_place(write, now)
        {
            return Ok(version);
        }
        let form = self.form_of(write, &mut shape, now)?;
        // A value that has changed once is likely to change again.
        if matches!(form, Form::Record) && write.found.is_some() {
            shape = self.with_room(shape, write.typing.kind, Room::Behind);
        }
        let group = self.log.group_of(write.expiry, now.seconds());
        if matches!(form, Form::Record) && self.fits_over(write, &shape, group) {
            return Ok(self.put_over(write, &shape, now));
        }
        let pages = if let Form::Pages(count) = form { count } else { 0 };
        let more_bytes = self.more_bytes(write, &form);
        let need = Need { queue: self.queue_for(write), group, record_bytes: shape.record_bytes(), pages, more_bytes };
        self.make_record_room(write, &need, now).inspect_err(|refusal| self.want_body_again(&form, *refusal))?;
        self.count_if_tombstone(write, &shape);
        let version = self.version_of(write, now);
        let target = self.place_for(write, &need, version);
        shape.write(self.log.room_mut(target, shape.record_bytes()), write.key, write.stamp(version));
        self.write_value(write, form, &shape, (target, need.queue));
        self.link(write, target);
        Ok(version)
    }

    /// Executes an append that is logged and replicated as a patch. `None` for any other write.
    fn put_as_patch(&mut self, write: &Write<'_>, now: Timestamp) -> Option<Result<Version, Refusal>> {
        let written = self.announce_append(write).then(|| self.put(write, now))?;
        self.end_patch(written.is_ok());
        Some(written)
    }

    /// Makes sure that the log and the index can take the record of a write.
    #[inline(always)]
    pub(in crate::engine) fn make_record_room(
        &mut self,
        write: &Write<'_>,
        need: &Need,
        now: Timestamp,
    ) -> Result<(), Refusal> {
        if !self.has_room(need) {
            self.make_room(need, now)?;
            return Err(Refusal::Again);
        }
        if write.found.is_none() && self.tombstones.count > 0 {
            self.clear_tombstone(write.hash, write.key);
        }
        if (self.may_refuse || self.has_flash()) && write.found.is_none() {
            self.make_index_room(write.hash, now)?;
        }
        Ok(())
    }

    /// Writes a second record of an unchanged item, among the items that are in use. The caller enters it in the index.
    pub(in crate::engine) fn write_again(&mut self, write: &Write<'_>, now: Timestamp) -> Result<Location, Refusal> {
        let mut shape = write.shape(self.source_bytes(write));
        let form = self.form_of(write, &mut shape, now)?;
        let (queue, group) =
            (if self.is_kept(write.key) { Queue::Kept } else { Queue::Main }, self.log.group_of(write.expiry, now.seconds()));
        let pages = if let Form::Pages(count) = form { count } else { 0 };
        let need = Need { queue, group, record_bytes: shape.record_bytes(), pages, more_bytes: self.more_bytes(write, &form) };
        self.make_record_room(write, &need, now)?;
        let version = self.version_of(write, now);
        let target = self.log.append(queue, group, need.record_bytes, write.expiry, version);
        shape.write(self.log.room_mut(target, need.record_bytes), write.key, write.stamp(version));
        self.write_value(write, form, &shape, (target, queue));
        Ok(target)
    }

    /// Fast path of `put` for most records restored at startup: a short string of a new key, with space available at once. False
    /// if nothing was written. It repeats steps of `put`, and saves 6 to 12 % of the startup time outside the kernel.
    #[inline(always)]
    pub(in crate::engine) fn put_new_string(&mut self, replica: &Replica<'_>, hash: u64) -> bool {
        let Replica { key, value: Value::Bytes(value), client_flags, cas_override, version, expiry, typing, .. } = *replica
        else {
            return false;
        };
        if replica.tombstone
            || typing.kind != Kind::STRING
            || value.len() >= PAGE_BYTES
            || self.index.first_match(hash).is_some()
        {
            return false;
        }
        let (key_bytes, value_bytes, type_field) = (key.bytes.len(), value.len(), TypeField::new(typing, key.bytes.len()));
        let shape = Shape { key_bytes, value_bytes, client_flags, cas_override, extended: false, tombstone: false, type_field };
        let write = Write::new(key.bytes, hash, None, Source::New(replica.value)).like(replica);
        let (group, record_bytes) = (self.log.group_of(expiry, self.now.seconds()), shape.record_bytes());
        let need = Need { queue: self.queue_for(&write), group, record_bytes, pages: 0, more_bytes: 0 };
        if !self.has_room(&need) || ((self.may_refuse || self.has_flash()) && !self.index.has_vacancy(hash)) {
            return false;
        }
        self.overtake_load(key.bytes);
        self.last_version = self.last_version.max(version);
        let target = self.log.append(need.queue, group, record_bytes, expiry, version);
        let record = self.log.room_mut(target, record_bytes);
        shape.write(record, key.bytes, Stamp { version, expiry, stale: replica.stale, token_sent: replica.token_sent });
        record[shape.value_offset()..][..value_bytes].copy_from_slice(value);
        self.link(&write, target);
        true
    }

    /// Allocates space for a record. A collection may reuse a hole among older records; a new collection only while the arena is
    /// not full, because old segments are evicted first.
    pub(super) fn place_for(&mut self, write: &Write<'_>, need: &Need, version: Version) -> Location {
        let (queue, group, bytes) = (need.queue, need.group, need.record_bytes);
        let may_be_old = write.typing.kind != Kind::STRING && (write.found.is_some() || !self.is_arena_full());
        let hole = if may_be_old { self.log.fill_hole(queue, group, bytes, write.expiry, version) } else { None };
        hole.unwrap_or_else(|| self.log.append(queue, group, bytes, write.expiry, version))
    }

    /// Chooses where the value of a write goes. If that is outside the record, changes `shape` to hold the reference instead.
    fn form_of(&mut self, write: &Write<'_>, shape: &mut Shape, now: Timestamp) -> Result<Form, Refusal> {
        if let Source::Large(bytes) = write.source {
            shape.extended = true;
            return Ok(Form::Large(bytes));
        }
        if let Source::New(Value::Body(body)) = write.source
            && write.typing.kind == Kind::STRING
            && is_worth_keeping(body)
        {
            (shape.value_bytes, shape.extended) = (EXTENT_ID_BYTES, true);
            return Ok(Form::Body(body.clone()));
        }
        // A long key alone is no reason for an extent, which would have no pages.
        if shape.record_bytes() <= self.log.record_bytes_max() || shape.value_bytes < PAGE_BYTES {
            return Ok(Form::Record);
        }
        let value_bytes = std::mem::replace(&mut shape.value_bytes, EXTENT_ID_BYTES);
        shape.extended = true;
        if value_bytes <= limits::COPIED_VALUE_BYTES_MAX {
            let pages = value_bytes / PAGE_BYTES;
            shape.value_bytes += pages_bytes(value_bytes);
            return Ok(Form::Pages(pages));
        }
        Ok(Form::Body(self.body_of(write, value_bytes, now)?))
    }

    /// Joins the old and the new bytes of an append or prepend, if the old value is outside its record or the result would not
    /// fit into one. This is rare enough to allocate.
    fn joined(&self, write: &Write<'_>, shape: &Shape) -> Option<Vec<u8>> {
        let found = write.found.filter(|_| !matches!(write.source, Source::New(_) | Source::Large(_)))?;
        let record = self.log.record(found.location);
        if !record.is_extended() && shape.record_bytes() <= self.log.record_bytes_max() {
            return None;
        }
        let mut joined = Vec::with_capacity(shape.value_bytes);
        for piece in self.pieces(write).into_iter().flatten() {
            piece.each_slice(|slice| joined.extend_from_slice(slice));
        }
        Some(joined)
    }

    /// The pieces of the value after a write, in order.
    fn pieces<'a>(&'a self, write: &Write<'a>) -> [Option<Value<'a>>; 2] {
        let old = write.found.map(|found| self.value(self.log.record(found.location)));
        match write.source {
            Source::New(value) => [Some(value), None],
            Source::Large(_) => [None, None],
            Source::Append(value) => [old, Some(value)],
            Source::Prepend(value) => [Some(value), old],
        }
    }

    /// Writes the value of a record just appended.
    fn write_value(&mut self, write: &Write<'_>, form: Form, shape: &Shape, (target, queue): (Location, Queue)) {
        match (form, write.source) {
            (Form::Record, _) => self.fill(write, shape, target),
            (Form::Pages(count), Source::New(value)) => {
                let id = self.log.add_pages(count as u32, queue, target);
                self.log.write_pages(value, id, target, shape.value_offset());
            }
            (Form::Pages(_), _) => unreachable!("joined before"),
            (Form::Large(bytes), _) => {
                let Some(large) = self.given.take() else { unreachable!("a structure is given before it is written") };
                let id = self.log.add_large(large, bytes, queue, target);
                let record = self.log.room_mut(target, shape.record_bytes());
                record[shape.value_offset()..][..EXTENT_ID_BYTES].copy_from_slice(&id.to_le_bytes());
            }
            (Form::Body(body), _) => {
                let id = self.log.add_body(body, queue, target);
                let record = self.log.room_mut(target, shape.record_bytes());
                record[shape.value_offset()..][..EXTENT_ID_BYTES].copy_from_slice(&id.to_le_bytes());
            }
        }
    }

    fn count_if_tombstone(&mut self, write: &Write<'_>, shape: &Shape) {
        if write.tombstone {
            self.count_tombstone(write.key, shape.record_bytes());
        }
    }

    pub(in crate::engine) fn version_of(&mut self, write: &Write<'_>, now: Timestamp) -> Version {
        match write.version {
            Some(version) => {
                // Later local writes must get a newer version.
                self.last_version = self.last_version.max(version);
                version
            }
            None => self.next_version(now),
        }
    }

    /// Points the index at a record just written, and counts the old record as dead.
    pub(in crate::engine) fn link(&mut self, write: &Write<'_>, target: Location) {
        self.statistics.items_total += 1;
        self.note_record(target, write.hash);
        write.found.into_iter().for_each(|found| self.unschedule_fields(found.location));
        if write.typing.kind == Kind::EXPIRING_HASH {
            self.schedule_fields(target, write.hash);
        }
        if let Some(found) = write.found {
            self.end_backing(found.location);
            let record = self.log.record(found.location);
            self.counts.replace(record, write);
            if record.is_extended() {
                self.release_value(found.location);
            }
            self.log.kill(found.location);
            let frequency = (self.index.slot(found.place).frequency() + 1).min(3);
            self.index.update(found.place, Slot::live(target, frequency, write.fetched));
            return;
        }
        self.returning = None;
        self.counts.add(write);
        self.note_creation(write);
        if self.listeners.wants_arrivals() {
            self.note_arrival(write.key);
        }
        let slot = Slot::live(target, 0, write.fetched);
        while self.index.insert(write.hash, slot).is_err() {
            // The chain is full and cannot grow: evict its least used item. `put` has checked that one may be evicted.
            let may_go = |location| self.may_evict(location);
            let Some(place) = self.index.weakest(write.hash, may_go) else { break };
            // The victim shares the new key's line but not its hash. That suffices, because no ghost is left.
            self.evict(place, write.hash, false);
        }
        self.grow_index();
    }

    /// Whether a record of this shape may be written over the old one.
    fn fits_over(&self, write: &Write<'_>, shape: &Shape, group: u8) -> bool {
        let Some(found) = write.found else { return false };
        let record = self.log.record(found.location);
        if record.is_extended() || record.record_bytes() != shape.record_bytes() || (write.tombstone && self.keeps) {
            return false;
        }
        let stays = match write.source {
            Source::New(_) => true,
            Source::Append(_) => record.value_offset() == shape.value_offset(),
            Source::Prepend(_) | Source::Large(_) => false,
        };
        let extent = self.log.extent(self.log.extent_of(found.location));
        stays && (group == extent.group || segment::expiry_max_of(write.expiry) <= extent.expiry_max_s)
    }

    /// Writes over the old record.
    fn put_over(&mut self, write: &Write<'_>, shape: &Shape, now: Timestamp) -> Version {
        let Some(found) = write.found else { unreachable!("written over nothing") };
        let version = self.version_of(write, now);
        let stamp = write.stamp(version);
        self.count_if_tombstone(write, shape);
        self.unschedule_fields(found.location);
        let at = shape.value_offset();
        let old = self.log.record(found.location);
        let old_bytes = old.value().len();
        self.counts.replace(old, write);
        let record = self.log.record_mut(found.location);
        shape.write(record, write.key, stamp);
        match write.source {
            Source::New(value) => copy_value(value, &mut record[at..]),
            Source::Append(value) => copy_value(value, &mut record[at + old_bytes..]),
            Source::Prepend(_) | Source::Large(_) => unreachable!("never written over: see fits_over"),
        }
        let extent = self.log.extent_mut(self.log.extent_of(found.location));
        extent.note_expiry(segment::expiry_max_of(write.expiry));
        extent.version_max = extent.version_max.max(version);
        let frequency = (self.index.slot(found.place).frequency() + 1).min(3);
        self.index.update(found.place, Slot::live(found.location, frequency, write.fetched));
        self.statistics.items_total += 1;
        self.note_record(found.location, write.hash);
        self.end_backing(found.location);
        if write.typing.kind == Kind::EXPIRING_HASH {
            self.schedule_fields(found.location, write.hash);
        }
        version
    }

    /// Writes the value of a record in the log.
    fn fill(&mut self, write: &Write<'_>, shape: &Shape, target: Location) {
        let at = shape.value_offset();
        let (value, old_at, value_at) = match (write.source, write.found) {
            (Source::New(value), _) | (Source::Append(value) | Source::Prepend(value), None) => (value, None, at),
            (Source::Append(value), Some(found)) => (value, Some((found, at)), at + shape.value_bytes - value.len()),
            (Source::Prepend(value), Some(found)) => (value, Some((found, at + value.len())), at),
            (Source::Large(_), _) => unreachable!("a structure lies in no record"),
        };
        if let Some((found, old_at)) = old_at {
            let record = self.log.record(found.location);
            debug_assert!(!record.is_extended(), "joined before");
            let (offset, bytes) = (record.value_offset(), record.value().len());
            self.log.copy(found.location, offset, target, old_at, bytes);
        }
        copy_value(value, &mut self.log.room_mut(target, shape.record_bytes())[value_at..]);
    }

    /// The body for the large value of a write: the one that was received, or a new one with the pieces joined.
    fn body_of(&mut self, write: &Write<'_>, value_bytes: usize, now: Timestamp) -> Result<Arc<Body>, Refusal> {
        if let Source::New(Value::Body(body)) = write.source {
            return Ok(body.clone());
        }
        // Nothing is added, so the old body is reused.
        if let [Some(Value::Body(body)), Some(more)] = self.pieces(write)
            && more.is_empty()
        {
            return Ok(body.clone());
        }
        let Some(mut body) = Body::lease(&self.arena, value_bytes) else {
            return Err(self.make_arena_room(value_bytes, now).err().unwrap_or(Refusal::Again));
        };
        let mut at = 0;
        for piece in self.pieces(write).into_iter().flatten() {
            piece.each_slice(|slice| {
                body.write(at, slice);
                at += slice.len();
            });
        }
        Ok(Arc::new(body))
    }

    /// Chooses the queue of a write: that of the old record, main if the key has a ghost, and otherwise small.
    pub(super) fn queue_for(&mut self, write: &Write<'_>) -> Queue {
        // A tombstone is never a kept item.
        if self.is_kept(write.key) && !write.tombstone {
            return Queue::Kept;
        }
        match write.found.filter(|_| !write.tombstone || !self.keeps) {
            Some(found) => match self.log.extent(self.log.extent_of(found.location)).queue {
                Queue::Cold | Queue::Resident => Queue::Small,
                queue => queue,
            },
            None => {
                if self.returning == Some(write.hash) {
                    return Queue::Main;
                }
                let Some((ghost, age)) = self.index.take_ghost(write.hash, self.index.live) else { return Queue::Small };
                if let Ghost::Evicted(queue) = ghost {
                    self.queue_size.returned(queue, age, self.index.live);
                }
                // The ghost is consumed, so remember the key in case the write is retried.
                self.returning = Some(write.hash);
                Queue::Main
            }
        }
    }
}

/// Whether a value that could be copied stays in the body that it came in. That saves a copy in the store and in each get, and costs the
/// rest of the last page.
fn is_worth_keeping(body: &Body) -> bool {
    body.len() >= KEPT_BODY_BYTES_MIN && body.footprint_bytes() <= body.len() + body.len() / KEPT_BODY_WASTE_PART
}

/// Copies a value to the front of `room`.
#[inline]
fn copy_value(value: Value<'_>, room: &mut [u8]) {
    match value {
        Value::Bytes(bytes) => room[..bytes.len()].copy_from_slice(bytes),
        value => {
            let mut at = 0;
            value.each_slice(|slice| {
                room[at..at + slice.len()].copy_from_slice(slice);
                at += slice.len();
            });
        }
    }
}
