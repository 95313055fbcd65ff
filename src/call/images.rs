//! Keys apart from any engine: the copies that a transaction over several cores works on, and what tests of types work on.
//!
//! ```text
//!   cores --copies of the named keys--> Images --commands run--> what has changed --> back to the cores
//! ```
//!
//! Lives here: keys in a plain map, and which of them have changed. Not here: how copies come and go (`runtime`).

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use super::jobs::Jobs;
use super::lookups::Lookups;
use super::pubsub::Subscribers;
use super::{Content, Deadline, Fault, Keys, Kind, Large, New, Put, Splice, Stored};
use crate::limits;
use crate::upstream::Accepts;

mod bounds;

pub(crate) use bounds::{Bounds, Growth};

/// Keys in a map. Those that were not brought are not there.
#[derive(Default)]
pub struct Images {
    images: HashMap<Box<[u8]>, Image, ahash::RandomState>,
    /// The moment, in milliseconds since 1970: what ended before is not seen.
    pub now_ms: u64,
    /// The number of the database that they are of.
    pub database: u8,
    version: u64,
    /// The bounds of the engine that the keys go back to, if they are known.
    pub(crate) bounds: Option<Bounds>,
    /// Commands tell their changes in structures: see `take_changes`.
    pub tells_changes: bool,
    /// All changes of a key since it was brought, where they are known.
    changes: HashMap<Box<[u8]>, Vec<u8>, ahash::RandomState>,
    /// The keys that were brought without their values, and have got no other value since.
    valueless: HashSet<Box<[u8]>, ahash::RandomState>,
    /// The jobs that may run on these keys.
    pub(crate) jobs: Option<Arc<Jobs>>,
    pub(crate) subscribers: Option<Arc<Subscribers>>,
    pub(crate) lookups: Option<Arc<Lookups>>,
    /// The keys whose writes an upstream takes.
    pub(crate) saved: HashMap<Box<[u8]>, Saved, ahash::RandomState>,
    /// The keys go back to a ring whose upstreams take deletes: that of an absent key is a change, and an expiry is none.
    pub(crate) saves_deletes: bool,
    /// The longest answer of the node that runs commands on these keys.
    pub(crate) answer_bytes_max: Option<usize>,
    /// Keyspace events are off.
    pub(crate) skips_events: bool,
    /// See [`Keys::tells_new_keys`].
    pub(crate) tells_new_keys: bool,
    /// See [`Keys::refuses_field_expiry`].
    pub(crate) refuses_field_expiry: bool,
    /// See [`Keys::may_conflict`].
    pub(crate) may_conflict: bool,
}

/// A key whose writes an upstream takes.
#[derive(Clone, Copy, Default)]
pub(crate) struct Saved {
    /// Why it may not be written now.
    pub refusal: Option<&'static str>,
    /// A command has given it a value or has deleted it, even if it was absent.
    pub is_written: bool,
    /// It was brought as absent, and its upstream may have it.
    pub is_unknown: bool,
    /// The parts of a write that its upstream can keep.
    pub accepts: Accepts,
}

/// A write as an upstream is asked about it, before it is executed. The default is a plain string, or a delete.
#[derive(Clone, Copy)]
pub(crate) struct Outline {
    pub kind: Kind,
    pub client_flags: u32,
    pub has_expiry: bool,
}

impl Default for Outline {
    fn default() -> Self {
        Self { kind: Kind::STRING, client_flags: 0, has_expiry: false }
    }
}

impl Outline {
    pub fn of(put: &Put<'_>) -> Self {
        Self { kind: put.kind, client_flags: put.client_flags, has_expiry: put.deadline.is_some() }
    }

    /// The answer to the client if the upstream cannot keep this write.
    pub fn refusal(self, accepts: Accepts) -> Option<&'static str> {
        match () {
            () if self.kind != Kind::STRING => Some(ONLY_STRINGS),
            () if !accepts.key => Some("UPSTREAM cannot keep a key with this name; use another name"),
            () if self.client_flags != 0 && !accepts.client_flags => {
                Some("UPSTREAM cannot keep client flags; store the value with flags 0")
            }
            () if self.has_expiry && !accepts.expiry => Some("UPSTREAM cannot keep an expiry; store the value without one"),
            () => None,
        }
    }
}

/// The answer to a write that no upstream could take.
pub(crate) const ONLY_STRINGS: &str = "UPSTREAM takes the writes of this key, and only strings and deletes; use another prefix";

/// One key.
#[derive(Default)]
pub struct Image {
    /// The key's value; `None` if the key does not exist.
    pub value: Option<Value>,
    /// A command has changed it.
    pub is_changed: bool,
}

