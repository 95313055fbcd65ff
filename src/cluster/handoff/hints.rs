//! The writes that other nodes lack and this core keeps for them: hints by key, dirty bits by partition, and the account of both.
//!
//! ```text
//!   hint:   (owner, key) -> version, since when                  the item itself lies in the engine, readable, no second value
//!   dirty:  owner -> one bit and one version a partition         all that this core holds of it is sent when the owner is back
//!   tail:   owner -> a version                                   after a restart from disk: all items above it are sent
//!   missing keys:  those of hints, told to the owner before they are sent, so that only these may be stale there
//!
//!   created = replayed + superseded + expired + degraded + rerouted + pending                 at all times, for each owner
//! ```
//!
//! A hint never fails a write: beyond its share of the memory it becomes a dirty bit, and so it does when it is older than the window,
//! unless its owner has a disk.
//!
//! Lives here: the store, its bound, its account. Not here: who is owner, when replay runs and what it sends (`handoff`).
//! After Dynamo (SOSP'07, 4.6) and the lessons of Cassandra and ScyllaDB: a hint has a version, a window that flapping does not
//! renew, and a bound that no client feels.

use std::collections::{BTreeSet, HashMap, VecDeque};

use crate::cluster::view::PeerId;
use crate::key::PARTITIONS_COUNT;
use crate::time::Timestamp;
use crate::version::Version;

old_paths!(cluster::handoff::hints);

/// Bytes that a hint takes beside its key: entry, queue, allocation.
pub const HINT_BYTES: usize = 112;

/// Restored hints may take twice their share and so many bytes more: other cores divide them unevenly, and many end later in the log.
const RESTORED_SLACK_BYTES: usize = 16 << 20;

/// Marks of partitions that stand for no write, the weaker ones first. A change of the ring gives the node something there.
pub const GAINED: Version = Version::NONE;
/// The node has purged what was old there.
pub const PURGED: Version = Version::from_bits(1);
/// The node has lost its memory.
pub const ALL: Version = Version::from_bits(2);

/// The memory of a hint: its key stands in the table and in the queue.
fn bytes_of(key: &[u8]) -> usize {
    HINT_BYTES + 2 * key.len()
}

/// The statistics of hints. Counts since start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Account {
    /// Hints taken.
    pub created: u64,
    /// Their owners have them.
    pub replayed: u64,
    /// A newer write of the same key took the hint's place, or its owner had something newer.
    pub superseded: u64,
    /// Older than the window: the partition is dirty instead.
    pub expired: u64,
    /// Beyond the memory of hints: the partition is dirty instead.
    pub degraded: u64,
    /// The node is no owner of the key any more, or not in the ring.
    pub rerouted: u64,
    /// Not delivered yet.
    pub pending: u64,
}

impl Account {
    /// Whether every hint is accounted for.
    pub fn balances(&self) -> bool {
        self.created == self.replayed + self.superseded + self.expired + self.degraded + self.rerouted + self.pending
    }

    /// Adds another core's account.
    pub fn add(&mut self, other: &Account) {
        self.created += other.created;
        self.replayed += other.replayed;
        self.superseded += other.superseded;
        self.expired += other.expired;
        self.degraded += other.degraded;
        self.rerouted += other.rerouted;
        self.pending += other.pending;
    }
}

/// Why a hint ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// Delivered.
    Replayed,
    /// The owner had something as new.
    Superseded,
    /// Not an owner any more.
    Rerouted,
}

/// A hint as it waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hint {
    /// Version that the owner lacks, at least.
    pub version: Version,
    /// When the owner first lacked something of this key.
    pub since: Timestamp,
    /// Under way to the owner.
    pub sent: bool,
}

/// The latest items of all partitions, which an owner may lack after a restart from disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cluster) struct Tail {
    /// The owner may have lost the versions above this one. They pass its fences, as a refill does.
    pub lost_above: Version,
    /// Versions above this one may never have reached it. Its fences count: it may have deleted them while this node was down.
    pub unsure_above: Version,
}

impl Tail {
    pub const NONE: Self = Self { lost_above: Version::MAX, unsure_above: Version::MAX };
    pub const EVERYTHING: Self = Self { lost_above: Version::NONE, unsure_above: Version::NONE };

    pub fn union(self, other: Self) -> Self {
        Self { lost_above: self.lost_above.min(other.lost_above), unsure_above: self.unsure_above.min(other.unsure_above) }
    }

    pub fn contains(self, version: Version) -> bool {
        version > self.lost_above.min(self.unsure_above)
    }
}

