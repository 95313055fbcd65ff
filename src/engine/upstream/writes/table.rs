//! The table of one core's unsaved writes (*entries*), and the queues that schedule them.
//!
//! ```text
//!   lane of an upstream:  | due | due | 100 ms old soon | held after a takeover |      this node saves them
//!   its retries:          | failed once | failed three times |                         with pauses of their own, so they hold up no other key
//!   watched:              | ask the coordinator in 200 ms | .. in 2 s |                another node does, or the upstream has refused them
//! ```
//!
//! Lives here: entries, schedules, statistics and limits.
//! Not here: items and the log (`capture`, `batches`), waiting replies (`receipts`).

use std::collections::{BTreeMap, HashMap};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use super::receipts::{Awaited, Receipt, Receipts, Verdict};
use super::{Account, Batch, Decision, Mode, Outcome, Policy, REFUSED, Update};
use crate::arena::{Arena, Charge, Purpose};
use crate::buffer::Buffer;
use crate::key::{Key, database_of};
use crate::limits;
use crate::resp::errors::UPSTREAM_UNCONFIRMED;
use crate::routing::{ShardId, Ticket};
use crate::time::Timestamp;
use crate::upstream::{Accepts, Upstream};
use crate::version::Version;

/// The unsaved writes of one core.
pub(crate) struct Unsaved {
    lanes: Box<[Lane]>,
    entries: HashMap<Name, Entry, ahash::RandomState>,
    watched: Schedule,
    /// The keys of the batches in flight, with the replies that wait for each.
    flying: HashMap<Name, Vec<Receipt>, ahash::RandomState>,
    pub(super) receipts: Receipts,
    /// The last entries that have ended, by the hash of the whole key: the newer half, and the older one.
    recent: [HashMap<u64, Version, ahash::RandomState>; 2],
    /// Entries that have ended since the engine last took them, and whether their items must be removed.
    pub(super) ended: Vec<(Arc<Update>, bool)>,
    /// Keys whose items were evicted or have expired.
    pub(super) lost: Vec<Name>,
    /// Items that were removed because their upstream lacks them. The cluster layer takes them, to tell the other owners.
    pub discarded: Vec<Arc<Update>>,
    /// Writes whose entries have ended otherwise. The cluster layer takes them: an entry may have restored an item
    /// that this node does not own.
    pub finished: Vec<Arc<Update>>,
    /// Keys whose write may have reached the upstream after another node's newer one. The cluster layer takes
    /// them, to save them again.
    pub overlapped: Vec<Name>,
    /// The number of kept entries that have ended or were sent again, so far.
    pub unkept_count: u64,
    /// Replies of commands that have waited for a load, until the runtime takes them.
    pub held: Vec<((ShardId, Ticket), Buffer, Awaited)>,
    /// Follows the time of items, but never goes back.
    clock_ms: u64,
    now: Timestamp,
    serial: u64,
    charge: Charge,
    arena: Arc<Arena>,
    cores: u16,
}

type Name = Arc<[u8]>;
/// A time, and a serial number that distinguishes entries with the same time.
type Slot = (u64, u64);
type Schedule = BTreeMap<Slot, Name>;

/// The entries of one upstream.
struct Lane {
    policy: Policy,
    /// `None` in the simulator.
    source: Option<AssertUnwindSafe<Arc<dyn Upstream>>>,
    /// The source has reported that it is read-only.
    is_read_only: bool,
    /// The queues of first tries and of retries.
    queues: [Queue; 2],
    /// All its entries, by the time of their oldest unsaved write.
    ages: Schedule,
    batches_count: usize,
    kept_count: u64,
    account: Account,
}

#[derive(Default)]
struct Queue {
    due: Schedule,
    /// After a failure: no batch before this time, and the length of the pause.
    paused_until_ms: u64,
    pause_ms: u64,
}