impl Image {
    /// Bytes of its value, unless that is a structure, which is lent and not copied.
    pub(crate) fn copied_bytes(&self) -> usize {
        match &self.value {
            Some(Value { form: Form::Packed(bytes), .. }) => bytes.len(),
            _ => 0,
        }
    }
}

/// The value and the metadata of a key.
pub struct Value {
    /// Its type.
    pub kind: Kind,
    /// Its value.
    pub form: Form,
    /// When it ends.
    pub deadline: Deadline,
    /// memcached's client flags.
    pub client_flags: u32,
    /// Rises with every change.
    pub version: u64,
}

/// A value that is owned.
pub enum Form {
    /// A string, or a packed form.
    Packed(Vec<u8>),
    /// A structure.
    Large(Box<dyn Large>),
}

impl Form {
    /// As a command sees it.
    pub fn content(&self) -> Content<'_> {
        match self {
            Form::Packed(bytes) => Content::Packed(bytes),
            Form::Large(large) => Content::Large(&**large),
        }
    }
}

impl Images {
    /// Brings what a key has.
    pub fn bring(&mut self, key: &[u8], value: Option<Value>) {
        self.note_changes(key, None);
        self.replace(key, Image { value, is_changed: false });
    }

    /// Notes that a key was brought without its value. Commands may replace or delete it, or change its expiry.
    pub(crate) fn note_valueless(&mut self, key: &[u8]) {
        self.valueless.insert(key.into());
    }

    /// Whether a key still stands for a value that was not brought.
    pub(crate) fn is_valueless(&self, key: &[u8]) -> bool {
        self.valueless.contains(key)
    }

    fn replace(&mut self, key: &[u8], image: Image) -> Option<Image> {
        if !self.valueless.is_empty() {
            self.valueless.remove(key);
        }
        self.images.insert(key.into(), image)
    }

    /// All keys that were brought or written.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &Image)> {
        self.images.iter().map(|(key, image)| (&**key, image))
    }

    /// Whether a key was brought or written, be it absent.
    pub(crate) fn has(&self, key: &[u8]) -> bool {
        self.images.contains_key(key)
    }

    pub(crate) fn is_changed(&self, key: &[u8]) -> bool {
        self.images.get(key).is_some_and(|image| image.is_changed)
    }

    /// Takes a key out, with what has become of it.
    pub fn take_out(&mut self, key: &[u8]) -> Option<Image> {
        self.images.remove(key)
    }

    /// All that has changed in the structure of a key since it was brought; `None` where that is not known.
    pub fn take_changes(&mut self, key: &[u8]) -> Option<Vec<u8>> {
        self.changes.remove(key)
    }

    /// A key is about to change: by these changes, or in another way.
    fn note_changes(&mut self, key: &[u8], changes: Option<&[u8]>) {
        if !self.tells_changes {
            return;
        }
        match (changes, self.changes.get_mut(key)) {
            (Some(changes), Some(earlier)) => earlier.extend_from_slice(changes),
            (Some(changes), None) if self.images.get(key).is_some_and(|image| !image.is_changed) => {
                self.changes.insert(key.into(), changes.to_vec());
            }
            _ => _ = self.changes.remove(key),
        }
    }

    /// The version that a key was brought with or written since; 0 where there is none.
    pub fn version_of(&self, key: &[u8]) -> u64 {
        self.images.get(key).and_then(|image| image.value.as_ref()).map_or(0, |value| value.version)
    }

    /// Removes a key, and hands its value over without a copy.
    pub(crate) fn hand_over(&mut self, key: &[u8]) -> Option<Value> {
        self.note_written(key);
        self.replace(key, Image { value: None, is_changed: true })?.value
    }

    /// Whether a key may get a value of this kind.
    pub(crate) fn admit(&mut self, key: &[u8], kind: Kind) -> Result<(), Fault> {
        self.admit_outline(key, Outline { kind, ..Outline::default() })
    }

    /// Whether a key may get such a write. A structure that is refused may have been taken: it is only a loaded one, and goes.
    pub(crate) fn admit_outline(&mut self, key: &[u8], outline: Outline) -> Result<(), Fault> {
        let Some(saved) = self.saved.get(key) else { return Ok(()) };
        let Some(line) = saved.refusal.or(outline.refusal(saved.accepts)) else { return Ok(()) };
        if self.there(key).is_some_and(|value| value.kind != Kind::STRING) {
            // A ring has lent only a copy, and would send its removal to the upstream.
            self.replace(key, Image { value: None, is_changed: !self.saves_deletes });
        }
        Err(Fault::Line(line))
    }

    fn note_written(&mut self, key: &[u8]) {
        self.saved.get_mut(key).into_iter().for_each(|saved| saved.is_written = true);
    }

    /// Notes that a string was changed in place.
    fn note_edited(&mut self, key: &[u8]) {
        self.note_written(key);
        self.images.get_mut(key).into_iter().for_each(|image| image.is_changed = true);
    }

    /// Gives a key the value that another database has handed over.
    pub(crate) fn take_over(&mut self, key: &[u8], value: Option<Value>) {
        self.note_changes(key, None);
        self.replace(key, Image { value, is_changed: true });
    }

    /// Forgets everything.
    pub fn clear(&mut self) {
        self.images.clear();
        self.changes.clear();
        self.valueless.clear();
    }

    fn there(&mut self, key: &[u8]) -> Option<&mut Value> {
        let now_ms = self.now_ms;
        let image = self.images.get_mut(key)?;
        if image.value.as_ref().is_some_and(|value| value.deadline.is_some_and(|deadline| deadline <= now_ms)) {
            (image.value, image.is_changed) = (None, image.is_changed || !self.saves_deletes);
        }
        image.value.as_mut()
    }

    fn next_version(&mut self) -> u64 {
        self.version += 1;
        self.version
    }
}

