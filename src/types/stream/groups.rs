//! The consumer groups of a stream.
//!
//! ```text
//!   group --+-- pending:    id --> consumer, time and count of deliveries
//!           +-- consumers:  name --> times, the ids of its pending entries
//! ```
//!
//! Lives here: groups in memory, and the effect of changes on them. Not here: the commands (`administration`, `reading`, `claiming`).

use std::collections::BTreeMap;
use std::ops::{AddAssign, SubAssign};
use std::sync::Arc;

use super::changes::{Change, Delivery, Progress, Times};
use super::id::Id;
use super::id_map::IdMap;
use crate::types::collection::page::heap_bytes;

/// Groups by name.
#[derive(Default)]
pub(super) struct Groups {
    pub by_name: BTreeMap<Name, Box<Group>>,
    pub size: Size,
}

#[derive(Default)]
pub(super) struct Group {
    pub progress: Progress,
    pub pending: IdMap<Pending>,
    pub consumers: BTreeMap<Name, Box<Consumer>>,
}

#[derive(Default)]
pub(super) struct Consumer {
    pub times: Times,
    pub ids: IdMap<()>,
}

/// An entry that was delivered and not acknowledged.
pub(super) struct Pending {
    pub consumer: Name,
    pub delivery: Delivery,
}

pub(super) type Name = Arc<[u8]>;

/// The group and the consumer that the next changes concern.
#[derive(Default)]
pub(super) struct Scope<'a> {
    group: Option<&'a [u8]>,
    consumer: Option<&'a [u8]>,
}

/// Bytes in the packed form, and in memory.
#[derive(Clone, Copy, Default)]
pub(super) struct Size {
    pub packed: usize,
    pub heap: usize,
}

impl Groups {
    /// Makes a change. `None` if it is not one of groups, or its scope is missing.
    pub fn apply<'a>(&mut self, scope: &mut Scope<'a>, change: Change<'a>) -> Option<()> {
        let Self { by_name, size } = self;
        match change {
            Change::Group(name, progress) => {
                *scope = Scope { group: Some(name), consumer: None };
                if !by_name.contains_key(name) {
                    *size += by_name.entry(name.into()).or_default().own_size(name);
                }
                let group = by_name.get_mut(name)?;
                size.packed = size.packed + change.length() - Change::Group(name, group.progress).length();
                group.progress = progress;
            }
            Change::GroupGone(name) => {
                *scope = Scope::default();
                let Some(group) = by_name.remove(name) else { return Some(()) };
                *size -= group.own_size(name);
                group.consumers.iter().for_each(|(name, consumer)| *size -= consumer.size(name));
                group.pending.from(Id::MIN).for_each(|(id, pending)| size.packed -= pending.packed_bytes(id));
            }
            _ => by_name.get_mut(scope.group?)?.apply(&mut scope.consumer, change, size)?,
        }
        Some(())
    }

    /// Shows the changes that make these groups from none, in the order of the packed form.
    pub fn each_change(&self, mut visit: impl FnMut(Change<'_>)) {
        for (name, group) in &self.by_name {
            visit(Change::Group(name, group.progress));
            for (name, consumer) in &group.consumers {
                visit(Change::Consumer(name, consumer.times));
                group.pending_of(consumer, Id::MIN).for_each(|(id, pending)| visit(Change::Pending(id, pending.delivery)));
            }
        }
    }

    /// See `Large::shed`.
    pub fn shed(&mut self) -> bool {
        let Some(mut first) = self.by_name.first_entry() else { return false };
        let group = first.get_mut();
        if !group.pending.shed() && group.consumers.pop_first().is_none() {
            first.remove();
        }
        true
    }
}