struct Entry {
    change: Arc<Update>,
    /// The value ends this long before its expiry. `Update` is in the released API, and has no field for that.
    early_ms: u16,
    /// Tries that have failed in a row. It changes only while the entry is in no queue.
    failures_count: u32,
    /// The upstream has refused the write, and it waits for an operator.
    is_kept: bool,
    rule: usize,
    age: Slot,
    place: Place,
    /// Until then nothing newer can have been written elsewhere: a command on the key was executed here.
    fresh_until_ms: u64,
    /// The pause between two requests to the coordinator about this entry.
    pause_ms: u64,
    receipts: Vec<Receipt>,
}

impl Entry {
    fn queue_index(&self) -> usize {
        usize::from(self.failures_count > 0)
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Place {
    Lane(Slot),
    Watched(Slot),
    /// The entry's key is in a batch, or is about to be.
    Nowhere,
}

/// The reason why an entry ends.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum End {
    Saved,
    Superseded,
    Refused,
    Failed,
    Released,
}

/// Construction and queries.
impl Unsaved {
    pub(super) fn new(policies: Vec<Policy>, arena: Arc<Arena>, cores: u16) -> Self {
        let lane = |policy| Lane {
            policy,
            source: None,
            is_read_only: false,
            queues: Default::default(),
            ages: Schedule::new(),
            batches_count: 0,
            kept_count: 0,
            account: Account::default(),
        };
        Self {
            lanes: policies.into_iter().map(lane).collect(),
            entries: HashMap::default(),
            watched: Schedule::new(),
            flying: HashMap::default(),
            receipts: Receipts::default(),
            recent: Default::default(),
            ended: Vec::new(),
            lost: Vec::new(),
            discarded: Vec::new(),
            finished: Vec::new(),
            overlapped: Vec::new(),
            unkept_count: 0,
            held: Vec::new(),
            clock_ms: 0,
            now: Timestamp::default(),
            serial: 0,
            charge: Charge::new(Purpose::Upstream),
            arena,
            cores,
        }
    }

    /// The upstream that takes the writes of a stored key.
    pub fn rule_of(&self, key: &[u8]) -> Option<(usize, Mode)> {
        let (0, name) = database_of(key) else { return None };
        let matching = self.lanes.iter().enumerate().filter(|(_, lane)| name.starts_with(&lane.policy.prefix));
        let (rule, lane) = matching.max_by_key(|(_, lane)| lane.policy.prefix.len())?;
        Some((rule, lane.policy.mode?))
    }

    /// Sets the source of each policy.
    pub fn set_sources(&mut self, source_of: impl Fn(usize) -> Arc<dyn Upstream>) {
        self.lanes.iter_mut().enumerate().for_each(|(rule, lane)| lane.source = Some(AssertUnwindSafe(source_of(rule))));
    }

    /// The parts of a write of a stored key that its upstream can store.
    pub(super) fn accepts(&self, rule: usize, key: &[u8]) -> Accepts {
        self.lanes[rule].source.as_ref().map_or(Accepts::ALL, |source| Accepts::of(&*source.0, database_of(key).1))
    }

    pub(super) fn is_read_only(&self, rule: usize) -> bool {
        self.lanes[rule].is_read_only
    }

    /// The milliseconds by which a change's value ends before its expiry; 0 once a newer change has its entry.
    pub fn early_ms_of(&self, change: &Update) -> u16 {
        self.entries.get(&change.key).filter(|entry| entry.change.version == change.version).map_or(0, |entry| entry.early_ms)
    }

    pub(super) fn has_through(&self) -> bool {
        self.lanes.iter().any(|lane| lane.policy.mode == Some(Mode::Through))
    }

    /// The newest unsaved write of a key.
    pub fn change_of(&self, key: &[u8]) -> Option<&Arc<Update>> {
        self.entries.get(key).map(|entry| &entry.change)
    }

    /// Whether the upstream's value of a key is old, or may change at any moment.
    pub(super) fn has(&self, key: &[u8]) -> bool {
        self.entries.contains_key(key) || self.flying.contains_key(key)
    }

