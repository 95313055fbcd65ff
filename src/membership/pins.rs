//! The pins of a member table: which keys lie on which nodes, now and next.
//!
//! ```text
//!   asked for: now = a, next = b  -->  moving  -->  done: now = next = b            unpinned: now = next = none
//!
//!   merge of two records of a scope:  the greater of (stamp, done?, moving?, rules)
//! ```
//!
//! All steps of a change have the stamp of its order, and any owner may write the next one: all write the same. The record of a scope that
//! was unpinned stays, or an old table would bring the pin back. When the table is full, an order drops such records and begins an *era*: the
//! pins of a later era replace all those of an earlier one.
//!
//! Lives here: records, their merge, their buckets. Not here: bytes (`codec`), the queue (`changes`), what a pin means (`placement`).

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;

use super::table::Written;
use crate::key::{self, Key, PARTITIONS_COUNT, TOGETHER, pins};
use crate::limits::{DATABASES_MAX, KEY_BYTES_MAX};
use crate::placement::{Holders, NodeId, Pin};

/// Records beyond which an order adds none.
pub(crate) const PINS_MAX: usize = 500;
/// Records of a table: orders at several nodes at once may pass `PINS_MAX`. A merge keeps the first ones.
pub(super) const RECORDS_MAX: usize = 576;
/// The names of a rule's nodes, with a byte between them. A record then has at most 920 bytes.
pub(crate) const NAMES_BYTES_MAX: usize = 320;

/// The keys that a pin covers. Where two have a bucket in common, the lesser one counts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Scope {
    /// The bucket of a record of database 0, by the routing part of its keys.
    Key(String),
    /// The pinned or `together` database at this place.
    Database(u8),
    /// First to last partition.
    Partitions(u16, u16),
}

/// Where the keys of a scope lie.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rule {
    pub(crate) holders: Holders,
    /// No other node stores them.
    pub(crate) is_only: bool,
}

/// The table's record of one scope.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PinRecord {
    pub(crate) scope: Scope,
    /// The rule that serves.
    pub(crate) now: Option<Rule>,
    /// The next rule; equal to `now` where it is to stay.
    pub(crate) next: Option<Rule>,
    /// The data moves for that.
    pub(crate) is_moving: bool,
    /// When it was asked for.
    pub(crate) written: Written,
}

/// All pins of a table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Pins {
    pub(super) era: Written,
    pub(super) records: BTreeMap<Scope, PinRecord>,
}

impl Scope {
    /// Its buckets in a ring of so many, in order.
    pub(crate) fn buckets(&self, count: u32) -> Vec<RangeInclusive<u32>> {
        let mut hashes: Vec<u64> = match *self {
            Self::Key(ref part) => vec![key::routing_hash(part.as_bytes())],
            Self::Database(place) if pins::is_pinned(place) => pins::hashes(place).collect(),
            Self::Database(place) => Key::named(b"", place).map(|key| key.hash).into_iter().collect(),
            Self::Partitions(first, last) => {
                let start = |partition: u16| (u64::from(partition) * u64::from(count)).div_ceil(PARTITIONS_COUNT.into()) as u32;
                let (first, end) = (start(first), start(last + 1));
                return (first < end).then(|| first..=end - 1).into_iter().collect();
            }
        };
        hashes.sort_unstable();
        hashes.dedup_by_key(|hash| key::bucket_of(*hash, count));
        hashes.into_iter().map(|hash| key::bucket_of(hash, count)).map(|bucket| bucket..=bucket).collect()
    }

    pub(crate) fn is_possible(&self) -> bool {
        match *self {
            Self::Key(ref part) => (1..=KEY_BYTES_MAX).contains(&part.len()) && !part.contains(char::is_control),
            Self::Database(place) => pins::is_pinned(place) || (TOGETHER..TOGETHER + DATABASES_MAX).contains(&place),
            Self::Partitions(first, last) => first <= last && u32::from(last) < PARTITIONS_COUNT,
        }
    }
}

