//! The consumer groups of a stream.
//!
//! ```text
//!   group --+-- pending:    id --> consumer, time and count of deliveries
//!           +-- consumers:  name --> times, the ids of its pending entries
//!           +-- released:   the pending ids without a consumer, in the order of their release
//!           +-- by time:    the other pending ids, by their last delivery; only once the group was read with CLAIM
//! ```
//!
//! Lives here: groups in memory, and the effect of changes on them. Not here: the commands (`administration`, `reading`, `claiming`).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{AddAssign, SubAssign};
use std::sync::Arc;

use super::changes::{Change, Delivery, Progress, Release, Times};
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
    /// By `Release::turn`.
    pub released: Ranking,
    /// By `Delivery::at_ms`. It follows from `pending`, and is not stored.
    by_time: Option<Ranking>,
}

#[derive(Default)]
pub(super) struct Consumer {
    pub times: Times,
    pub ids: IdMap<()>,
}

/// An entry that was delivered and not acknowledged.
pub(super) struct Pending {
    owner: Owner,
    /// The time of a released entry is 0.
    pub delivery: Delivery,
}

enum Owner {
    Consumer(Name),
    Nobody { turn: u64 },
}

type Ranking = BTreeSet<(u64, Id)>;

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
                group.pending.from(Id::MIN).for_each(|(id, pending)| size.packed -= pending.change(id).length());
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
                group.pending_of(consumer, Id::MIN).for_each(|(id, pending)| visit(pending.change(id)));
            }
            group.released_from(0, Id::MIN).for_each(|(id, release)| visit(Change::Released(id, release)));
        }
    }

    /// Lets a group keep its pending entries in the order of their deliveries from now on. O(pending entries) the first time.
    pub fn rank_by_time(&mut self, name: &[u8]) {
        let Some(group) = self.by_name.get_mut(name).filter(|group| group.by_time.is_none()) else { return };
        self.size.heap -= group.pending_heap_bytes();
        group.by_time = Some(group.ranked_by_time());
        self.size.heap += group.pending_heap_bytes();
    }

    /// See `Large::shed`.
    pub fn shed(&mut self) -> bool {
        let Some(mut first) = self.by_name.first_entry() else { return false };
        let group = first.get_mut();
        let ranking = group.by_time.as_mut().filter(|by_time| !by_time.is_empty()).unwrap_or(&mut group.released);
        if !ranking.is_empty() {
            (0..MEMBERS_SHED).for_each(|_| _ = ranking.pop_first());
        } else if !group.pending.shed() && group.consumers.pop_first().is_none() {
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

    /// The released entries in their order, from a turn and an id on.
    pub fn released_from(&self, turn: u64, id: Id) -> impl Iterator<Item = (Id, Release)> {
        let release = |&(turn, id)| Some((id, Release { turn, count: self.pending.get(id)?.delivery.count }));
        self.released.range((turn, id)..).filter_map(release)
    }

    /// The pending entries that were delivered up to a time, in the order in which `CLAIM` takes them: released ones, then the oldest.
    pub fn delivered_until(&self, at_ms: u64) -> impl Iterator<Item = (Id, Delivery)> {
        let owned: Box<dyn Iterator<Item = (u64, Id)>> = match &self.by_time {
            Some(by_time) => Box::new(by_time.iter().copied()),
            None => Box::new(self.ranked_by_time().into_iter()),
        };
        let all = self.released.iter().copied().chain(owned.take_while(move |(delivered_ms, _)| *delivered_ms <= at_ms));
        all.filter_map(|(_, id)| Some((id, self.pending.get(id)?.delivery)))
    }

    fn ranked_by_time(&self) -> Ranking {
        let owned = self.pending.from(Id::MIN).filter(|(_, pending)| pending.consumer().is_some());
        owned.map(|(id, pending)| (pending.delivery.at_ms, id)).collect()
    }

    /// The times of a consumer that asks now.
    pub fn times_of(&self, name: &[u8], now_ms: u64, gets_entries: bool) -> Times {
        let before = self.consumers.get(name).and_then(|consumer| consumer.times.active_ms);
        Times { seen_ms: now_ms, active_ms: if gets_entries { Some(now_ms) } else { before } }
    }

    fn apply<'a>(&mut self, scope: &mut Option<&'a [u8]>, change: Change<'a>, size: &mut Size) -> Option<()> {
        let heap_before = self.pending_heap_bytes();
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
                    self.settle(id, size);
                }
            }
            Change::Pending(id, delivery) => {
                let consumer = self.consumers.get_key_value((*scope)?)?.0.clone();
                self.insert(id, Pending { owner: Owner::Consumer(consumer), delivery }, size);
                self.change_ids((*scope)?, size, |ids| ids.insert(id, ()));
                self.by_time.iter_mut().for_each(|by_time| _ = by_time.insert((delivery.at_ms, id)));
            }
            Change::Released(id, Release { turn, count }) => {
                self.insert(id, Pending { owner: Owner::Nobody { turn }, delivery: Delivery { at_ms: 0, count } }, size);
                self.released.insert((turn, id));
            }
            Change::Settled(id) => self.settle(id, size),
            _ => return None,
        }
        size.heap = size.heap + self.pending_heap_bytes() - heap_before;
        Some(())
    }

    fn insert(&mut self, id: Id, pending: Pending, size: &mut Size) {
        size.packed += pending.change(id).length();
        self.pending.insert(id, pending).iter().for_each(|before| self.forget(id, before, size));
    }

    fn settle(&mut self, id: Id, size: &mut Size) {
        self.pending.remove(id).iter().for_each(|before| self.forget(id, before, size));
    }

    /// Takes an entry from its former owner.
    fn forget(&mut self, id: Id, pending: &Pending, size: &mut Size) {
        size.packed -= pending.change(id).length();
        match &pending.owner {
            Owner::Consumer(name) => {
                self.change_ids(name, size, |ids| ids.remove(id));
                self.by_time.iter_mut().for_each(|by_time| _ = by_time.remove(&(pending.delivery.at_ms, id)));
            }
            Owner::Nobody { turn } => _ = self.released.remove(&(*turn, id)),
        }
    }

    fn pending_heap_bytes(&self) -> usize {
        let ranking_bytes = |ranking: &Ranking| match ranking.len() {
            0 => 0,
            count => first_node_bytes::<(u64, Id)>() + count * place_bytes::<(u64, Id)>(),
        };
        self.pending.heap_bytes() + ranking_bytes(&self.released) + self.by_time.as_ref().map_or(0, ranking_bytes)
    }

    fn change_ids(&mut self, name: &[u8], size: &mut Size, change: impl FnOnce(&mut IdMap<()>) -> Option<()>) {
        let Some(consumer) = self.consumers.get_mut(name) else { return };
        size.heap -= consumer.ids.heap_bytes();
        change(&mut consumer.ids);
        size.heap += consumer.ids.heap_bytes();
    }

    /// Without its consumers, and without the packed bytes of its pending entries.
    fn own_size(&self, name: &[u8]) -> Size {
        let heap = member_bytes::<Self>(name) + FIRST_NODES_BYTES + self.pending_heap_bytes();
        Size { packed: Change::Group(name, self.progress).length(), heap }
    }
}