    /// Whether an entry with this version or a later one has ended recently.
    pub fn has_ended(&self, key: &Key<'_>, version: Version) -> bool {
        self.recent.iter().any(|half| half.get(&key.whole_hash()).is_some_and(|ended| *ended >= version))
    }

    /// Whether the entry of a key may be sent without checking the ring for a newer write.
    pub fn is_fresh(&self, key: &[u8]) -> bool {
        self.entries.get(key).is_some_and(|entry| self.clock_ms < entry.fresh_until_ms || self.is_through(entry.rule))
    }

    /// Whether any write or reply is outstanding, so that the table needs ticks.
    pub(super) fn is_busy(&self) -> bool {
        !self.entries.is_empty() || !self.flying.is_empty() || !self.receipts.is_empty() || !self.overlapped.is_empty()
    }

    /// The number of entries that this node is to save itself.
    pub fn own_count(&self) -> usize {
        self.entries.len() - self.watched.len()
    }

    /// All entries, oldest first for each upstream.
    pub(super) fn changes(&self) -> impl Iterator<Item = &Arc<Update>> {
        self.lanes.iter().flat_map(|lane| lane.ages.values()).filter_map(|key| self.change_of(key))
    }

    pub(super) fn accounts(&self) -> impl Iterator<Item = Account> {
        let oldest = |lane: &Lane| lane.ages.first_key_value().map(|(&(unix_ms, _), _)| Timestamp { unix_ms });
        self.lanes.iter().map(move |lane| Account {
            oldest: oldest(lane),
            pending: lane.ages.len() as u64 - lane.kept_count,
            ..lane.account
        })
    }

    pub(super) fn bytes(&self) -> usize {
        self.charge.bytes()
    }

    /// Whether the entries and their items take more than this many eighths of this core's memory.
    pub(super) fn exceeds(&self, eighths: usize) -> bool {
        2 * self.bytes() > self.arena.limit_bytes() / usize::from(self.cores.max(1)) / 8 * eighths
    }

    fn is_through(&self, rule: usize) -> bool {
        self.lanes[rule].policy.mode == Some(Mode::Through)
    }

    /// How long a write waits for others to fill its batch.
    fn linger_ms(&self, rule: usize) -> u64 {
        if self.is_through(rule) || self.lanes[rule].policy.batch_max == 1 { 0 } else { LINGER_MS }
    }
}

/// The beginning and the end of entries.
impl Unsaved {
    pub(super) fn advance(&mut self, now: Timestamp) {
        self.clock_ms += now.unix_ms.saturating_sub(std::mem::replace(&mut self.now, now).unix_ms);
    }

    /// Enters a write that a client has made on this node.
    pub(super) fn enter_own(&mut self, rule: usize, change: Arc<Update>, early_ms: u16) {
        let key = change.key.clone();
        let was_watched =
            self.entries.get(&key).is_some_and(|entry| matches!(entry.place, Place::Watched(_)) && !entry.is_kept);
        self.enter(rule, change, early_ms);
        self.confirm(&key);
        let (is_through, timeout_ms) = (self.is_through(rule), self.lanes[rule].policy.timeout_ms);
        let receipt = (is_through || self.exceeds(WAITING_EIGHTHS))
            .then(|| self.receipts.add(&key, is_through, self.clock_ms + timeout_ms))
            .flatten();
        let Some(entry) = self.entries.get_mut(&key) else { return };
        entry.receipts.extend(receipt);
        if !matches!(entry.place, Place::Lane(_)) {
            self.queue(&key, if was_watched && !is_through { timeout_ms } else { 0 });
        }
    }

    /// Enters a write that another node, or an earlier run of this one, has accepted.
    pub(super) fn enter_copy(&mut self, rule: usize, change: Arc<Update>, early_ms: u16, is_due: bool) {
        let key = change.key.clone();
        self.enter(rule, change, early_ms);
        self.schedule(&key, if is_due { 0 } else { ASK_MS_MIN }, Place::Watched);
    }

