//! Lists the items that eviction has spared for their uses, and those that it has taken though they may be in use elsewhere, so that a
//! ring can keep their replicas together.
//!
//! Lives here: the bounded list. Not here: the reports (`cluster::replication::uses`).

use crate::engine::Engine;
use crate::engine::store::segment::{Location, Queue};
use crate::version::Version;

/// The items examined since the list was last taken.
#[derive(Default)]
pub(crate) struct Examined {
    keys: Vec<u8>,
    entries: Vec<Entry>,
}

struct Entry {
    key_bytes: u32,
    version: Version,
    uses: u8,
}

pub(crate) struct ExaminedItem<'a> {
    pub key: &'a [u8],
    pub version: Version,
    /// 0 if the item was evicted.
    pub uses: u8,
}

impl Examined {
    pub fn iter(&self) -> impl Iterator<Item = ExaminedItem<'_>> {
        let mut keys = self.keys.as_slice();
        self.entries.iter().filter_map(move |&Entry { key_bytes, version, uses }| {
            Some(ExaminedItem { key: keys.split_off(..key_bytes as usize)?, version, uses })
        })
    }
}

impl Engine {
    /// Takes the list. The next one is kept only if it `is_wanted`.
    pub(crate) fn take_examined(&mut self, is_wanted: bool) -> Examined {
        std::mem::replace(&mut self.examined, is_wanted.then(Examined::default)).unwrap_or_default()
    }

    /// Whether unused victims are listed too. In a long small queue, another owner may reach the same item much later.
    #[inline]
    pub(super) fn lists_unused(&self) -> bool {
        self.examined.is_some() && self.log.queue_bytes(Queue::Small) > self.log.queue_bytes(Queue::Main)
    }

    /// Lists an item. One that may not be evicted needs no help.
    #[inline]
    pub(super) fn note_examined(&mut self, location: Location, uses: u32) {
        let precious = self.precious();
        let Some(Examined { keys, entries }) = &mut self.examined else { return };
        let record = self.log.record(location);
        let has_room = keys.len() + entries.len() * size_of::<Entry>() < BYTES_MAX;
        let is_evictable = || !precious.contains(record.key()) || precious.evicts_if_expiring(record.key());
        if has_room && !record.is_tombstone() && is_evictable() {
            keys.extend_from_slice(record.key());
            entries.push(Entry { key_bytes: record.key().len() as u32, version: record.version(), uses: uses as u8 });
        }
    }
}

/// The size of a full list: some 3,000 items with keys of 24 bytes, in a tick of 10 ms.
const BYTES_MAX: usize = 128 << 10;
