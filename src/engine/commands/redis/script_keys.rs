//! Records the keys that a script accesses on this engine. A script need not declare them, so the engine notes them command by
//! command.
//!
//! ```text
//!   begin_touches --> script: GET a, LPUSH b x --> take_touches: | a: version 7, 3 bytes | b: nothing |     as they were before
//! ```
//!
//! Lives here: this list, and reporting such keys to the disk log. Not here: replicating the written keys
//! (`cluster::txn::same_tag`).

use std::collections::BTreeMap;

use crate::call::Fault;
use crate::call::scripts::Step;
use crate::engine::Engine;
use crate::key::{Key, KeyName, KeyScratch};
use crate::time::Timestamp;
use crate::version::Version;

/// The state of each accessed key before the script's first command on it.
pub(crate) type Touches = BTreeMap<KeyName, Touch>;

/// The state of one key.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Touch {
    /// Version of the key's item or tombstone.
    pub version: Option<Version>,
    pub value_bytes: usize,
}

impl Engine {
    /// Starts recording the keys that scripts access.
    pub(crate) fn begin_touches(&mut self) {
        self.deltas.touches = Some(Touches::new());
    }

    /// Stops recording, and returns the list.
    pub(crate) fn take_touches(&mut self) -> Touches {
        self.deltas.touches.take().unwrap_or_default()
    }

    /// The state of a key now.
    pub(crate) fn touch_of(&mut self, name: &KeyName, now: Timestamp) -> Touch {
        let mut buffer = KeyScratch::new();
        let copy = Key::stored_name(&name.name, name.database, &mut buffer).and_then(|key| self.header_of(&key, now));
        copy.map_or_else(Touch::default, |copy| Touch { version: Some(copy.version), value_bytes: copy.value.len() })
    }

    /// Whether an item of the database with this id may have been evicted.
    pub(crate) fn may_have_evicted(&self, database: u8) -> bool {
        self.evicted_count() > 0 && !self.numbers.is_kept(database)
    }

    /// Notes the keys of a command that a script is about to run.
    ///
    /// # Errors
    /// The list is full.
    #[inline]
    pub(super) fn note_step(&mut self, step: &Step<'_>, database: u8, now: Timestamp) -> Result<(), Fault> {
        if self.deltas.touches.is_some() || self.may_show_unsynced() { self.note_keys(step, database, now) } else { Ok(()) }
    }

    #[inline(never)]
    fn note_keys(&mut self, step: &Step<'_>, database: u8, now: Timestamp) -> Result<(), Fault> {
        if step.reads_patterns() {
            self.show_all();
        }
        let mut touches = self.deltas.touches.take();
        step.each_key(|name| {
            Key::stored_name(name, database, &mut KeyScratch::new()).iter().for_each(|key| self.show_key(key.bytes));
            if let Some(touches) = touches.as_mut().filter(|touches| touches.len() < TOUCHES_MAX) {
                touches.entry(KeyName { database, name: name.into() }).or_insert_with_key(|name| self.touch_of(name, now));
            }
        });
        self.deltas.touches = touches;
        if self.deltas.touches.as_ref().is_some_and(|touches| touches.len() == TOUCHES_MAX) { Err(TOO_MANY) } else { Ok(()) }
    }
}

/// Bound of the list: each written key occupies a request of the cluster until it is replicated.
const TOUCHES_MAX: usize = 1 << 16;
const TOO_MANY: Fault = Fault::Line("ERR a script in a ring may reach 65,535 keys; divide the work among several calls");