    fn enter(&mut self, rule: usize, change: Arc<Update>, early_ms: u16) {
        self.lanes[rule].account.created += 1;
        if self.entries.contains_key(&change.key) {
            let was_kept = self.unkeep(&change.key);
            self.lanes[rule].account.superseded += u64::from(!was_kept);
            return self.replace(change, early_ms);
        }
        let age = self.slot(change.version.given_at().unix_ms);
        self.lanes[rule].ages.insert(age, change.key.clone());
        self.charge(rule, 0, change.bytes());
        let entry = Entry {
            change,
            early_ms,
            failures_count: 0,
            is_kept: false,
            rule,
            age,
            place: Place::Nowhere,
            fresh_until_ms: 0,
            pause_ms: 0,
            receipts: Vec::new(),
        };
        self.entries.insert(entry.change.key.clone(), entry);
    }

    /// Replaces the state of the key in its entry.
    pub(super) fn replace(&mut self, change: Arc<Update>, early_ms: u16) {
        let Some(entry) = self.entries.get_mut(&change.key) else { return };
        entry.early_ms = early_ms;
        let (rule, after) = (entry.rule, change.bytes());
        let before = std::mem::replace(&mut entry.change, change).bytes();
        self.charge(rule, before, after);
    }

    /// Records that a command on a key is executed here, which makes its entry fresh. False if the key has no entry.
    pub(super) fn confirm(&mut self, key: &[u8]) -> bool {
        self.entries.get_mut(key).map(|entry| entry.fresh_until_ms = self.clock_ms + limits::PEER_LEASE_MS).is_some()
    }

    pub(super) fn end(&mut self, key: &[u8], end: End) {
        self.unschedule(key);
        let was_kept = self.unkeep(key);
        let Some(Entry { change, rule, age, receipts, .. }) = self.entries.remove(key) else { return };
        self.charge(rule, change.bytes(), 0);
        let verdict = match end {
            End::Refused => Err(REFUSED),
            End::Failed | End::Superseded if self.is_through(rule) => Err(UPSTREAM_UNCONFIRMED),
            _ => Ok(()),
        };
        self.receipts.settle(&receipts, verdict);
        let Lane { account, ages, .. } = &mut self.lanes[rule];
        ages.remove(&age);
        *match end {
            End::Saved => &mut account.saved,
            End::Superseded => &mut account.superseded,
            End::Refused => &mut account.refused,
            End::Failed => &mut account.failed,
            End::Released => &mut account.released,
        } += u64::from(!was_kept);
        if self.recent[0].len() >= RECENT_MAX {
            self.recent.swap(0, 1);
            self.recent[0].clear();
        }
        self.recent[0].insert(Key::new(key).whole_hash(), change.version);
        self.ended.push((change, matches!(end, End::Refused | End::Failed)));
        if self.entries.is_empty() {
            self.entries.shrink_to(ENTRIES_KEPT_MAX);
        }
    }

    /// Ends the write-through entries whose replies have timed out.
    pub(super) fn end_overdue(&mut self) {
        for (receipt, key) in self.receipts.take_overdue(self.clock_ms) {
            let waits = |receipts: &Vec<Receipt>| receipts.contains(&receipt);
            let is_open =
                self.flying.get(&key).is_some_and(waits) || self.entries.get(&key).is_some_and(|entry| waits(&entry.receipts));
            match self.entries.get_mut(&key) {
                Some(entry) if self.lanes[entry.rule].policy.mode == Some(Mode::Behind) => {
                    entry.receipts.retain(|other| *other != receipt);
                }
                Some(_) if is_open => self.end(&key, End::Failed),
                _ => {}
            }
        }
    }

    fn charge(&mut self, rule: usize, before: usize, after: usize) {
        self.charge.resize(&self.arena, self.bytes() + after - before);
        let account = &mut self.lanes[rule].account;
        account.pending_bytes = account.pending_bytes + after as u64 - before as u64;
    }
}

/// *Kept* entries: write-behind entries that their upstream has refused. They count as refused, and are watched, because another
/// node may become their coordinator.
impl Unsaved {
    pub fn is_kept(&self, key: &[u8]) -> bool {
        self.entries.get(key).is_some_and(|entry| entry.is_kept)
    }

