//! The memory that commands will need, and the bounds that copies of keys keep to.
//!
//! A write that an engine would refuse must fail on the copy, inside its command. When the keys go back it is too late: another core may have
//! removed the source already.
//!
//! Lives here: the estimate and the checks. Not here: whether there is room (`engine`).

use arrayvec::ArrayVec;

use super::{Form, Value};
use crate::call::{Fault, Kind, Registry, Spec, batch, flag};
use crate::command::Call;
use crate::key::{Key, KeyScratch};
use crate::limits;

/// The memory that commands may add, as far as their words tell.
#[derive(Default)]
pub(crate) struct Growth {
    /// Places of the databases that may grow, each once.
    pub databases: ArrayVec<u8, 256>,
    /// Bytes for all of them together.
    pub bytes: usize,
}

impl Growth {
    /// The growth by the commands in the bytes of a batch.
    pub fn of(registry: &Registry, batch: &[u8]) -> Self {
        Self::of_calls(registry, batch::calls(batch))
    }

    pub fn of_calls<'a>(registry: &Registry, calls: impl Iterator<Item = (Call, &'a [u8])>) -> Self {
        let mut growth = Self::default();
        for (call, words) in calls.filter(|(call, _)| Self::is_possible(registry, *call)) {
            growth.add(call.database, words.len());
        }
        growth
    }

    /// Whether a command may add to a key. Redis does not flag the three that only move; here their target needs memory of its own.
    pub fn is_possible(registry: &Registry, call: Call) -> bool {
        let adds = |spec: &Spec| spec.flags & flag::DENYOOM != 0 || matches!(spec.name, "rename" | "renamenx" | "smove");
        call.writes && registry.spec(call.number).is_some_and(adds)
    }

    /// Adds a write of so many bytes of key and value.
    pub fn add(&mut self, database: u8, bytes: usize) {
        self.bytes += limits::item_total_bytes(0, bytes);
        if !self.databases.contains(&database) {
            self.databases.push(database);
        }
    }
}

/// The bounds of an engine for one database.
#[derive(Clone, Copy)]
pub(crate) struct Bounds {
    /// `--databases`.
    pub databases_count: u8,
    /// Place of the database.
    pub database: u8,
    /// `--max_item_size`.
    pub item_bytes_max: usize,
    /// Most memory of a new structure, in bytes.
    pub collection_bytes_max: usize,
    /// Bytes by which the values may still grow together.
    pub spare_bytes: usize,
    /// Memory is nearly full, so a write that was not admitted beforehand must ask its core.
    pub is_tight: bool,
}

impl Bounds {
    /// Counts a write, or refuses it as the engine would.
    pub(super) fn charge(&mut self, key: &[u8], before: Option<&Value>, after: &Form) -> Result<(), Fault> {
        let before_bytes = before.map_or(0, |value| bytes_of(&value.form));
        let was_taken = before_bytes == 0 && before.is_some_and(|value| value.kind != Kind::STRING);
        match after {
            // See `Keys::put`: a structure that was taken from its key is always kept.
            Form::Large(_) if was_taken => return Ok(()),
            Form::Large(large) if large.footprint_bytes() > self.collection_bytes_max => {
                return Err(Fault::Line(crate::resp::errors::COLLECTION_TOO_LARGE));
            }
            Form::Large(_) => {}
            Form::Packed(bytes) => return self.charge_packed(key, before_bytes, bytes.len()),
        }
        self.exchange(before_bytes, bytes_of(after))
    }

    /// Counts the write of a packed value of `after_bytes`, or refuses it.
    pub(super) fn charge_packed(&mut self, key: &[u8], before_bytes: usize, after_bytes: usize) -> Result<(), Fault> {
        self.check_item(key, after_bytes)?;
        self.exchange(before_bytes, after_bytes)
    }

    fn exchange(&mut self, before_bytes: usize, after_bytes: usize) -> Result<(), Fault> {
        self.spare_bytes = (self.spare_bytes + before_bytes).checked_sub(after_bytes).ok_or(Fault::Full)?;
        Ok(())
    }

    /// Refuses a value that is too long for an item with this name.
    pub(super) fn check_item(&self, name: &[u8], value_bytes: usize) -> Result<(), Fault> {
        let key_bytes = Key::stored_name(name, self.database, &mut KeyScratch::new()).map_or(0, |key| key.bytes.len());
        if limits::item_total_bytes(key_bytes, value_bytes) > self.item_bytes_max { Err(Fault::TooLarge) } else { Ok(()) }
    }
}

fn bytes_of(form: &Form) -> usize {
    match form {
        Form::Packed(bytes) => bytes.len(),
        Form::Large(large) => large.footprint_bytes(),
    }
}