impl Group {
    /// The pending entries of one consumer, from an id on.
    pub fn pending_of<'a>(&'a self, consumer: &'a Consumer, start: Id) -> impl Iterator<Item = (Id, &'a Pending)> {
        consumer.ids.from(start).filter_map(|(id, ())| Some((id, self.pending.get(id)?)))
    }

    /// The times of a consumer that asks now.
    pub fn times_of(&self, name: &[u8], now_ms: u64, gets_entries: bool) -> Times {
        let before = self.consumers.get(name).and_then(|consumer| consumer.times.active_ms);
        Times { seen_ms: now_ms, active_ms: if gets_entries { Some(now_ms) } else { before } }
    }

    fn apply<'a>(&mut self, scope: &mut Option<&'a [u8]>, change: Change<'a>, size: &mut Size) -> Option<()> {
        let heap_before = self.pending.heap_bytes();
        match change {
            Change::Consumer(name, times) => {
                *scope = Some(name);
                if !self.consumers.contains_key(name) {
                    *size += self.consumers.entry(name.into()).or_default().size(name);
                }
                let consumer = self.consumers.get_mut(name)?;
                size.packed = size.packed + change.length() - Change::Consumer(name, consumer.times).length();
                consumer.times = times;
            }
            Change::ConsumerGone(name) => {
                *scope = None;
                let Some(consumer) = self.consumers.remove(name) else { return Some(()) };
                *size -= consumer.size(name);
                for (id, ()) in consumer.ids.from(Id::MIN) {
                    size.packed -= self.pending.remove(id).map_or(0, |pending| pending.packed_bytes(id));
                }
            }
            Change::Pending(id, delivery) => {
                let consumer = self.consumers.get_key_value((*scope)?)?.0.clone();
                if let Some(before) = self.pending.insert(id, Pending { consumer, delivery }) {
                    self.forget(id, &before, size);
                }
                size.packed += change.length();
                self.change_ids((*scope)?, size, |ids| ids.insert(id, ()));
            }
            Change::Settled(id) => self.pending.remove(id).iter().for_each(|pending| self.forget(id, pending, size)),
            _ => return None,
        }
        size.heap = size.heap + self.pending.heap_bytes() - heap_before;
        Some(())
    }

    /// Takes an entry from the consumer that had it.
    fn forget(&mut self, id: Id, pending: &Pending, size: &mut Size) {
        size.packed -= pending.packed_bytes(id);
        self.change_ids(&pending.consumer, size, |ids| ids.remove(id));
    }

    fn change_ids(&mut self, name: &[u8], size: &mut Size, change: impl FnOnce(&mut IdMap<()>) -> Option<()>) {
        let Some(consumer) = self.consumers.get_mut(name) else { return };
        size.heap -= consumer.ids.heap_bytes();
        change(&mut consumer.ids);
        size.heap += consumer.ids.heap_bytes();
    }

    /// Without its consumers, and without the packed bytes of its pending entries.
    fn own_size(&self, name: &[u8]) -> Size {
        let heap = member_bytes::<Self>(name) + FIRST_NODES_BYTES + self.pending.heap_bytes();
        Size { packed: Change::Group(name, self.progress).length(), heap }
    }
}

impl Consumer {
    fn size(&self, name: &[u8]) -> Size {
        Size { packed: Change::Consumer(name, self.times).length(), heap: member_bytes::<Self>(name) + self.ids.heap_bytes() }
    }
}

impl Pending {
    fn packed_bytes(&self, id: Id) -> usize {
        Change::Pending(id, self.delivery).length()
    }
}

impl AddAssign for Size {
    fn add_assign(&mut self, other: Self) {
        (self.packed, self.heap) = (self.packed + other.packed, self.heap + other.heap);
    }
}

impl SubAssign for Size {
    fn sub_assign(&mut self, other: Self) {
        (self.packed, self.heap) = (self.packed - other.packed, self.heap - other.heap);
    }
}

/// What a member of a `BTreeMap` takes: its box, its name with two counts, and its place in a node that is half full.
fn member_bytes<T>(name: &[u8]) -> usize {
    heap_bytes(size_of::<T>()) + heap_bytes(2 * size_of::<usize>() + name.len()) + 2 * size_of::<(Name, Box<T>)>()
}

/// The first nodes of the maps of groups and of consumers, which have 11 places each.
const FIRST_NODES_BYTES: usize = 2 * heap_bytes(11 * size_of::<(Name, Box<Group>)>() + 16);