    /// The number of kept entries of each policy.
    pub fn kept_counts(&self) -> impl Iterator<Item = u64> {
        self.lanes.iter().map(|lane| lane.kept_count)
    }

    /// Records that a source is read-only. Further write-behind entries would only be kept, so such writes are refused.
    pub fn note_read_only(&mut self, rule: usize) {
        self.lanes[rule].is_read_only = !self.is_through(rule);
    }

    /// Marks a kept entry as pending again, here or at its coordinator.
    pub fn resume(&mut self, key: &[u8]) {
        if self.unkeep(key)
            && let Some(entry) = self.entries.get(key)
        {
            self.lanes[entry.rule].account.created += 1;
        }
    }

    /// Applies a decision to the kept entries whose key, as the client names it, is chosen. Returns their number.
    pub(super) fn decide(&mut self, decision: Decision, is_chosen: impl Fn(&[u8]) -> bool) -> usize {
        self.lanes.iter_mut().for_each(|lane| lane.is_read_only = false);
        let kept = self.watched.values().filter(|key| self.is_kept(key) && is_chosen(database_of(key).1));
        let keys: Vec<Name> = kept.cloned().collect();
        for key in &keys {
            match decision {
                Decision::Retry => {
                    self.resume(key);
                    self.queue(key, 0);
                }
                Decision::Drop => self.end(key, End::Refused),
            }
        }
        keys.len()
    }

    fn keep(&mut self, key: &[u8]) {
        let Some(entry) = self.entries.get_mut(key) else { return };
        let lane = &mut self.lanes[entry.rule];
        entry.is_kept = true;
        lane.kept_count += 1;
        lane.account.refused += 1;
        self.watch(key);
    }

    /// Clears the mark of a kept entry. False if the key has no kept entry.
    fn unkeep(&mut self, key: &[u8]) -> bool {
        let Some(entry) = self.entries.get_mut(key).filter(|entry| entry.is_kept) else { return false };
        entry.is_kept = false;
        self.lanes[entry.rule].kept_count -= 1;
        self.unkept_count += 1;
        true
    }
}

/// Schedules.
impl Unsaved {
    /// Queues the entry of a key, which this node saves after a delay.
    pub fn queue(&mut self, key: &[u8], delay_ms: u64) {
        if self.flying.contains_key(key) {
            return self.unschedule(key);
        }
        let Some(entry) = self.entries.get(key) else { return };
        self.schedule(key, delay_ms + self.linger_ms(entry.rule), Place::Lane);
    }

    /// Watches the entry of a key that another node saves. That node is asked at growing intervals.
    pub fn watch(&mut self, key: &[u8]) {
        let Some(entry) = self.entries.get_mut(key) else { return };
        entry.pause_ms = (2 * entry.pause_ms).clamp(ASK_MS_MIN, ASK_MS_MAX);
        let pause_ms = entry.pause_ms;
        self.schedule(key, pause_ms, Place::Watched);
    }

    /// Takes over a watched entry whose key this node now coordinates. `may_overlap`: a batch of the former
    /// coordinator may still be in flight.
    pub(super) fn take_over(&mut self, key: &[u8], may_overlap: bool) {
        match self.entries.get(key).map(|entry| entry.rule) {
            Some(_) if self.is_kept(key) => self.watch(key),
            // Its client has its reply, or will get none. A second write could undo a later one.
            Some(rule) if self.is_through(rule) => self.end(key, End::Failed),
            Some(rule) => self.queue(key, if may_overlap { self.lanes[rule].policy.timeout_ms } else { 0 }),
            None => {}
        }
    }

    /// Some of the watched keys that are due. Each must be watched again, or taken over.
    pub fn due_watched(&self) -> Vec<Name> {
        self.watched.range(..=(self.clock_ms, u64::MAX)).take(WATCHED_AT_ONCE).map(|(_, key)| key.clone()).collect()
    }

