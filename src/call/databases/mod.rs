//! Maps the database numbers of Redis clients to database ids, which the code calls *places*.
//!
//! ```text
//!   number:   0  1  2  3      SWAPDB 0 2      0  1  2  3
//!   place:    0  1  2  3         -->          2  1  0  3        the id is a part of each stored key, and never changes
//! ```
//!
//! A database whose keys share a core (`--database N=together`) has an id from 128 on, and a pinned one from 113 on: see `key`.
//! The cores also look up here whether a database is *kept*, that is, exempt from eviction.
//!
//! Submodules: `ordered` and `pins` tell which keys are ordered or pinned, `hash_tag` checks that the ordered keys of a request
//! share a tag, and `records` tells which keys form a record.
//!
//! Lives here: the map from numbers to ids. Not here: the execution of `SWAPDB` (`node::redis::txn`).

pub(crate) mod hash_tag;
pub(crate) mod ordered;
pub(crate) mod pins;
pub(crate) mod records;

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard};

use self::ordered::{OrderedKeys, SharedOrderedKeys};
use self::pins::Pinned;
use crate::key::{self, TOGETHER};
use crate::limits::DATABASES_MAX;
use crate::sync::lock;

/// The map from database numbers to ids. All cores of a node share it.
#[derive(Debug)]
pub struct Databases {
    places: [AtomicU8; COUNT_MAX],
    /// By id: whether the database's items stay until they are deleted or expire.
    kept: [AtomicBool; COUNT_MAX],
    /// `--databases`.
    pub(crate) count: u8,
    /// `--redis_cluster`.
    is_cluster: bool,
    pub(crate) pinned: Pinned,
    pub(crate) ordered: SharedOrderedKeys,
    /// The node has admitted another node to its ring, so the numbers are fixed. Locked during a `SWAPDB`.
    has_company: Mutex<bool>,
}

/// The properties that `--database` gives to a database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Properties {
    /// All of its keys are on one core.
    pub is_together: bool,
    /// None of its items is ever evicted.
    pub is_kept: bool,
}

/// A number that `SWAPDB` has mapped to the id of another database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Exchanged {
    pub number: u8,
    pub place: u8,
}

impl Exchanged {
    /// Explains why `node` cannot be in a ring. The `SWAPDB` in the message gives one more number its own id back.
    pub fn refusal(self, node: &str) -> String {
        let (number, other) = (self.number, self.place % TOGETHER);
        format!(
            "{node} has exchanged databases, which a ring cannot follow; undo that with SWAPDB {number} {other} while it is alone"
        )
    }
}

/// Writes the properties in the syntax of `--database`.
impl fmt::Display for Properties {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match (self.is_together, self.is_kept) {
            (true, true) => "together,keep",
            (true, false) => "together",
            (false, true) => "keep",
            (false, false) => "nothing",
        })
    }
}

impl Databases {
    /// Maps every number to the equal id.
    pub const fn new() -> Self {
        let mut places = [const { AtomicU8::new(0) }; COUNT_MAX];
        let mut number = 0;
        while number < COUNT_MAX {
            places[number] = AtomicU8::new(number as u8);
            number += 1;
        }
        Self {
            places,
            kept: [const { AtomicBool::new(false) }; COUNT_MAX],
            count: super::DATABASES_USUAL,
            is_cluster: false,
            pinned: Pinned::NONE,
            ordered: SharedOrderedKeys::new(OrderedKeys::NONE),
            has_company: Mutex::new(false),
        }
    }

    /// Creates a map in which these numbers have these properties. The numbers must be below `limits::DATABASES_MAX`.
    pub fn with(properties: impl IntoIterator<Item = (u8, Properties)>) -> Self {
        let databases = Self::new();
        properties.into_iter().for_each(|(number, properties)| databases.set_properties(number, properties));
        databases
    }

    /// Gives a database that has no keys these properties. The engines must then be told by `Engine::number`.
    pub(crate) fn set_properties(&self, number: u8, Properties { is_together, is_kept }: Properties) {
        assert!(number < DATABASES_MAX);
        let place = if is_together { TOGETHER + number } else { number };
        self.kept[usize::from(place)].store(is_kept, Relaxed);
        self.places[usize::from(number)].store(place, Relaxed);
    }

    /// Gives these databases the ids of pinned databases.
    pub(crate) fn with_pinned(mut self, pinned: Pinned) -> Self {
        for number in pinned.numbers() {
            self.kept.swap(usize::from(number), usize::from(key::pins::place_of(number)));
            self.places[usize::from(number)] = AtomicU8::new(key::pins::place_of(number));
        }
        Self { pinned, ..self }
    }

    /// Exempts the losers of conflicts from eviction. The engines must then be told by `Engine::number`.
    pub(crate) fn keep_losers(&self) {
        self.kept[usize::from(key::losers::PLACE)].store(true, Relaxed);
    }

    /// Marks these databases as ordered.
    pub(crate) fn with_ordered(self, ordered: OrderedKeys) -> Self {
        Self { ordered: SharedOrderedKeys::new(ordered), ..self }
    }

    /// Whether a number maps to a pinned database. Such a number is never remapped, because pins and prefixes name it.
    pub(crate) fn is_pinned(&self, number: u8) -> bool {
        key::pins::is_pinned(self.place_of(number))
    }

    /// Whether a number must keep its id, because pins, prefixes or Raft groups name it. Ordered prefixes apply to the id 0.
    pub(crate) fn is_bound(&self, number: u8) -> bool {
        self.is_pinned(number)
            || self.ordered.has(self.place_of(number))
            || (number == 0 && !self.ordered.prefixes().is_empty())
    }

