//! Lists the items that eviction has spared for their uses, so that a ring can tell their replicas.
//!
//! Lives here: the bounded list. Not here: the reports (`cluster::replication::uses`).

use crate::engine::Engine;
use crate::engine::store::index::Slot;
use crate::version::Version;

/// The items spared since the list was last taken.
#[derive(Default)]
pub(crate) struct Spared {
    keys: Vec<u8>,
    entries: Vec<Entry>,
}

struct Entry {
    key_bytes: u16,
    version: Version,
    uses: u8,
}

pub(crate) struct SparedItem<'a> {
    pub key: &'a [u8],
    pub version: Version,
    pub uses: u8,
}

impl Spared {
    pub fn iter(&self) -> impl Iterator<Item = SparedItem<'_>> {
        let mut keys = self.keys.as_slice();
        self.entries.iter().filter_map(move |&Entry { key_bytes, version, uses }| {
            Some(SparedItem { key: keys.split_off(..usize::from(key_bytes))?, version, uses })
        })
    }
}

impl Engine {
    /// Takes the list. The next one is kept only if it `is_wanted`.
    pub(crate) fn take_spared(&mut self, is_wanted: bool) -> Spared {
        std::mem::replace(&mut self.spared, is_wanted.then(Spared::default)).unwrap_or_default()
    }

    /// Lists an item that stays in its queue's lap. One that may not be evicted needs no help.
    #[inline]
    pub(super) fn note_spared(&mut self, slot: Slot) {
        let precious = self.precious();
        let Some(Spared { keys, entries }) = &mut self.spared else { return };
        let record = self.log.record(slot.location());
        let has_room = keys.len() + entries.len() * size_of::<Entry>() < BYTES_MAX;
        if has_room && slot.frequency() > 0 && !record.is_tombstone() && !precious.contains(record.key()) {
            keys.extend_from_slice(record.key());
            entries.push(Entry {
                key_bytes: record.key().len() as u16,
                version: record.version(),
                uses: slot.frequency() as u8,
            });
        }
    }
}

/// The size of a full list: some 3,000 items with keys of 24 bytes, in a tick of 10 ms.
const BYTES_MAX: usize = 128 << 10;
