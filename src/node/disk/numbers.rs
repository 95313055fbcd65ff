//! The numbers of databases over a restart.
//!
//! A key holds the place of its database. SWAPDB changes which number stands for a place, and `--database` which places there are.
//!
//! Lives here: saving and restoring the numbers. Not here: moving keys (`shard::Loader`).

use crate::call::databases::Databases;
use crate::limits::DATABASES_MAX;

/// The place of each database, by its number.
pub fn places(databases: &Databases) -> Vec<u8> {
    (0..DATABASES_MAX).map(|number| databases.place_of(number)).collect()
}

/// Gives each number of a new node its saved place, if that place has the properties that the number is to have.
///
/// Returns the old and the new place of every other database: their keys must move while they are loaded.
pub fn restore(databases: &Databases, saved: &[u8]) -> Vec<(u8, u8)> {
    let numbered = || (0..DATABASES_MAX).zip(saved.iter().copied());
    for (number, place) in numbered() {
        let holder = (0..DATABASES_MAX).find(|other| databases.place_of(*other) == place && !databases.is_pinned(number));
        if let Some(holder) = holder.filter(|holder| databases.properties_of(*holder) == databases.properties_of(number)) {
            databases.swap(number, holder);
        }
    }
    numbered().map(|(number, place)| (place, databases.place_of(number))).filter(|(old, new)| old != new).collect()
}