/// As an order has it.
impl fmt::Display for Scope {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Key(ref part) => write!(formatter, "key {part}"),
            Self::Database(place @ TOGETHER..) => write!(formatter, "database {}", place - TOGETHER),
            Self::Database(place) => write!(formatter, "database {}", place.saturating_sub(pins::PLACE_FIRST) + 1),
            Self::Partitions(first, last) if first == last => write!(formatter, "partition {first}"),
            Self::Partitions(first, last) => write!(formatter, "partition {first}-{last}"),
        }
    }
}

impl Rule {
    /// The keys lie on these nodes; if `is_only`, on no other.
    pub fn new(holders: Holders, is_only: bool) -> Self {
        Self { holders, is_only }
    }

    /// Its nodes, or its zone.
    pub(crate) fn names(&self) -> Vec<&str> {
        match &self.holders {
            Holders::Ordered(ids) | Holders::Ranked(ids) => ids.iter().map(NodeId::as_str).collect(),
            Holders::Zone(zone) => vec![zone],
        }
    }

    /// Its nodes as `--to` has them.
    pub(crate) fn to(&self) -> String {
        let kind = if matches!(self.holders, Holders::Zone(_)) { "zone=" } else { "" };
        format!("{kind}{}", self.names().join(","))
    }

    pub(crate) fn is_possible(&self) -> bool {
        let names = self.names();
        (1..=NAMES_BYTES_MAX).contains(&names.join(",").len()) && names.iter().all(|name| NodeId::new(name).is_ok())
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}{}", self.to(), if self.is_only { " only" } else { "" })
    }
}

impl PinRecord {
    pub(crate) fn is_changing(&self) -> bool {
        self.now != self.next
    }

    /// The record when its change has ended.
    #[must_use]
    pub fn done(&self) -> Self {
        Self { now: self.next.clone(), is_moving: false, ..self.clone() }
    }

    fn rank(&self) -> impl Ord {
        (self.written, !self.is_changing(), self.is_moving, &self.next, &self.now)
    }
}

impl Pins {
    /// Whether the ring has never had a pin.
    pub fn is_unused(&self) -> bool {
        self.records.is_empty()
    }

    /// Also the records of scopes that were unpinned.
    pub fn all(&self) -> impl Iterator<Item = &PinRecord> {
        self.records.values()
    }

    /// The scopes that are pinned or about to be, by precedence.
    pub fn live(&self) -> impl Iterator<Item = &PinRecord> {
        self.records.values().filter(|record| record.now.is_some() || record.next.is_some())
    }

    pub fn get(&self, scope: &Scope) -> Option<&PinRecord> {
        self.records.get(scope)
    }

    /// The pins that serve, for a ring of so many buckets; for the scope `changed`, the next one.
    pub fn placed(&self, buckets: u32, changed: Option<&Scope>) -> Vec<Pin> {
        let pin = |record: &PinRecord| {
            let rule = if changed == Some(&record.scope) { record.next.as_ref()? } else { record.now.as_ref()? };
            Some(Pin::new(record.scope.buckets(buckets), rule.holders.clone(), rule.is_only))
        };
        self.live().filter_map(pin).collect()
    }

    /// Asks for another rule. The one that serves takes back what was asked for before.
    pub(super) fn ask(&mut self, scope: Scope, next: Option<Rule>, written: Written) {
        let now = self.get(&scope).and_then(|record| record.now.clone());
        if self.get(&scope).is_none() && self.records.len() >= PINS_MAX {
            self.era = written;
            self.records.retain(|_, record| record.now.is_some() || record.next.is_some());
        }
        self.put(&PinRecord { scope, now, next, is_moving: false, written });
    }

    /// Takes a record over if it beats what is here. Whether it did.
    pub(super) fn put(&mut self, record: &PinRecord) -> bool {
        if self.get(&record.scope).is_some_and(|here| here.rank() >= record.rank()) {
            return false;
        }
        self.records.insert(record.scope.clone(), record.clone());
        if self.records.len() > RECORDS_MAX {
            self.records.pop_last();
        }
        self.records.contains_key(&record.scope)
    }

    /// Takes over what beats what is here. Whether anything did.
    pub(super) fn merge(&mut self, other: &Self) -> bool {
        match other.era.cmp(&self.era) {
            std::cmp::Ordering::Less => false,
            std::cmp::Ordering::Equal => other.records.values().filter(|record| self.put(record)).count() > 0,
            std::cmp::Ordering::Greater => {
                self.clone_from(other);
                true
            }
        }
    }