    /// The keys of the next batch. Each must go into `begin_batch`, or be queued or watched.
    pub fn due_keys(&self) -> Option<Vec<Name>> {
        let mut free = self.lanes.iter().enumerate().filter(|(_, lane)| lane.batches_count < lane.policy.batches_max);
        free.find_map(|(rule, lane)| {
            let mut queues = lane.queues.each_ref();
            queues.sort_by_key(|queue| queue.due.keys().next());
            queues
                .into_iter()
                .filter(|queue| queue.paused_until_ms <= self.clock_ms)
                .find_map(|queue| self.batch_of(rule, queue))
        })
    }

    /// The first keys of a queue, if they fill a batch or have waited long enough.
    fn batch_of(&self, rule: usize, queue: &Queue) -> Option<Vec<Name>> {
        let (&(first_ms, _), _) = queue.due.first_key_value()?;
        let batch_max = self.lanes[rule].policy.batch_max;
        let (mut keys, mut bytes, mut count_max) = (Vec::new(), 0, batch_max);
        for (_, key) in queue.due.range(..=(self.clock_ms + self.linger_ms(rule), u64::MAX)) {
            let Some(entry) = self.entries.get(key) else { continue };
            // One bad key may fail its whole batch, so each further failure quarters the batch.
            count_max = count_max.min(batch_max >> (2 * entry.failures_count.saturating_sub(1))).max(1);
            if keys.len() < count_max {
                keys.push(key.clone());
                bytes += entry.change.bytes();
            }
            if keys.len() >= count_max || bytes >= BATCH_BYTES_MAX {
                return Some(keys);
            }
        }
        (first_ms <= self.clock_ms).then_some(keys)
    }

    /// Makes a batch of these keys' entries. `None` without keys.
    pub fn begin_batch(&mut self, keys: &[Name]) -> Option<Batch> {
        let (rule, mut changes) = (self.entries.get(keys.first()?)?.rule, Vec::with_capacity(keys.len()));
        for key in keys {
            self.unschedule(key);
            if let Some(entry) = self.entries.get_mut(key) {
                self.flying.insert(key.clone(), std::mem::take(&mut entry.receipts));
                changes.push(entry.change.clone());
            }
        }
        self.lanes[rule].batches_count += 1;
        Some(Batch { rule, changes })
    }

    /// Applies the outcomes of a batch. A change without an outcome has failed.
    pub(super) fn end_batch(&mut self, Batch { rule, changes }: &Batch, outcomes: &[Outcome]) {
        let first = changes.iter().find_map(|change| self.entries.get(&change.key));
        let queue_index = first.map_or(0, Entry::queue_index);
        let (is_through, lane) = (self.is_through(*rule), &mut self.lanes[*rule]);
        let has_failed = !is_through && outcomes.iter().all(|outcome| *outcome == Outcome::Failed);
        lane.batches_count -= 1;
        let queue = &mut lane.queues[queue_index];
        if !has_failed {
            lane.queues.iter_mut().for_each(|queue| (queue.pause_ms, queue.paused_until_ms) = (0, 0));
        } else if queue.paused_until_ms <= self.clock_ms {
            queue.pause_ms = (2 * queue.pause_ms).clamp(PAUSE_MS_MIN, PAUSE_MS_MAX);
            queue.paused_until_ms = self.clock_ms + queue.pause_ms;
        }
        for (index, change) in changes.iter().enumerate() {
            self.end_flight(change, outcomes.get(index).copied().unwrap_or(Outcome::Failed), is_through);
        }
    }

