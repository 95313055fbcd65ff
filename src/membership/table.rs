//! The member table: a record for each member, for the last nodes that have gone, one for the ring, its pins and its settings.
//!
//! ```text
//!   joining --> normal <--> leaving --> left          removed: from any, written by others          new join: epoch + 1, joining
//!      |          |            |
//!      +----------+------------+-- moving: the data moves for the change that is asked for (a joining node that moves is `syncing`)
//!
//!   merge of two records of a node:  the greater of (epoch, terminal?, stamp, bytes)
//! ```
//!
//! `epoch` counts joins. `left` and `removed` are terminal: they beat everything else of their epoch, whatever its stamp, so that a node that
//! was cut off and goes on stamping cannot overrule its removal. The merge is associative, commutative and idempotent: in whatever order and
//! however often records come, the table is the same.
//!
//! A node writes its own record. Others write it only where it is away: `removed`, or what an operator forces.
//!
//! Terminal records are tombstones. A merge keeps the newest `DEPARTED_KEPT` of owners, as many of front nodes, and all of the last hour. The rule
//! needs no agreement and no new bytes: a node of release 0.1.0 sends older ones back, and they are dropped again.
//!
//! Lives here: records, the merge, what is impossible. Not here: bytes (`codec`), what follows from a table (`changes`).
//! After the state-based CRDTs of Shapiro et al. (INRIA RR-7506, 2011).

use std::collections::BTreeMap;
use std::fmt;

use crate::limits::{MEMBER_RECORDS_MAX, MEMBER_TEXT_BYTES_MAX, PEER_CLOCK_SKEW_MS_MAX};
use crate::placement::{NodeId, REDUNDANCY_MAX, WEIGHT_MAX};

use super::codec;
use super::pins::{PINS_MAX, PinRecord, Pins, Rule, Scope};
use super::settings::{Setting, Settings};

/// When something was written, by a hybrid logical clock: 48 bits of milliseconds and 16 of a counter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Written(pub u64);

impl Written {
    /// The first one of a millisecond.
    pub fn at(unix_ms: u64) -> Self {
        Self(unix_ms << 16)
    }

    /// Its millisecond.
    pub fn unix_ms(self) -> u64 {
        self.0 >> 16
    }
}

/// The state of a node in the ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum State {
    /// It wants to come in, and owns nothing so far.
    Joining,
    /// It owns its share.
    Normal,
    /// It owns its share, and hands it over.
    Leaving,
    /// It has left by itself.
    Left,
    /// The others have written it off.
    Removed,
}

impl State {
    /// Whether nothing else of its epoch comes behind it.
    pub fn is_terminal(self) -> bool {
        matches!(self, Self::Left | Self::Removed)
    }

    /// Whether the node owns its share now.
    pub fn is_serving(self) -> bool {
        matches!(self, Self::Normal | Self::Leaving)
    }
}

/// The table's record of one node. About 150 bytes on the wire.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The node's permanent id.
    pub id: NodeId,
    /// How often it has come in, from 1 on.
    pub epoch: u32,
    /// The node's state in the ring.
    pub state: State,
    /// The data moves for the change that is asked for.
    pub is_moving: bool,
    /// It routes and owns nothing, and is in no layout.
    pub is_front: bool,
    /// When this was written.
    pub written: Written,
    /// When the change under way was asked for; kept until it ends. Orders the queue. Of a removed node, equal to `written` where an operator
    /// has asked for that.
    pub asked: Written,
    /// Its share, in proportion to the others'.
    pub weight: u32,
    /// The next weight; equal to `weight` where it is to stay.
    pub weight_next: u32,
    /// The node's failure domain.
    pub zone: String,
    /// The next zone; equal to `zone` where it is to stay.
    pub zone_next: String,
    /// Where it listens: `HOST:PORT`.
    pub address: String,
    /// Rises with each start of its process.
    pub incarnation: u64,
}