impl Keys for Images {
    fn jobs(&self) -> Option<&Arc<Jobs>> {
        self.jobs.as_ref()
    }

    fn subscribers(&self) -> Option<&Subscribers> {
        self.subscribers.as_deref()
    }

    fn count_read(&mut self, key: &[u8]) {
        let is_hit = self.there(key).is_some();
        self.lookups.iter().for_each(|lookups| lookups.count(is_hit));
    }

    fn is_unknown(&self, key: &[u8]) -> bool {
        self.saved.get(key).is_some_and(|saved| saved.is_unknown && !saved.is_written)
    }

    fn refuses_field_expiry(&self) -> bool {
        self.refuses_field_expiry
    }

    fn may_conflict(&self, _: &[u8]) -> bool {
        self.may_conflict
    }

    fn answer_bytes_max(&self) -> usize {
        self.answer_bytes_max.unwrap_or(usize::MAX)
    }

    fn databases_count(&self) -> u8 {
        self.bounds.map_or(super::DATABASES_USUAL, |bounds| bounds.databases_count)
    }

    fn database(&self) -> u8 {
        self.database
    }

    fn tells_changes(&self) -> bool {
        self.tells_changes
    }

    fn tells_events(&self) -> bool {
        !self.skips_events
    }

    fn tells_new_keys(&self) -> bool {
        self.tells_new_keys
    }

    fn value_bytes_max(&self) -> usize {
        let around = limits::item_total_bytes(limits::KEY_BYTES_MAX, 0);
        self.bounds.map_or(limits::COPIED_ITEM_BYTES_MAX, |bounds| bounds.item_bytes_max.saturating_sub(around))
    }

    fn collection_bytes_max(&self, _: Kind) -> usize {
        self.bounds.map_or(limits::COPIED_ITEM_BYTES_MAX, |bounds| bounds.collection_bytes_max)
    }

    fn prepare(&mut self, bytes: usize) -> Result<(), Fault> {
        if self.bounds.is_some_and(|bounds| bytes > bounds.spare_bytes) { Err(Fault::Full) } else { Ok(()) }
    }

    fn check_string(&mut self, key: &[u8], value: &[u8], deadline: Deadline) -> Result<(), Fault> {
        self.admit_outline(key, Outline { has_expiry: deadline.is_some(), ..Outline::default() })?;
        self.bounds.map_or(Ok(()), |bounds| bounds.check_item(key, value.len()))
    }