    /// The greatest stamp.
    pub(super) fn written(&self) -> Written {
        self.records.values().map(|record| record.written).fold(self.era, Written::max)
    }

    /// Names a defect that no node can have written before `latest`, if there is one.
    pub(super) fn impossible(&self, latest: Written) -> Option<&'static str> {
        let of = |record: &PinRecord| match () {
            () if !record.scope.is_possible() => Some("a pin of keys that no ring has"),
            () if !record.now.iter().chain(&record.next).all(Rule::is_possible) => Some("a pin to names beyond their bounds"),
            () if record.is_moving && !record.is_changing() => Some("data that moves for no change"),
            () => None,
        };
        self.records.values().find_map(of).or((self.written() >= latest).then_some("a stamp of the future"))
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::super::changes;
    use super::super::table::tests::{NOW_MS, record, table};
    use super::super::table::{State, Table};
    use super::*;
    use crate::random::Random;

    pub fn to(names: &[&str], is_only: bool) -> Option<Rule> {
        Some(Rule::new(Holders::Ranked(names.iter().map(|name| NodeId::new(name).unwrap()).collect()), is_only))
    }

    pub fn draw(random: &mut Random) -> Pins {
        let scopes = [Scope::Key("k".into()), Scope::Database(130), Scope::Partitions(0, 9), Scope::Partitions(5, 4095)];
        let rules = [None, to(&["a"], true), to(&["a", "b"], false), Some(Rule::new(Holders::Zone("z".into()), true))];
        let mut pins = Pins::default();
        for _ in 0..random.below(5) {
            let [now, next] = [0; 2].map(|_| rules[random.below(4) as usize].clone());
            let (scope, is_moving) = (scopes[random.below(4) as usize].clone(), now != next && random.one_in(2));
            pins.put(&PinRecord { scope, now, next, is_moving, written: Written::at(NOW_MS - random.below(2)) });
            pins.era = Written(random.below(8) / 7);
        }
        pins
    }

    fn two_nodes() -> Table {
        table(&[record("a", State::Normal, NOW_MS), record("b", State::Normal, NOW_MS)])
    }

    #[test]
    fn pins_change_one_at_a_time_and_a_late_step_changes_nothing() {
        let (mut table, key) = (two_nodes(), Scope::Key("k".into()));
        table.ask_pin(Scope::Partitions(1, 200), to(&["a"], false), NOW_MS).unwrap();
        table.ask_pin(key.clone(), to(&["b"], true), NOW_MS).unwrap();
        let counts = |table: &Table| changes::pins(table).map(|pins| pins.len());
        assert_eq!((changes::queue(&table).len(), counts(&table)), (2, [0, 1]));
        let asked = changes::first_pin(&table).unwrap().clone();
        assert_eq!(asked.scope, Scope::Partitions(1, 200));
        assert!(table.put_pin(&asked.done()) && !table.put_pin(&PinRecord { is_moving: true, ..asked }));
        assert_eq!(counts(&table), [1, 2]);
        table.ask_pin(key, None, NOW_MS).unwrap();
        assert_eq!((changes::queue(&table).len(), counts(&table)), (0, [1, 1]), "cancelled");
    }

    #[test]
    fn a_full_table_forgets_what_was_unpinned_and_an_old_one_does_not_bring_it_back() {
        let (mut table, key) = (two_nodes(), |number: usize| Scope::Key(format!("k{number}")));
        (0..PINS_MAX).for_each(|number| table.ask_pin(key(number), to(&["a"], false), NOW_MS).unwrap());
        let old = table.clone();
        assert!(table.ask_pin(key(PINS_MAX), to(&["a"], false), NOW_MS).is_err() && table == old);
        table.ask_pin(key(0), None, NOW_MS).unwrap();
        table.ask_pin(key(PINS_MAX), to(&["a"], false), NOW_MS).unwrap();
        assert_eq!((table.merge(&old, NOW_MS), table.pins().get(&key(0))), (Ok(false), None));
    }
}