impl Record {
    /// The precedence between two records of one node. The bytes come last: equal stamps are two lives of one node, or a forgery.
    fn rank(&self) -> (u32, bool, Written) {
        (self.epoch, self.state.is_terminal(), self.written)
    }

    /// Whether this record takes the place of the other one.
    pub fn beats(&self, other: &Self) -> bool {
        match self.rank().cmp(&other.rank()) {
            std::cmp::Ordering::Equal => codec::record_bytes(self) > codec::record_bytes(other),
            order => order.is_gt(),
        }
    }

    /// Whether it is a part of layouts, now or after its change.
    pub fn is_placed(&self) -> bool {
        !self.is_front && self.weight_next > 0
    }

    /// Whether an operator has removed it. Else the others have, because they had not heard of it for long.
    pub fn is_removed_by_order(&self) -> bool {
        self.state == State::Removed && self.asked == self.written
    }

    /// The name of the state that operators see.
    pub fn state_name(&self) -> &'static str {
        match self.state {
            State::Joining if self.is_moving => "syncing",
            State::Joining => "joining",
            State::Normal if self.is_front => "front",
            State::Normal => "normal",
            State::Leaving => "leaving",
            State::Left => "left",
            State::Removed => "removed",
        }
    }

    /// Checks that a node can have written this record.
    ///
    /// # Errors
    /// No node can have written it; the refusal names the defect.
    pub fn check(&self, now_ms: u64) -> Result<(), Refusal> {
        let next = if self.zone_next == self.zone { "" } else { &self.zone_next };
        let texts = [self.id.as_str(), &self.zone, &self.address, next];
        let text_bytes: usize = texts.iter().map(|text| text.len()).sum();
        let is_long = texts.iter().any(|text| text.len() > usize::from(u8::MAX));
        let printable = |text: &str| text.bytes().all(|byte| byte.is_ascii_graphic());
        let latest = latest_written(now_ms);
        let what = match () {
            () if self.epoch == 0 || self.epoch > EPOCH_MAX => "an epoch that no node comes to",
            () if self.written >= latest => "a stamp of the future",
            () if self.asked > self.written => "a change that was asked for behind its stamp",
            () if self.is_moving && self.state.is_terminal() => "data that moves to or from a node that is out",
            () if self.weight > WEIGHT_MAX || self.weight_next > WEIGHT_MAX => "a weight above the greatest",
            () if self.is_placed() != (!self.is_front && self.weight > 0) => "a weight that comes or goes with a change",
            () if self.address.is_empty() || !printable(&self.address) => "an address that is none",
            () if !printable(&self.zone) || !printable(&self.zone_next) => "a zone that is no name",
            () if is_long || text_bytes > MEMBER_TEXT_BYTES_MAX => "names beyond their bounds",
            () => return Ok(()),
        };
        Err(Refusal::Impossible { id: self.id.as_str().into(), what })
    }
}

/// The table's record of the ring as a whole.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RingRecord {
    /// Drawn when the ring was founded.
    pub ring_id: u64,
    /// `--cluster_name`.
    pub name: String,
    /// Fixed for good.
    pub buckets: u32,
    /// Copies of every item.
    pub redundancy: u8,
    /// The next redundancy; equal to `redundancy` where it is to stay.
    pub redundancy_next: u8,
    /// The data moves for that.
    pub is_moving: bool,
    /// When the redundancy was asked for: the same for all steps to it.
    pub written: Written,
    /// Items that a core hands over in a second, on all nodes, 0 for as many as go; `None` for what each was started with.
    pub pace: Option<u32>,
    /// When the pace was written.
    pub paced: Written,
}

impl RingRecord {
    /// A ring in which nothing was ever changed.
    pub fn new(ring_id: u64, name: String, buckets: u32, redundancy: u8) -> Self {
        let (written, paced) = (Written::default(), Written::default());
        Self { ring_id, name, buckets, redundancy, redundancy_next: redundancy, is_moving: false, written, pace: None, paced }
    }