    /// Returns each number that SWAPDB has mapped to another database's id, with that id.
    pub(crate) fn exchanged(&self) -> Vec<Exchanged> {
        let numbered = (0..DATABASES_MAX).map(|number| Exchanged { number, place: self.place_of(number) });
        numbered.filter(|&Exchanged { number, place }| !key::pins::is_pinned(place) && place % TOGETHER != number).collect()
    }

    /// Keeps other nodes from joining while numbers are exchanged. Returns `None` if one has already been admitted.
    pub(crate) fn begin_exchange(&self) -> Option<MutexGuard<'_, bool>> {
        Some(lock(&self.has_company)).filter(|has_company| !**has_company)
    }

    /// Checks whether another node may join this standalone node. It would know exchanged databases by other numbers.
    ///
    /// # Errors
    /// A sentence, without its full stop, that says how to undo the exchange.
    pub(crate) fn check_company(&self) -> Result<(), String> {
        self.exchanged().first().map_or(Ok(()), |exchanged| Err(exchanged.refusal("the ring's only node")))
    }

    /// Calls `check_company`, and on success forbids all further exchanges of numbers.
    pub(crate) fn admit_company(&self) -> Result<(), String> {
        let mut has_company = lock(&self.has_company);
        self.check_company().inspect(|()| *has_company = true)
    }

    /// Sets whether clients see database 0 as the slots of a Redis cluster.
    pub(crate) fn in_cluster(self, is_cluster: bool) -> Self {
        Self { is_cluster, ..self }
    }

    pub(crate) fn is_cluster(&self) -> bool {
        self.is_cluster
    }

    /// The mode that `HELLO` and `INFO` report.
    pub(crate) fn mode(&self) -> &'static str {
        if self.is_cluster { "cluster" } else { "standalone" }
    }

    /// Sets the number of databases that clients may select.
    pub(crate) fn limited_to(self, count: u8) -> Self {
        Self { count, ..self }
    }

    /// Whether the items of the database with this id are never evicted.
    #[inline]
    pub fn is_kept(&self, place: u8) -> bool {
        self.kept[usize::from(place)].load(Relaxed)
    }

    /// Whether the items of some database are never evicted.
    pub fn keep_any(&self) -> bool {
        self.kept.iter().any(|is_kept| is_kept.load(Relaxed))
    }

    /// Returns the current properties of the database with this number.
    pub fn properties_of(&self, number: u8) -> Properties {
        let place = self.place_of(number);
        Properties { is_together: place >= TOGETHER, is_kept: self.is_kept(place) }
    }

    /// Returns a default map, for programs that exchange no databases.
    pub fn plain() -> &'static Self {
        static PLAIN: Databases = Databases::new();
        &PLAIN
    }

    /// Returns the id of the database with this number.
    pub fn place_of(&self, number: u8) -> u8 {
        self.places[usize::from(number)].load(Relaxed)
    }

    /// Whether Redis clients can select the database with this id. With `--database 0=together`, only other clients use the id 0.
    #[inline]
    pub(crate) fn has_number(&self, place: u8) -> bool {
        place != 0 || self.place_of(0) < TOGETHER
    }

    /// Returns the number by which clients know the database with this id.
    pub fn number_of(&self, place: u8) -> u8 {
        self.places.iter().position(|own| own.load(Relaxed) == place).unwrap_or_default() as u8
    }

    /// Exchanges the ids of two numbers, which must have the same properties. No other thread may call this at the same time.
    pub fn swap(&self, one: u8, other: u8) {
        let place = self.place_of(one);
        self.places[usize::from(one)].store(self.place_of(other), Relaxed);
        self.places[usize::from(other)].store(place, Relaxed);
    }
}

/// Maps an id through an exchange of the ids `one` and `other`. Any third id stays the same.
pub fn swapped(place: u8, (one, other): (u8, u8)) -> u8 {
    match place {
        place if place == one => other,
        place if place == other => one,
        place => place,
    }
}

impl Default for Databases {
    fn default() -> Self {
        Self::new()
    }
}

/// The count of possible database numbers.
const COUNT_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn properties_belong_to_places_and_numbers_find_them() {
        let (together, kept) =
            (Properties { is_together: true, is_kept: true }, Properties { is_together: false, is_kept: true });
        let databases = Databases::with([(1, together), (3, kept), (111, together)]);
        assert_eq!([0, 1, 2, 3, 111].map(|number| databases.place_of(number)), [0, 129, 2, 3, 239]);
        assert_eq!([0, 129, 2, 3, 239].map(|place| databases.number_of(place)), [0, 1, 2, 3, 111]);
        assert_eq!(
            [0, 1, 2, 3].map(|number| databases.properties_of(number)),
            [Properties::default(), together, Properties::default(), kept]
        );
        assert!(databases.keep_any() && !Databases::plain().keep_any());
        databases.swap(1, 111);
        assert_eq!((databases.properties_of(1), databases.number_of(129)), (together, 111));
    }

    #[test]
    fn two_exchanges_of_the_same_numbers_change_nothing() {
        let databases = Databases::new();
        databases.swap(0, 2);
        databases.swap(2, 5);
        assert_eq!([0, 1, 2, 5].map(|number| databases.place_of(number)), [2, 1, 5, 0]);
        assert_eq!([0, 1, 2, 5].map(|place| databases.number_of(place)), [5, 1, 0, 2]);
        databases.swap(2, 5);
        databases.swap(0, 2);
        assert!((0..=255).all(|number| databases.place_of(number) == number && databases.number_of(number) == number));
    }
}