impl Default for Tail {
    fn default() -> Self {
        Self::NONE
    }
}

/// Keys and partitions whose hints and marks are to be saved.
#[derive(Debug, Default)]
pub(in crate::cluster) struct Subjects {
    pub keys: Vec<Box<[u8]>>,
    pub partitions: BTreeSet<u32>,
}

/// Hints and dirty partitions for one owner.
#[derive(Debug, Default)]
pub struct Backlog {
    hints: HashMap<Box<[u8]>, Hint, ahash::RandomState>,
    /// Keys in the order in which they are replayed. A key may stand here though its hint has gone.
    queue: VecDeque<Box<[u8]>>,
    /// How many of them, from the front, the owner has been told of.
    announced: usize,
    /// Waiting keys with a newer version than the owner was told of. It may have fetched the older one, and take that for the last.
    rewritten: BTreeSet<Box<[u8]>>,
    /// By partition: 0 for clean, else 1 + the greatest version that was not kept as a hint.
    dirty: Box<[Version]>,
    dirty_count: u32,
    /// Those of them that only lack what a change of the ring gives to the owner.
    gained_count: u32,
    /// Partitions in which a hint has become a mark since the last transfer began. Its walk may have passed the item, and the mark need not
    /// have risen: items of other nodes arrive in any order of their versions.
    degraded: BTreeSet<u32>,
    /// Items evicted here before the first of its dirty partitions was marked: if no more were since, all of them is still here.
    pub evicted_before: u64,
    /// The statistics; `pending` is counted when asked.
    account: Account,
    tail: Tail,
    /// The owner has a disk. Its hints outlast the window: a dirty partition may cost it items that no other node has.
    has_disk: bool,
    /// Changes since the last turn of the log; `None` without a log.
    changes: Option<Subjects>,
}

/// The hints and dirty partitions that one core keeps for other nodes.
#[derive(Debug)]
pub struct Hints {
    targets: Vec<Backlog>,
    bytes: usize,
    bytes_max: usize,
    window_ms: u64,
}

impl Hints {
    /// Nothing for any of `nodes` owners.
    pub fn new(nodes: usize, bytes_max: usize, window_ms: u64) -> Self {
        Self { targets: (0..nodes).map(|_| Backlog::default()).collect(), bytes: 0, bytes_max, window_ms }
    }

    /// So many nodes were ever seen: there is a place for each.
    pub fn grow(&mut self, nodes: usize) {
        self.targets.resize_with(nodes, Backlog::default);
    }

    /// A node is not in the ring any more: it gets nothing.
    pub fn remove(&mut self, node: PeerId) {
        let target = &mut self.targets[node.index()];
        let bytes: usize = target.hints.keys().map(|key| bytes_of(key)).sum();
        let account = Account { rerouted: target.account.rerouted + target.hints.len() as u64, ..target.account };
        self.bytes -= bytes;
        let changes = target.changes.take().map(|mut changes| {
            let ended = target.subjects();
            changes.keys.extend(ended.keys);
            changes.partitions.extend(ended.partitions);
            changes
        });
        *target = Backlog { account, changes, ..Backlog::default() };
    }

    /// The backlog of one owner.
    pub fn target(&self, node: PeerId) -> &Backlog {
        &self.targets[node.index()]
    }

    /// Memory of all hints, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether nothing is kept for this owner.
    pub fn is_clean(&self, node: PeerId) -> bool {
        self.targets[node.index()].hints.is_empty() && !self.targets[node.index()].needs_transfer()
    }

    /// Notes that `node` lacks `version` of a key.
    pub fn add(&mut self, node: PeerId, key: &[u8], version: Version, partition: u32, now: Timestamp) {
        let target = &mut self.targets[node.index()];
        target.account.created += 1;
        if let Some(hint) = target.hints.get_mut(key) {
            target.account.superseded += 1;
            // The version in flight is older: the key must be sent once more. The window still counts from the first hint.
            let is_newer = version > hint.version;
            hint.version = hint.version.max(version);
            if std::mem::take(&mut hint.sent) {
                target.queue.push_back(key.into());
            } else if is_newer && target.announced > 0 {
                target.announce_again(key);
            }
            return target.note_key(key);
        }
        let bytes = bytes_of(key);
        if self.bytes + bytes > self.bytes_max {
            target.account.degraded += 1;
            return target.degrade(partition, version);
        }
        self.bytes += bytes;
        target.hints.insert(key.into(), Hint { version, since: now, sent: false });
        target.queue.push_back(key.into());
        target.note_key(key);
    }