    /// The precedence between two redundancies: the latest request, then its progress. Any node may write the next step, for all write the same.
    fn rank(&self) -> (Written, bool, bool, u8, u8) {
        let is_done = self.redundancy == self.redundancy_next;
        (self.written, is_done, self.is_moving, self.redundancy_next, self.redundancy)
    }

    /// Takes over what beats what is here. Whether anything did.
    fn merge(&mut self, other: &Self) -> bool {
        let before = self.clone();
        if other.rank() > self.rank() {
            let &Self { redundancy, redundancy_next, is_moving, written, .. } = other;
            (self.redundancy, self.redundancy_next, self.is_moving, self.written) =
                (redundancy, redundancy_next, is_moving, written);
        }
        if (other.paced, other.pace) > (self.paced, self.pace) {
            (self.pace, self.paced) = (other.pace, other.paced);
        }
        *self != before
    }

    fn check(&self, now_ms: u64) -> Result<(), Refusal> {
        let latest = latest_written(now_ms);
        let is_possible = |copies: u8| (1..=REDUNDANCY_MAX).contains(&usize::from(copies));
        let what = match () {
            () if self.buckets == 0 => "a ring without buckets",
            () if !is_possible(self.redundancy) || !is_possible(self.redundancy_next) => "a number of copies that no ring has",
            () if self.is_moving && self.redundancy == self.redundancy_next => "data that moves for no change",
            () if self.written >= latest || self.paced >= latest => "a stamp of the future",
            () if self.pace.is_some_and(|pace| pace > PACE_MAX) => "a pace above the greatest",
            () if self.name.len() > usize::from(u8::MAX) => "a name beyond its bounds",
            () if self.name.is_empty() || !self.name.bytes().all(|byte| byte.is_ascii_graphic()) => "a name that is none",
            () => return Ok(()),
        };
        Err(Refusal::Impossible { id: "the ring".into(), what })
    }
}

/// Why a table or a record was not taken. Nothing changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// It is of another ring.
    OtherRing { ours: u64, theirs: u64 },
    /// Both rings have more than one node, or other buckets, or another name.
    Different { what: &'static str, ours: String, theirs: String },
    /// No node can have written this.
    Impossible { id: String, what: &'static str },
    /// More records than a table holds.
    TooMany,
    /// The bytes are no table of this version.
    Garbled(&'static str),
}

impl fmt::Display for Refusal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OtherRing { ours, theirs } => {
                write!(formatter, "it is of the ring {theirs:016x}, and this one is {ours:016x}; both have members")
            }
            Self::Different { what, ours, theirs } => write!(formatter, "the {what} here is {ours}, there {theirs}"),
            Self::Impossible { id, what } => write!(formatter, "the record of {id} has {what}"),
            Self::TooMany => write!(formatter, "it has more than {MEMBER_RECORDS_MAX} nodes"),
            Self::Garbled(what) => write!(formatter, "it cannot be read: {what}"),
        }
    }
}

/// The members, and the last nodes that have gone. Equal digests mean equal tables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Table {
    ring: RingRecord,
    records: BTreeMap<NodeId, Record>,
    pub(super) pins: Pins,
    pub(super) settings: Settings,
}

impl Table {
    /// A ring without nodes so far.
    pub fn new(ring: RingRecord) -> Self {
        Self { ring, records: BTreeMap::new(), pins: Pins::default(), settings: Settings::default() }
    }

    /// The ring's record.
    pub fn ring(&self) -> &RingRecord {
        &self.ring
    }

    /// The nodes' records, in the order of their ids.
    pub fn records(&self) -> impl DoubleEndedIterator<Item = &Record> + ExactSizeIterator {
        self.records.values()
    }

    /// The record of one node.
    pub fn get(&self, id: &str) -> Option<&Record> {
        self.records.get(&NodeId::new(id).ok()?)
    }