impl Consumer {
    fn size(&self, name: &[u8]) -> Size {
        Size { packed: Change::Consumer(name, self.times).length(), heap: member_bytes::<Self>(name) + self.ids.heap_bytes() }
    }
}

impl Pending {
    /// `None` if the entry is released.
    pub fn consumer(&self) -> Option<&[u8]> {
        if let Owner::Consumer(name) = &self.owner { Some(name) } else { None }
    }

    /// The change that makes it.
    fn change(&self, id: Id) -> Change<'static> {
        match self.owner {
            Owner::Consumer(_) => Change::Pending(id, self.delivery),
            Owner::Nobody { turn } => Change::Released(id, Release { turn, count: self.delivery.count }),
        }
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

/// The memory of a member of a `BTreeMap`: its box, its name and its place.
pub(super) fn member_bytes<T>(name: &[u8]) -> usize {
    heap_bytes(size_of::<T>()) + name_bytes(name) + place_bytes::<(Name, Box<T>)>()
}

/// The memory of a `Name`, which has two counts.
pub(super) fn name_bytes(name: &[u8]) -> usize {
    heap_bytes(2 * size_of::<usize>() + name.len())
}

/// The memory of a place in a B-tree whose nodes are half full.
pub(super) const fn place_bytes<T>() -> usize {
    2 * size_of::<T>()
}

/// The memory of the first node of a B-tree, which has 11 places.
pub(super) const fn first_node_bytes<T>() -> usize {
    heap_bytes(11 * size_of::<T>() + 16)
}

/// The first nodes of the maps of groups and of consumers.
const FIRST_NODES_BYTES: usize = 2 * first_node_bytes::<(Name, Box<Group>)>();
/// Members of a B-tree that one call of `shed` frees.
pub(super) const MEMBERS_SHED: usize = 1024;