    /// Sets or ends a hint as a former life has noted it. Its window begins again: a dirty partition may cost its owner items.
    pub(in crate::cluster) fn restore(
        &mut self,
        node: PeerId,
        key: &[u8],
        version: Option<Version>,
        partition: u32,
        now: Timestamp,
    ) {
        let target = &mut self.targets[node.index()];
        if target.hints.remove(key).is_some() {
            self.bytes -= bytes_of(key);
        }
        let Some(version) = version else { return };
        if self.bytes + bytes_of(key) > 2 * self.bytes_max + RESTORED_SLACK_BYTES {
            target.mark(partition, version);
            return self.note_lost(node);
        }
        self.bytes += bytes_of(key);
        target.hints.insert(key.into(), Hint { version, since: now, sent: false });
    }

    /// Queues and counts the hints that were restored.
    pub(in crate::cluster) fn finish_restore(&mut self) {
        for target in &mut self.targets {
            target.queue = target.subjects().keys.into();
            target.account = Account { created: target.hints.len() as u64, ..Account::default() };
        }
    }

    /// The hints and marks of a node that have changed since the last call, if any; all of them at the first call.
    pub(in crate::cluster) fn take_changes(&mut self, node: PeerId) -> Option<Subjects> {
        let target = &mut self.targets[node.index()];
        if target.changes.as_ref().is_some_and(|changes| changes.keys.is_empty() && changes.partitions.is_empty()) {
            return None;
        }
        Some(target.changes.replace(Subjects::default()).unwrap_or_else(|| target.subjects()))
    }

    /// Nobody takes changes any more.
    pub(in crate::cluster) fn ignore_changes(&mut self) {
        self.targets.iter_mut().for_each(|target| target.changes = None);
    }

    /// A former life may have evicted items of a node's dirty partitions.
    pub(in crate::cluster) fn note_lost(&mut self, node: PeerId) {
        self.targets[node.index()].evicted_before = u64::MAX;
    }

    pub(in crate::cluster) fn add_tail(&mut self, node: PeerId, tail: Tail) {
        let target = &mut self.targets[node.index()];
        target.tail = target.tail.union(tail);
    }

    /// A node has told whether its items outlive its process.
    pub(super) fn set_has_disk(&mut self, node: PeerId, has_disk: bool) {
        self.targets[node.index()].has_disk = has_disk;
    }

    /// A transfer begins, whose walk finds every item that is here now.
    pub(super) fn begin_transfer(&mut self, node: PeerId) {
        self.targets[node.index()].degraded.clear();
    }

    /// The node has confirmed its whole tail.
    pub(super) fn end_tail(&mut self, node: PeerId) {
        self.targets[node.index()].tail = Tail::NONE;
    }

    /// The next hint to send, if there is one: it counts as under way. One past the window becomes a dirty bit; `partition_of` tells
    /// where its key lies.
    pub fn next(&mut self, node: PeerId, now: Timestamp, partition_of: impl Fn(&[u8]) -> u32) -> Option<(Box<[u8]>, Hint)> {
        let target = &mut self.targets[node.index()];
        while let Some(key) = target.queue.pop_front() {
            target.announced = target.announced.saturating_sub(1);
            let Some(hint) = target.hints.get_mut(&key) else { continue };
            if hint.sent {
                continue;
            }
            if now.unix_ms.saturating_sub(hint.since.unix_ms) > self.window_ms && !target.has_disk {
                let version = hint.version;
                target.account.expired += 1;
                target.hints.remove(&key);
                target.note_key(&key);
                self.bytes -= bytes_of(&key);
                target.degrade(partition_of(&key), version);
                continue;
            }
            hint.sent = true;
            let hint = *hint;
            return Some((key, hint));
        }
        None
    }

    /// Gives the keys, at most `count` of them, that the owner was not told of yet, with their versions: it lacks them. They count
    /// as told.
    pub fn missing_keys(&mut self, node: PeerId, count: usize, mut give: impl FnMut(&[u8], Version)) {
        let target = &mut self.targets[node.index()];
        let rewritten: Vec<_> = std::iter::from_fn(|| target.rewritten.pop_first()).take(count).collect();
        let end = target.queue.len().min(target.announced + count - rewritten.len());
        for key in rewritten.iter().chain(target.queue.range(target.announced..end)) {
            if let Some(hint) = target.hints.get(key) {
                give(key, hint.version);
            }
        }
        target.announced = end;
    }