    /// Takes a record over if it beats what is here. Whether it did.
    ///
    /// # Errors
    /// It cannot be; nothing changed.
    pub fn put(&mut self, record: Record, now_ms: u64) -> Result<bool, Refusal> {
        record.check(now_ms)?;
        if !self.records.contains_key(&record.id) && self.records.len() >= MEMBER_RECORDS_MAX {
            return Err(Refusal::TooMany);
        }
        let wins = self.records.get(&record.id).is_none_or(|here| record.beats(here));
        if wins {
            self.records.insert(record.id.clone(), record);
        }
        Ok(wins)
    }

    /// Writes the redundancy of a ring in which no data has to move for it.
    pub fn set_redundancy(&mut self, redundancy: u8, now_ms: u64) {
        let written = self.next_written(now_ms);
        self.ring = RingRecord { redundancy, redundancy_next: redundancy, is_moving: false, written, ..self.ring.clone() };
    }

    /// Asks for another redundancy: a change as those of nodes are. The one that is there takes back what was asked for before.
    pub fn ask_redundancy(&mut self, redundancy_next: u8, now_ms: u64) {
        let written = self.next_written(now_ms);
        self.ring = RingRecord { redundancy_next, is_moving: false, written, ..self.ring.clone() };
    }

    /// Writes the pace of all nodes.
    pub fn set_pace(&mut self, pace: Option<u32>, now_ms: u64) {
        self.ring = RingRecord { pace, paced: self.next_written(now_ms), ..self.ring.clone() };
    }

    /// Takes over the next step of the ring's own change. Whether it is one.
    pub fn put_ring(&mut self, ring: &RingRecord) -> bool {
        self.ring.merge(ring)
    }

    pub(crate) fn pins(&self) -> &Pins {
        &self.pins
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Writes a setting of all nodes. An empty value gives it back to their options.
    ///
    /// # Errors
    /// It is beyond the bounds of a setting; nothing changed.
    pub(crate) fn set(&mut self, name: &str, value: &str, now_ms: u64) -> Result<(), Refusal> {
        let mut settings = self.settings.clone();
        settings.put(name, &Setting { written: self.next_written(now_ms), value: value.into() });
        refuse_ring(settings.impossible(latest_written(now_ms)))?;
        self.settings = settings;
        Ok(())
    }

    /// Asks for another rule of a scope, or for none: a change as those of nodes are.
    ///
    /// # Errors
    /// It cannot be, or the table has no room for it; nothing changed.
    #[doc(hidden)]
    pub fn ask_pin(&mut self, scope: Scope, rule: Option<Rule>, now_ms: u64) -> Result<(), Refusal> {
        if self.pins.get(&scope).is_none() && self.pins.live().count() >= PINS_MAX {
            return Err(Refusal::Impossible { id: "the ring".into(), what: "as many pins as it can hold; unpin some" });
        }
        let mut pins = self.pins.clone();
        pins.ask(scope, rule, self.next_written(now_ms));
        refuse_ring(pins.impossible(latest_written(now_ms)))?;
        self.pins = pins;
        Ok(())
    }

    /// Takes over the next step of a pin's change. Whether it is one.
    #[doc(hidden)]
    pub fn put_pin(&mut self, record: &PinRecord) -> bool {
        self.pins.put(record)
    }

    /// Takes over what beats what is here. Whether anything did.
    ///
    /// # Errors
    /// It is of another ring, or has what cannot be; nothing changed.
    pub fn merge(&mut self, other: &Self, now_ms: u64) -> Result<bool, Refusal> {
        let (ours, theirs) = (&self.ring, &other.ring);
        if ours.ring_id != theirs.ring_id {
            return Err(Refusal::OtherRing { ours: ours.ring_id, theirs: theirs.ring_id });
        }
        check_same("cluster", &ours.name, &theirs.name)?;
        check_same("number of buckets", &ours.buckets, &theirs.buckets)?;
        other.check(now_ms)?;
        let has_changed = self.merge_all(other.records(), now_ms)? | self.ring.merge(&other.ring);
        Ok(has_changed | self.pins.merge(&other.pins) | self.settings.merge(&other.settings))
    }

    /// As `merge`, for one record.
    pub(crate) fn merge_record(&mut self, record: Record, now_ms: u64) -> Result<bool, Refusal> {
        record.check(now_ms)?;
        self.merge_all([&record].into_iter(), now_ms)
    }

    /// Takes checked records over, all or none, and forgets the oldest departures. Whether the table is another one.
    fn merge_all<'r>(&mut self, records: impl Iterator<Item = &'r Record>, now_ms: u64) -> Result<bool, Refusal> {
        let (mut next, horizon) = (self.clone(), self.horizon(|record| !record.is_front, now_ms));
        for record in records {
            match self.records.get(&record.id) {
                Some(here) if !record.beats(here) => {}
                // An owner of that time would be known here if it had not gone: an old file must not bring it back.
                None if !record.is_front && !record.state.is_terminal() && record.asked < horizon => {
                    return Err(Refusal::Impossible { id: record.id.to_string(), what: FORGOTTEN });
                }
                _ => _ = next.records.insert(record.id.clone(), record.clone()),
            }
        }
        for is_front in [false, true] {
            let horizon = next.horizon(|record| record.is_front == is_front, now_ms);
            next.records
                .retain(|_, record| record.is_front != is_front || !record.state.is_terminal() || record.written >= horizon);
        }
        if next.records.len() > MEMBER_RECORDS_MAX {
            return Err(Refusal::TooMany);
        }
        let changed = next != *self;
        *self = next;
        Ok(changed)
    }

