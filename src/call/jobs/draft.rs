//! The keys as a job sees them: its own writes over what is stored.
//!
//! ```text
//!   read   --> written? the copy : the stored value, where it lies
//!   write  --> a copy --commit, if the job succeeds--> the stored value
//! ```
//!
//! Structures change in place and cannot be changed back, so the first write to one copies it: O(its length).
//!
//! Lives here: these copies, and their commit. Not here: which keys a job may name (`job`).

use crate::call::images::{Form, Images, Value};
use crate::call::{Content, Deadline, Fault, Keys, Kind, Large, New, Put, Registry, Stored};
use crate::limits::KEY_BYTES_MAX;
use crate::resp::errors;

/// Stored keys, and copies of those that were written.
pub(super) struct Draft<'a> {
    stored: &'a mut dyn Keys,
    registry: &'a Registry,
    copies: Images,
}

impl<'a> Draft<'a> {
    pub fn new(stored: &'a mut dyn Keys, registry: &'a Registry, now_ms: u64) -> Self {
        let mut copies = Images::default();
        copies.now_ms = now_ms;
        Self { stored, registry, copies }
    }

    /// A command is about to write a key.
    pub fn open(&mut self, key: &[u8]) {
        if matches!(self.peek(key), Some(Stored { value: Content::Large(_), .. })) {
            self.copy(key);
        }
    }

    pub fn into_writes(self) -> Writes {
        Writes(self.copies)
    }

    fn copy(&mut self, key: &[u8]) {
        if !self.copies.has(key) {
            self.copies.bring(key, self.stored.peek(key).map(|stored| copy_of(&stored, self.registry)));
        }
    }

    fn side_of(&mut self, key: &[u8]) -> &mut dyn Keys {
        if self.copies.has(key) { &mut self.copies } else { &mut *self.stored }
    }
}

impl Keys for Draft<'_> {
    fn get(&mut self, key: &[u8]) -> Option<Stored<'_>> {
        self.side_of(key).get(key)
    }

    fn peek(&mut self, key: &[u8]) -> Option<Stored<'_>> {
        self.side_of(key).peek(key)
    }

    fn put(&mut self, key: &[u8], put: Put<'_>) -> Result<(), Fault> {
        self.copies.put(key, put)
    }

    fn take(&mut self, key: &[u8]) -> Option<Box<dyn Large>> {
        self.copies.take(key)
    }

    fn reform(&mut self, key: &[u8], large: Box<dyn Large>) {
        self.copies.reform(key, large);
    }

    fn remove(&mut self, key: &[u8]) -> bool {
        let was_there = self.peek(key).is_some();
        // An upstream may have a key that is absent here.
        self.copies.take_over(key, None);
        was_there
    }

    fn expire(&mut self, key: &[u8], deadline: Deadline) -> Result<bool, Fault> {
        self.copy(key);
        self.copies.expire(key, deadline)
    }

    fn tells_events(&self) -> bool {
        self.stored.tells_events()
    }

    fn value_bytes_max(&self) -> usize {
        self.stored.value_bytes_max()
    }

    fn collection_bytes_max(&self, kind: Kind) -> usize {
        self.stored.collection_bytes_max(kind)
    }

    fn database(&self) -> u8 {
        self.stored.database()
    }
}

/// The writes of a job.
pub(super) struct Writes(Images);

impl Writes {
    /// Stores them. `names` are the keys of the job.
    ///
    /// # Errors
    /// A value is too long, or there is no room; nothing was stored. Never [`Fault::Busy`], which would run the job again.
    pub fn commit(mut self, names: &[&[u8]], keys: &mut dyn Keys) -> Result<(), Fault> {
        let bytes = self.bytes(keys)?;
        make_room(keys, bytes)?;
        let mut has_written = false;
        for name in names {
            let Some(image) = self.0.take_out(name).filter(|image| image.is_changed) else { continue };
            match store(keys, name, image.value) {
                Ok(()) => has_written = true,
                Err(_) if has_written => return Err(IN_PART),
                Err(fault) => return Err(if fault == Fault::Busy { Fault::Full } else { fault }),
            }
        }
        Ok(())
    }

    /// The memory that they need.
    fn bytes(&self, keys: &dyn Keys) -> Result<usize, Fault> {
        let mut sum = 0;
        for (name, image) in self.0.iter().filter(|(_, image)| image.is_changed) {
            let (bytes, bytes_max) = match &image.value {
                Some(Value { form: Form::Large(large), kind, .. }) => {
                    (large.footprint_bytes(), keys.collection_bytes_max(*kind))
                }
                Some(Value { form: Form::Packed(packed), .. }) => {
                    (packed.len() + (name.len() + PREFIX_BYTES_MAX).saturating_sub(KEY_BYTES_MAX), keys.value_bytes_max())
                }
                None => continue,
            };
            if bytes > bytes_max {
                return Err(Fault::TooLarge);
            }
            sum += name.len() + bytes;
        }
        Ok(sum)
    }
}

fn store(keys: &mut dyn Keys, name: &[u8], value: Option<Value>) -> Result<(), Fault> {
    let Some(Value { kind, form, deadline, client_flags, .. }) = value else {
        keys.remove(name);
        return Ok(());
    };
    match form {
        Form::Packed(packed) => keys.put(name, Put { kind, value: New::Packed(&packed), deadline, client_flags }),
        Form::Large(large) => keys.put(name, Put { kind, value: New::Large(large), deadline, client_flags }),
    }
}

fn make_room(keys: &mut dyn Keys, bytes: usize) -> Result<(), Fault> {
    if bytes == 0 {
        return Ok(());
    }
    for _ in 0..ROOM_TRIES_MAX {
        match keys.prepare(bytes) {
            Err(Fault::Busy) if keys.relieve() => {}
            Err(Fault::Busy) => break,
            prepared => return prepared,
        }
    }
    Err(Fault::Full)
}

/// A value that shares nothing with the stored one.
fn copy_of(stored: &Stored<'_>, registry: &Registry) -> Value {
    let Stored { kind, deadline, client_flags, version, .. } = *stored;
    let packed = stored.value.packed();
    let form = match registry.value(kind, &packed) {
        New::Large(large) | New::Changed(large, _) => Form::Large(large),
        New::Packed(_) => Form::Packed(packed.to_vec()),
    };
    Value { kind, form, deadline, client_flags, version }
}

/// Longest prefix that a database puts in front of a name, in bytes.
const PREFIX_BYTES_MAX: usize = 8;
const ROOM_TRIES_MAX: usize = 64;
const IN_PART: Fault = Fault::Line(errors::JOB_IN_PART);
