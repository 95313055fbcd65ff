//! The databases of a node, and the one in which memcached clients find a name.
//!
//! Lives here: reading these from `stats settings`. Not here: the rules themselves (`call::databases`).

use std::collections::{BTreeMap, BTreeSet};

use crate::call::databases::ordered::OrderedKeys;
use crate::call::databases::pins::Pinned;
use crate::limits::DATABASES_MAX;
use crate::node::tools::transfer::memcached::client::Client;

pub(in crate::node::tools::transfer) struct Layout {
    pub databases_count: u8,
    /// `--database 0=together`: the keys of memcached and HTTP clients have no database, unless a prefix gives them one.
    pub is_apart: bool,
    ordered: OrderedKeys,
    pinned: Pinned,
}

impl Layout {
    /// An older release lacks some of the settings, and then their features too.
    pub fn of(client: &mut Client) -> Result<Self, String> {
        let settings = client.stats("settings")?;
        let list = |name: &str| settings.get(name).filter(|list| *list != "none").into_iter().flat_map(|list| list.split(','));
        let (mut ordered, mut prefixes) = (BTreeSet::new(), BTreeMap::new());
        for (number, rule) in list("pbcache_database").filter_map(|rule| rule.split_once('=')) {
            let Some(number) = number.parse().ok().filter(|number| *number < DATABASES_MAX) else { continue };
            ordered.extend((rule == "ordered").then_some(number));
            prefixes.extend(rule.strip_prefix("prefix=").map(|prefix| (prefix.to_string(), number)));
        }
        Ok(Self {
            databases_count: list("pbcache_databases").find_map(|count| count.parse().ok()).unwrap_or(DATABASES_DEFAULT),
            is_apart: list("pbcache_database").any(|rule| rule == "0=together"),
            ordered: OrderedKeys::new(&ordered, list("pbcache_ordered_prefix").map(String::from).collect(), 0),
            pinned: Pinned::new(prefixes.values().copied().collect(), prefixes),
        })
    }

    pub fn is_ordered(&self, database: u8) -> bool {
        self.ordered.has(database)
    }

    pub fn database_of_memcached(&self, name: &[u8]) -> Option<u8> {
        let by_prefix = self.ordered.by_prefix(name).or_else(|| self.pinned.number_of(name));
        by_prefix.or((!self.is_apart).then_some(0))
    }
}

/// The warning of a tool that reads such a node through its databases.
pub(in crate::node::tools::transfer) const APART: &str =
    "the keys of memcached and HTTP clients are left out: with --database 0=together they are in no database";
const DATABASES_DEFAULT: u8 = 16;