    /// The stamp before which departures of one kind of nodes are forgotten; 0 while there are few.
    fn horizon(&self, is_of_kind: impl Fn(&Record) -> bool, now_ms: u64) -> Written {
        let departed = self.records().filter(|record| record.state.is_terminal() && is_of_kind(record));
        let mut stamps: Vec<Written> = departed.map(|record| record.written).collect();
        stamps.sort_unstable();
        let oldest_kept = stamps.iter().rev().nth(DEPARTED_KEPT - 1).copied().unwrap_or_default();
        oldest_kept.min(Written::at(now_ms.saturating_sub(DEPARTED_KEPT_MS_MIN)))
    }

    /// Whether every part of it is possible.
    ///
    /// # Errors
    /// Names the first that is not.
    pub fn check(&self, now_ms: u64) -> Result<(), Refusal> {
        self.ring.check(now_ms)?;
        refuse_ring(self.pins.impossible(latest_written(now_ms)).or(self.settings.impossible(latest_written(now_ms))))?;
        self.records().try_for_each(|record| record.check(now_ms))
    }

    /// The stamp for the next record that this node writes: above everything in the table.
    pub fn next_written(&self, now_ms: u64) -> Written {
        let of_ring = self.ring.written.max(self.ring.paced).max(self.pins.written()).max(self.settings.written());
        let greatest = self.records().map(|record| record.written).max().unwrap_or_default().max(of_ring);
        Written::at(now_ms).max(Written(greatest.0 + 1))
    }

    /// Nodes that own a share now.
    pub fn serving(&self) -> impl Iterator<Item = &Record> {
        self.records().filter(|record| record.state.is_serving() && record.is_placed())
    }

    /// Stands for the whole table.
    pub fn digest(&self) -> u64 {
        codec::digest(&codec::encode(self))
    }
}

/// No node can have given this stamp yet.
fn latest_written(now_ms: u64) -> Written {
    Written::at(now_ms.saturating_add(PEER_CLOCK_SKEW_MS_MAX + 1))
}

fn refuse_ring(impossible: Option<&'static str>) -> Result<(), Refusal> {
    impossible.map_or(Ok(()), |what| Err(Refusal::Impossible { id: "the ring".into(), what }))
}

/// Two rings must have this in common.
pub(super) fn check_same<T: PartialEq + fmt::Display>(what: &'static str, ours: &T, theirs: &T) -> Result<(), Refusal> {
    if ours == theirs {
        return Ok(());
    }
    Err(Refusal::Different { what, ours: ours.to_string(), theirs: theirs.to_string() })
}

