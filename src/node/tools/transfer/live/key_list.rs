//! The keys that the switch has yet to compare, in a spool.
//!
//!   | database 8 B | length 8 B | name | ...
//!
//! Lives here: the list. Not here: which keys enter it (`stream`, `switch`).

use std::collections::HashSet;
use std::io::{self, BufReader, Read, Write};

use xxhash_rust::xxh3::xxh3_128_with_seed;

use crate::node::tools::transfer::Stop;
use crate::node::tools::transfer::spool::{self, Section, Spool};

pub(super) struct Listed {
    /// The number at the source.
    pub database: u64,
    pub name: Vec<u8>,
}

#[derive(Default)]
pub(super) struct KeyList {
    spool: Spool,
    /// The hashes of the first keys, so that a hot key is listed once. Later keys may be listed twice, which only costs time.
    hashes: HashSet<u128, ahash::RandomState>,
    count: u64,
    /// A command has changed keys that it does not name, so all keys must be compared.
    pub is_everything: bool,
}

impl KeyList {
    pub fn add(&mut self, database: u64, name: &[u8]) -> Result<(), Stop> {
        let hash = xxh3_128_with_seed(name, database);
        if self.hashes.contains(&hash) {
            return Ok(());
        }
        if self.hashes.len() < HASHES_MAX {
            self.hashes.insert(hash);
        }
        self.count += 1;
        let head = [database, name.len() as u64].map(u64::to_le_bytes);
        self.spool.write_all(head.as_flattened()).and_then(|()| self.spool.write_all(name)).map_err(spool::failure)
    }

    pub fn count(&self) -> u64 {
        self.count
    }

    pub fn into_keys(self) -> impl Iterator<Item = Result<Listed, Stop>> {
        let mut input = BufReader::new(Section { range: 0..self.spool.size(), spool: self.spool });
        let mut read = move || -> io::Result<Listed> {
            let mut head = [[0; 8]; 2];
            input.read_exact(head.as_flattened_mut())?;
            let [database, length] = head.map(u64::from_le_bytes);
            let mut name = vec![0; length as usize];
            input.read_exact(&mut name)?;
            Ok(Listed { database, name })
        };
        (0..self.count).map(move |_| read().map_err(spool::failure))
    }
}

/// 4.5 MB of table.
const HASHES_MAX: usize = 200_000;
