//! The slots to which a walk over the keys is confined.
//!
//! Lives here: this set, and its form in a request to another node. Not here: which node has which slots (`server::cluster`).

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::key::slots::{SLOTS_COUNT, slot_of};

/// A set of slots. The default has all of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::node::redis) struct Share {
    /// The slots, if they are one range. A node of an older release does not know this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    slots: Option<Range<u16>>,
    /// Otherwise a bit for each slot. Only rings with `--placement slots` have such shares.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    slot_bits: Vec<u64>,
    /// The asking node is the first owner of all these slots.
    #[serde(skip)]
    pub(super) is_own: bool,
}

impl Share {
    pub fn of(ranges: &[Range<u16>], is_own: bool) -> Self {
        let mut share = Self { is_own, ..Self::default() };
        match ranges {
            [] => share.slots = Some(0..0),
            [range] => share.slots = (*range != (0..SLOTS_COUNT)).then(|| range.clone()),
            _ => {
                share.slot_bits = vec![0; usize::from(SLOTS_COUNT) / 64];
                ranges.iter().cloned().flatten().for_each(|slot| share.slot_bits[usize::from(slot) / 64] |= 1 << (slot % 64));
            }
        }
        share
    }

    pub fn of_slot(slot: u16) -> Self {
        Self { slots: Some(slot..slot + 1), ..Self::default() }
    }

    pub(super) fn is_all(&self) -> bool {
        self.slots.is_none() && self.slot_bits.is_empty()
    }

    pub(super) fn contains(&self, name: &[u8]) -> bool {
        if self.is_all() {
            return true;
        }
        let slot = slot_of(name);
        match &self.slots {
            Some(range) => range.contains(&slot),
            None => self.slot_bits.get(usize::from(slot) / 64).is_some_and(|bits| bits >> (slot % 64) & 1 == 1),
        }
    }
}