    fn end_flight(&mut self, change: &Arc<Update>, outcome: Outcome, is_through: bool) {
        let key = &change.key;
        let verdict: Verdict = match outcome {
            Outcome::Refused if is_through => Err(REFUSED),
            Outcome::Failed if is_through => Err(UPSTREAM_UNCONFIRMED),
            _ => Ok(()),
        };
        let receipts = self.flying.remove(key).unwrap_or_default();
        let Some(entry) = self.entries.get_mut(key).filter(|entry| entry.place == Place::Nowhere) else {
            return self.receipts.settle(&receipts, verdict);
        };
        if outcome == Outcome::Failed && !is_through {
            entry.receipts.extend(receipts);
            let pause_ms = (RETRY_MS_MIN << entry.failures_count).min(RETRY_MS_MAX);
            entry.failures_count = (entry.failures_count + 1).min(FAILURES_COUNT_MAX);
            return self.queue(key, pause_ms);
        }
        entry.failures_count = 0;
        self.receipts.settle(&receipts, verdict);
        // A later write-through may have built on this one, and fails with it.
        match (outcome, Arc::ptr_eq(&entry.change, change)) {
            (Outcome::Done, true) => self.end(key, End::Saved),
            (Outcome::Refused, true) if is_through => self.end(key, End::Refused),
            (Outcome::Refused, true) => self.keep(key),
            (Outcome::Refused | Outcome::Failed, _) if is_through => self.end(key, End::Failed),
            _ => {
                let ages = &mut self.lanes[entry.rule].ages;
                ages.remove(&entry.age);
                entry.age.0 = entry.change.version.given_at().unix_ms;
                ages.insert(entry.age, key.clone());
                self.queue(key, 0);
            }
        }
    }

    fn schedule(&mut self, key: &[u8], delay_ms: u64, place: fn(Slot) -> Place) {
        self.unschedule(key);
        let slot = self.slot(self.clock_ms + delay_ms);
        let Some(entry) = self.entries.get_mut(key) else { return };
        entry.place = place(slot);
        let schedule = if let Place::Lane(_) = entry.place {
            &mut self.lanes[entry.rule].queues[entry.queue_index()].due
        } else {
            &mut self.watched
        };
        schedule.insert(slot, entry.change.key.clone());
    }

    fn unschedule(&mut self, key: &[u8]) {
        let Some(entry) = self.entries.get_mut(key) else { return };
        match std::mem::replace(&mut entry.place, Place::Nowhere) {
            Place::Lane(slot) => _ = self.lanes[entry.rule].queues[entry.queue_index()].due.remove(&slot),
            Place::Watched(slot) => _ = self.watched.remove(&slot),
            Place::Nowhere => {}
        }
    }

    fn slot(&mut self, ms: u64) -> Slot {
        self.serial += 1;
        (ms, self.serial)
    }
}

/// Eighths of a core's memory above which, in this order: the reply to a write-behind waits for the upstream; a write is refused;
/// a marked replica is refused.
pub(super) const WAITING_EIGHTHS: usize = 2;
pub(super) const FULL_EIGHTHS: usize = 3;
pub(super) const COPIES_EIGHTHS: usize = 4;
/// Longest wait for a fuller batch, in milliseconds.
const LINGER_MS: u64 = 100;
/// A batch ends with the change that takes it to this many bytes.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// The pause of a queue after a batch in which every change failed, in milliseconds. It doubles.
const PAUSE_MS_MIN: u64 = 10;
const PAUSE_MS_MAX: u64 = 1000;
/// The pause of one change that has failed, in milliseconds. It doubles.
const RETRY_MS_MIN: u64 = 200;
const RETRY_MS_MAX: u64 = 2000;
/// After this many failures the longest batch has shrunk to one key.
const FAILURES_COUNT_MAX: u32 = 9;
/// The pause between two requests about a watched entry, in milliseconds. The first request finds most entries saved.
const ASK_MS_MIN: u64 = 200;
const ASK_MS_MAX: u64 = 2000;
/// The most watched entries that one turn checks.
const WATCHED_AT_ONCE: usize = 512;
/// The least number of ended entries that are remembered: 0.5 MiB for both halves. An entry that another node asks
/// about later is saved twice.
const RECENT_MAX: usize = 14_000;
/// The number of entries for which an empty table keeps its memory.
const ENTRIES_KEPT_MAX: usize = 1024;