    fn get(&mut self, key: &[u8]) -> Option<Stored<'_>> {
        self.peek(key)
    }

    fn peek(&mut self, key: &[u8]) -> Option<Stored<'_>> {
        let value = self.there(key)?;
        let (kind, deadline, client_flags, version) = (value.kind, value.deadline, value.client_flags, value.version);
        Some(Stored { kind, value: value.form.content(), deadline, client_flags, version })
    }

    fn put(&mut self, key: &[u8], put: Put<'_>) -> Result<(), Fault> {
        self.admit_outline(key, Outline::of(&put))?;
        let (form, changes) = match put.value {
            New::Packed(bytes) => (Form::Packed(bytes.to_vec()), None),
            New::Large(large) => (Form::Large(large), None),
            New::Changed(large, changes) => (Form::Large(large), Some(changes)),
        };
        if let Some(bounds) = &mut self.bounds {
            bounds.charge(key, self.images.get(key).and_then(|image| image.value.as_ref()), &form)?;
        }
        self.note_changes(key, changes);
        self.note_written(key);
        let Put { kind, deadline, client_flags, .. } = put;
        let version = self.next_version();
        let value = Some(Value { kind, form, deadline, client_flags, version });
        self.replace(key, Image { value, is_changed: true });
        Ok(())
    }

    fn take(&mut self, key: &[u8]) -> Option<Box<dyn Large>> {
        let value = self.there(key)?;
        match std::mem::replace(&mut value.form, Form::Packed(Vec::new())) {
            Form::Large(large) => Some(large),
            packed => {
                value.form = packed;
                None
            }
        }
    }

    fn reform(&mut self, key: &[u8], large: Box<dyn Large>) {
        if let Some(value) = self.there(key) {
            value.form = Form::Large(large);
        }
    }

    fn remove(&mut self, key: &[u8]) -> bool {
        let was_there = self.there(key).is_some();
        self.note_written(key);
        if was_there || self.saves_deletes {
            self.replace(key, Image { value: None, is_changed: true });
        }
        was_there
    }

    fn expire(&mut self, key: &[u8], deadline: Deadline) -> Result<bool, Fault> {
        let version = self.next_version();
        if let Some(kind) = self.there(key).map(|value| value.kind) {
            self.admit_outline(key, Outline { kind, client_flags: 0, has_expiry: deadline.is_some() })?;
            self.note_written(key);
        }
        let Some(value) = self.there(key) else { return Ok(false) };
        (value.deadline, value.version) = (deadline, version);
        self.note_changes(key, Some(&[]));
        if let Some(image) = self.images.get_mut(key) {
            image.is_changed = true;
        }
        Ok(true)
    }

    fn rename(&mut self, key: &[u8], target: &[u8]) -> Result<bool, Fault> {
        let (version, bounds) = (self.next_version(), self.bounds);
        if let Some(&mut Value { kind, client_flags, deadline, .. }) = self.there(key) {
            self.admit_outline(target, Outline { kind, client_flags, has_expiry: deadline.is_some() })?;
        }
        let Some(value) = self.there(key) else { return Ok(false) };
        if let (Some(bounds), Form::Packed(bytes)) = (bounds, &value.form) {
            bounds.check_item(target, bytes.len())?;
        }
        value.version = version;
        self.note_changes(target, None);
        [key, target].into_iter().for_each(|key| self.note_written(key));
        let gone = self.replace(key, Image { value: None, is_changed: true });
        self.replace(target, Image { is_changed: true, ..gone.unwrap_or_default() });
        Ok(true)
    }

    fn overwrite(&mut self, key: &[u8], at: usize, bytes: &[u8]) -> Result<bool, Fault> {
        self.admit(key, Kind::STRING)?;
        let version = self.next_version();
        let Some(Value { kind: Kind::STRING, form: Form::Packed(text), version: stored, .. }) = self.there(key) else {
            return Ok(false);
        };
        let Some(place) = text.get_mut(at..at + bytes.len()) else { return Ok(false) };
        place.copy_from_slice(bytes);
        *stored = version;
        self.note_edited(key);
        Ok(true)
    }

    fn overwrite_all(&mut self, key: &[u8], offsets: &[usize], pieces: &[&[u8]]) -> Result<bool, Fault> {
        offsets.iter().zip(pieces).try_fold(true, |are_done, (at, piece)| Ok(are_done && self.overwrite(key, *at, piece)?))
    }

    /// Appends to a string in place. A packed collection is short, and is `put` whole.
    fn splice(&mut self, key: &[u8], splice: &Splice<'_>) -> Result<bool, Fault> {
        let Some(Value { kind: Kind::STRING, form: Form::Packed(text), client_flags, deadline, .. }) = self.there(key) else {
            return Ok(false);
        };
        if (splice.at, splice.removed, splice.front_bytes, splice.front.len()) != (text.len(), 0, 0, 0) {
            return Ok(false);
        }
        let outline = Outline { kind: Kind::STRING, client_flags: *client_flags, has_expiry: deadline.is_some() };
        self.admit_outline(key, outline)?;
        if let Some(bounds) = &mut self.bounds {
            bounds.charge_packed(key, splice.at, splice.at + splice.added())?;
        }
        let version = self.next_version();
        if let Some(Value { form: Form::Packed(text), version: stored, .. }) = self.there(key) {
            splice.pieces.iter().for_each(|piece| text.extend_from_slice(piece));
            *stored = version;
        }
        self.note_edited(key);
        Ok(true)
    }
}