    /// Forgets which missing keys were announced to the owner: the announcement is lost, or may be.
    pub fn forget_missing(&mut self, node: PeerId) {
        self.targets[node.index()].forget_announced();
    }

    /// The greatest version of a key that somebody lacks; 0 for none. The item itself may have been evicted here.
    pub fn newest(&self, key: &[u8]) -> Version {
        let of_target = |target: &Backlog| target.hints.get(key).map_or(Version::NONE, |hint| hint.version);
        if self.bytes == 0 { Version::NONE } else { self.targets.iter().map(of_target).max().unwrap_or_default() }
    }

    /// The hint of a key, if it has one.
    pub fn get(&self, node: PeerId, key: &[u8]) -> Option<Hint> {
        self.targets[node.index()].hints.get(key).copied()
    }

    /// Queues a hint again that was sent and could not be delivered.
    pub fn requeue(&mut self, node: PeerId, key: &[u8]) {
        let target = &mut self.targets[node.index()];
        if let Some(hint) = target.hints.get_mut(key)
            && std::mem::take(&mut hint.sent)
        {
            target.queue.push_back(key.into());
        }
    }

    /// A hint that was sent with `version` has ended. False if a newer write has taken its place meanwhile, which waits.
    pub fn end(&mut self, node: PeerId, key: &[u8], version: Version, end: End) -> bool {
        let target = &mut self.targets[node.index()];
        let Some(hint) = target.hints.get(key) else { return false };
        if hint.version > version {
            self.requeue(node, key);
            return false;
        }
        target.hints.remove(key);
        target.note_key(key);
        self.bytes -= bytes_of(key);
        match end {
            End::Replayed => target.account.replayed += 1,
            End::Superseded => target.account.superseded += 1,
            End::Rerouted => target.account.rerouted += 1,
        }
        true
    }

    /// Everything that this core has of these partitions must be sent to `node`: it has lost its memory.
    pub fn mark_all(&mut self, node: PeerId, version: Version) {
        (0..PARTITIONS_COUNT).for_each(|partition| self.targets[node.index()].mark(partition, version));
    }

    /// Marks the partitions of `node` of which `other` lacks something that was written.
    pub(super) fn mark_as(&mut self, node: PeerId, other: PeerId, version: Version) {
        if self.targets[other.index()].lacks_partitions() {
            for partition in 0..PARTITIONS_COUNT {
                if self.targets[other.index()].dirty_version(partition).is_some_and(|mark| mark > GAINED) {
                    self.targets[node.index()].mark(partition, version);
                }
            }
        }
    }

    /// Marks one partition.
    pub fn mark(&mut self, node: PeerId, partition: u32, version: Version) {
        self.targets[node.index()].mark(partition, version);
    }

    /// Takes note of how many items were evicted so far. Often enough: what is evicted between a mark and the note before it is not seen.
    pub fn note_evicted(&mut self, evicted: u64) {
        self.targets.iter_mut().filter(|target| target.dirty_count == 0).for_each(|target| target.evicted_before = evicted);
    }

    /// Notes that the marked items of a partition have been sent, as they stood at `version`.
    pub fn clean(&mut self, node: PeerId, partition: u32, version: Version) {
        let target = &mut self.targets[node.index()];
        if let Some(mark) = target.dirty.get_mut(partition as usize)
            && mark.is_some()
            && *mark <= version.next()
        {
            target.gained_count -= u32::from(*mark == GAINED.next());
            *mark = Version::NONE;
            target.dirty_count -= 1;
            target.note_partition(partition);
        }
    }

    /// As `clean`, but the partition must be sent again: it stays marked with `version`.
    pub fn lower(&mut self, node: PeerId, partition: u32, through: Version, version: Version) {
        self.clean(node, partition, through);
        self.mark(node, partition, version);
    }

    /// The hint of this owner that is sent next, mostly the oldest: milliseconds since it was taken; 0 if there is none.
    pub fn oldest_ms(&self, node: PeerId, now: Timestamp) -> u64 {
        let target = &self.targets[node.index()];
        let next = target.queue.iter().find_map(|key| target.hints.get(key));
        next.map_or(0, |hint| now.unix_ms.saturating_sub(hint.since.unix_ms))
    }
}

impl Backlog {
    /// Whether the owner's items outlive its process.
    pub(super) fn has_disk(&self) -> bool {
        self.has_disk
    }