/// Departures of owners that a table keeps, and as many of front nodes: half of the table stays free for members.
const DEPARTED_KEPT: usize = MEMBER_RECORDS_MAX / 4;
/// How long any departure is kept, in milliseconds: far longer than it takes to reach every member that is there.
const DEPARTED_KEPT_MS_MIN: u64 = 3_600_000;
const FORGOTTEN: &str = "a membership that ended long ago; start the node that tells of it with --join and an empty --data_dir";
/// A node that joins every second for thirty years has not come so far.
const EPOCH_MAX: u32 = 1 << 30;
/// Greatest pace, as of `--handoff_rate`.
pub const PACE_MAX: u32 = 10_000_000;

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::random::Random;

    pub const NOW_MS: u64 = 1_800_000_000_000;

    pub fn ring() -> RingRecord {
        RingRecord { written: Written::at(NOW_MS - 50_000), ..RingRecord::new(7, "test".into(), 1000, 2) }
    }

    pub fn record(name: &str, state: State, written_ms: u64) -> Record {
        Record {
            id: NodeId::new(name).unwrap(),
            epoch: 1,
            state,
            is_moving: false,
            is_front: false,
            written: Written::at(written_ms),
            asked: Written::at(written_ms),
            weight: 1,
            weight_next: 1,
            zone: String::new(),
            zone_next: String::new(),
            address: format!("{name}:11211"),
            incarnation: 1,
        }
    }

    pub fn table(records: &[Record]) -> Table {
        let mut table = Table::new(ring());
        records.iter().for_each(|record| assert!(table.put(record.clone(), NOW_MS).unwrap()));
        table
    }

    pub fn draw(random: &mut Random) -> Table {
        let (copies, next) = (1 + random.below(3) as u8, 1 + random.below(3) as u8);
        let mut table = Table::new(RingRecord { redundancy: copies, redundancy_next: next, ..ring() });
        table.ring.is_moving = copies != next && random.one_in(2);
        table.ring.written = Written::at(NOW_MS - 60_000 + random.below(4));
        (table.ring.pace, table.ring.paced) = (random.pick(&[None, Some(0), Some(9)]), Written(random.below(3)));
        for _ in 0..random.below(6) {
            let states = [State::Joining, State::Normal, State::Leaving, State::Left, State::Removed];
            let mut record = record(random.pick(&["a", "b", "c"]), random.pick(&states), NOW_MS - random.below(3));
            record.epoch = 1 + random.below(2) as u32;
            record.incarnation = random.below(3);
            record.is_moving = !record.state.is_terminal() && random.one_in(2);
            record.zone_next = random.pick(&["", "", "z"]).into();
            table.put(record, NOW_MS).unwrap();
        }
        table.pins = super::super::pins::tests::draw(random);
        for _ in 0..random.below(3) {
            let setting = Setting { written: Written(random.below(3)), value: random.pick(&["", "x", "y z"]).into() };
            table.settings.put(random.pick(&["a", "b"]), &setting);
        }
        table
    }

    fn merged(a: &Table, b: &Table) -> Table {
        let mut result = a.clone();
        result.merge(b, NOW_MS).unwrap();
        result
    }

    #[test]
    #[ignore = "slow"]
    fn tables_merge_to_the_same_whatever_comes_first() {
        let mut random = Random(5);
        for _ in 0..3000 {
            let (a, b, c) = (draw(&mut random), draw(&mut random), draw(&mut random));
            assert_eq!(merged(&a, &a), a, "idempotent");
            assert_eq!(merged(&a, &b), merged(&b, &a), "commutative");
            assert_eq!(merged(&merged(&a, &b), &c), merged(&a, &merged(&b, &c)), "associative");
            let both = merged(&a, &b);
            assert!(a.records().all(|record| !record.beats(both.get(record.id.as_str()).unwrap())), "nothing goes back");
            assert_eq!(both.digest() == a.digest(), both == a);
            assert_eq!(a.clone().merge(&b, NOW_MS).unwrap(), both != a, "it says whether it changed");
        }
    }

    #[test]
    fn who_was_removed_stays_out_until_it_joins_anew() {
        let mut table = table(&[record("a", State::Normal, NOW_MS - 100)]);
        assert!(table.put(record("a", State::Removed, NOW_MS - 99), NOW_MS).unwrap());
        assert!(!table.put(record("a", State::Normal, NOW_MS), NOW_MS).unwrap(), "a later stamp does not overrule it");
        let anew = Record { epoch: 2, ..record("a", State::Joining, NOW_MS - 98) };
        assert!(table.put(anew, NOW_MS).unwrap());
        assert!(!table.put(record("a", State::Removed, NOW_MS), NOW_MS).unwrap(), "that was the life before");
    }

    #[test]
    fn what_no_node_can_have_written_is_refused_and_named() {
        type Break = fn(&mut Record);
        let cases: [(Break, &str); 10] = [
            (|record| record.epoch = 0, "an epoch"),
            (|record| record.epoch = EPOCH_MAX + 1, "an epoch"),
            (|record| record.written = Written::at(NOW_MS + PEER_CLOCK_SKEW_MS_MAX + 1), "future"),
            (|record| record.asked = Written(record.written.0 + 1), "behind its stamp"),
            (|record| (record.state, record.is_moving) = (State::Left, true), "data that moves"),
            (|record| record.weight_next = WEIGHT_MAX + 1, "a weight above"),
            (|record| record.weight = 0, "comes or goes"),
            (|record| record.address.clear(), "an address"),
            (|record| record.zone = "a b".into(), "a zone"),
            (|record| record.zone = "z".repeat(MEMBER_TEXT_BYTES_MAX), "names beyond"),
        ];
        for (change, sentence) in cases {
            let mut broken = record("a", State::Normal, NOW_MS);
            assert_eq!(broken.check(NOW_MS), Ok(()));
            change(&mut broken);
            let mut table = table(&[]);
            let refusal = table.put(broken, NOW_MS).unwrap_err().to_string();
            assert!(refusal.contains(sentence) && refusal.contains("record of a"), "{refusal}");
            assert_eq!(table.records().len(), 0);
        }
        let edge = Record {
            written: Written(Written::at(NOW_MS + PEER_CLOCK_SKEW_MS_MAX + 1).0 - 1),
            ..record("a", State::Normal, 1)
        };
        assert_eq!(edge.check(NOW_MS), Ok(()), "the last stamp that a clock can have given");
    }

    #[test]
    fn another_ring_is_refused_as_a_whole() {
        let mut here = table(&[record("a", State::Normal, NOW_MS)]);
        let before = here.clone();
        type Break = fn(&mut Table);
        let cases: [(Break, &str); 4] = [
            (|table| table.ring.ring_id = 8, "ring 0000000000000008"),
            (|table| table.ring.buckets = 999, "999"),
            (|table| table.ring.name = "other".into(), "other"),
            (|table| table.ring.redundancy = 0, "copies"),
        ];
        for (change, sentence) in cases {
            let mut there = table(&[record("b", State::Normal, NOW_MS)]);
            change(&mut there);
            let refusal = here.merge(&there, NOW_MS).unwrap_err().to_string();
            assert!(refusal.contains(sentence), "{refusal}");
            assert_eq!(here, before);
        }
    }

    #[test]
    fn a_table_has_a_last_place() {
        let mut full = table(&[]);
        for number in 0..MEMBER_RECORDS_MAX {
            assert!(full.put(record(&format!("n{number}"), State::Normal, NOW_MS), NOW_MS).unwrap());
        }
        assert_eq!(full.put(record("more", State::Normal, NOW_MS), NOW_MS), Err(Refusal::TooMany));
        assert!(full.put(record("n0", State::Left, NOW_MS), NOW_MS).unwrap(), "who is there can still change");
        let other = table(&[record("more", State::Normal, NOW_MS)]);
        assert_eq!(full.merge(&other, NOW_MS), Err(Refusal::TooMany));
    }
}