    fn mark(&mut self, partition: u32, version: Version) {
        if self.dirty.is_empty() {
            self.dirty = vec![Version::NONE; PARTITIONS_COUNT as usize].into();
        }
        let mark = &mut self.dirty[partition as usize];
        self.dirty_count += u32::from(mark.is_none());
        self.gained_count -= u32::from(*mark == GAINED.next());
        *mark = (*mark).max(version.next());
        self.gained_count += u32::from(*mark == GAINED.next());
        self.note_partition(partition);
    }

    fn degrade(&mut self, partition: u32, version: Version) {
        self.degraded.insert(partition);
        self.mark(partition, version);
    }

    /// Whether a hint of a partition has become a mark since the last transfer began.
    pub(super) fn has_degraded(&self, partition: u32) -> bool {
        self.degraded.contains(&partition)
    }

    fn note_key(&mut self, key: &[u8]) {
        if let Some(changes) = &mut self.changes {
            changes.keys.push(key.into());
        }
    }

    fn note_partition(&mut self, partition: u32) {
        if let Some(changes) = &mut self.changes {
            changes.partitions.insert(partition);
        }
    }

    /// All keys with hints, oldest first, and all dirty partitions.
    pub(in crate::cluster) fn subjects(&self) -> Subjects {
        let mut hints: Vec<_> = self.hints.iter().map(|(key, hint)| (hint.version, key)).collect();
        hints.sort_unstable();
        let partitions = (0..).zip(&self.dirty).filter(|(_, mark)| mark.is_some()).map(|(partition, _)| partition).collect();
        Subjects { keys: hints.into_iter().map(|(_, key)| key.clone()).collect(), partitions }
    }

    pub(in crate::cluster) fn tail(&self) -> Tail {
        self.tail
    }

    /// Whether the owner may lack items that only a walk finds.
    pub(super) fn needs_transfer(&self) -> bool {
        self.dirty_count > 0 || self.tail != Tail::NONE
    }

    /// The greatest version of a partition that is not kept as a hint; `None` if the partition is clean.
    pub fn dirty_version(&self, partition: u32) -> Option<Version> {
        self.dirty.get(partition as usize).filter(|mark| mark.is_some()).map(|mark| mark.previous())
    }

    /// Whether the owner was told of every key that waits.
    pub fn all_announced(&self) -> bool {
        self.announced == self.queue.len() && self.rewritten.is_empty()
    }

    fn announce_again(&mut self, key: &[u8]) {
        self.rewritten.insert(key.into());
        if self.rewritten.len() > REWRITTEN_COUNT_MAX {
            self.forget_announced();
        }
    }

    fn forget_announced(&mut self) {
        self.announced = 0;
        self.rewritten.clear();
    }

    /// Whether the owner may lack something that was written while it was one: it has not all that it should have.
    pub fn lacks_written(&self) -> bool {
        !self.hints.is_empty() || self.lacks_partitions()
    }

    /// The same of whole partitions: what it lacks is not known key by key.
    pub fn lacks_partitions(&self) -> bool {
        self.dirty_count > self.gained_count
    }

    /// Whether a partition is dirty for a write, rather than for a refill or a change of the ring. O(partitions).
    pub(crate) fn has_dirty_writes(&self) -> bool {
        self.dirty.iter().any(|&mark| mark > ALL.next())
    }

    /// Dirty partitions.
    pub fn dirty_count(&self) -> u32 {
        self.dirty_count
    }

    /// Hints that wait or are under way.
    pub fn pending(&self) -> usize {
        self.hints.len()
    }

    /// The statistics, with the number of pending hints.
    pub fn account(&self) -> Account {
        Account { pending: self.hints.len() as u64, ..self.account }
    }
}
/// Most keys that are listed for a second announcement. Beyond that, all keys are announced again.
const REWRITTEN_COUNT_MAX: usize = 1024;

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp { unix_ms: 1_000_000 };

    /// The version that is written as this number.
    const fn v(bits: u64) -> Version {
        Version::from_bits(bits)
    }

    fn hints(bytes_max: usize) -> Hints {
        Hints::new(2, bytes_max, 1000)
    }

    #[test]
    fn a_hint_is_replayed_once_and_accounted_for() {
        let mut hints = hints(1 << 20);
        hints.add(PeerId(1), b"a", v(5), 0, NOW);
        hints.add(PeerId(1), b"b", v(6), 0, NOW);
        let (key, hint) = hints.next(PeerId(1), NOW, |_| 0).unwrap();
        assert_eq!((&key[..], hint.version), (&b"a"[..], v(5)));
        assert!(hints.end(PeerId(1), b"a", v(5), End::Replayed));
        assert!(hints.next(PeerId(1), NOW, |_| 0).is_some() && hints.next(PeerId(1), NOW, |_| 0).is_none());
        hints.requeue(PeerId(1), b"b");
        assert!(hints.next(PeerId(1), NOW, |_| 0).is_some());
        assert!(!hints.is_clean(PeerId(1)) && hints.is_clean(PeerId(0)));
        assert!(hints.end(PeerId(1), b"b", v(6), End::Superseded));
        let account = hints.target(PeerId(1)).account();
        assert!(account.balances() && hints.is_clean(PeerId(1)) && hints.bytes() == 0, "{account:?}");
        assert_eq!((account.created, account.replayed, account.superseded), (2, 1, 1));
    }

    #[test]
    fn a_newer_write_while_one_is_under_way_is_sent_again() {
        let mut hints = hints(1 << 20);
        hints.add(PeerId(0), b"k", v(5), 0, NOW);
        hints.next(PeerId(0), NOW, |_| 0).unwrap();
        hints.add(PeerId(0), b"k", v(9), 0, NOW);
        assert!(!hints.end(PeerId(0), b"k", v(5), End::Replayed), "the owner has 5, and lacks 9");
        let (_, hint) = hints.next(PeerId(0), NOW, |_| 0).unwrap();
        assert_eq!(hint.version, v(9));
        assert!(hints.end(PeerId(0), b"k", v(9), End::Replayed) && hints.target(PeerId(0)).account().balances());
    }

    #[test]
    fn what_is_queued_again_is_announced_again() {
        let mut hints = hints(1 << 20);
        let announced = |hints: &mut Hints, count| {
            let mut keys = Vec::new();
            hints.missing_keys(PeerId(0), count, |key, version| keys.push((key.to_vec(), version)));
            keys
        };
        assert!(hints.target(PeerId(0)).all_announced());
        [b"a", b"b", b"c"].into_iter().zip(5..).for_each(|(key, version)| hints.add(PeerId(0), key, v(version), 0, NOW));
        assert_eq!(announced(&mut hints, 2), [(b"a".to_vec(), v(5)), (b"b".to_vec(), v(6))]);
        assert!(!hints.target(PeerId(0)).all_announced());
        assert_eq!(announced(&mut hints, 2), [(b"c".to_vec(), v(7))]);
        assert!(hints.target(PeerId(0)).all_announced());
        hints.next(PeerId(0), NOW, |_| 0).unwrap();
        assert!(hints.target(PeerId(0)).all_announced(), "what is under way is announced");
        hints.add(PeerId(0), b"b", v(8), 0, NOW);
        assert!(!hints.target(PeerId(0)).all_announced(), "the owner may have fetched version 6");
        assert_eq!(announced(&mut hints, 9), [(b"b".to_vec(), v(8))]);
        hints.add(PeerId(0), b"b", v(8), 0, NOW);
        assert!(hints.target(PeerId(0)).all_announced());
        hints.add(PeerId(0), b"a", v(9), 0, NOW);
        assert_eq!(announced(&mut hints, 9), [(b"a".to_vec(), v(9))]);
        hints.forget_missing(PeerId(0));
        assert_eq!(announced(&mut hints, 9).len(), 3);
    }

    #[test]
    fn beyond_the_memory_and_past_the_window_a_hint_becomes_a_dirty_bit() {
        let mut hints = hints(HINT_BYTES + 10);
        hints.add(PeerId(0), b"a", v(5), 7, NOW);
        hints.add(PeerId(0), b"b", v(6), 8, NOW);
        assert_eq!((hints.target(PeerId(0)).dirty_version(8), hints.target(PeerId(0)).dirty_version(7)), (Some(v(6)), None));
        assert!(hints.next(PeerId(0), NOW.plus_ms(1001), |_| 7).is_none());
        assert_eq!(hints.target(PeerId(0)).dirty_version(7), Some(v(5)));
        let account = hints.target(PeerId(0)).account();
        assert!(account.balances() && account.pending == 0 && account.expired == 1 && account.degraded == 1, "{account:?}");
        hints.mark(PeerId(0), 8, v(10));
        hints.clean(PeerId(0), 8, v(6));
        assert_eq!(hints.target(PeerId(0)).dirty_version(8), Some(v(10)), "what came meanwhile stays");
        hints.clean(PeerId(0), 8, v(10));
        hints.clean(PeerId(0), 7, v(10));
        assert!(hints.is_clean(PeerId(0)));
    }
}
