//! Runs a checker's cases in the set-ups that people run, and judges them by the list of known failures.
//!
//! Each checker runs a fixed share of its cases, and those that always fail. `PBCACHE_SETUPS=all` runs everything, and
//! `PBCACHE_CASE=TEXT` the cases whose names contain the text. A case outside database 0 is named `NAME@DATABASE`.
//!
//! Lives here: the share and the databases. Not here: the cases (`setups` below `transcripts`, `redis::differential` and
//! `redis::one_server::histories`), the nodes (`support::deployment`).

pub mod known_failures;

use support::deployment::Deployment;
use support::setups::{CACHE, Setup};

/// One test for each set-up, which calls a function with it.
macro_rules! in_each_setup {
    ($(#[$mark:meta])* $check:path) => {
        crate::setups::in_each_setup!(@one $(#[$mark])* cache, CACHE, $check);
        crate::setups::in_each_setup!(@one $(#[$mark])* store, STORE, $check);
        crate::setups::in_each_setup!(@one $(#[$mark])* mixed, MIXED, $check);
        crate::setups::in_each_setup!(@one $(#[$mark])* pool, POOL, $check);
        crate::setups::in_each_setup!(@one $(#[$mark])* cluster, CLUSTER, $check);
    };
    (@one $(#[$mark:meta])* $name:ident, $setup:ident, $check:path) => {
        #[test]
        $(#[$mark])*
        fn $name() {
            $check(support::setups::$setup);
        }
    };
}
pub(crate) use in_each_setup;

/// A database without options and without keys in every set-up.
pub const PLAIN_DATABASE: u8 = 5;

pub fn runs_all() -> bool {
    let value = std::env::var("PBCACHE_SETUPS").unwrap_or_default();
    assert!(value.is_empty() || value == "all", "PBCACHE_SETUPS is `all` or unset, not `{value}`");
    value == "all"
}

/// Database 0, and the one in which the set-up's users keep data.
pub fn databases(setup: &Setup) -> Vec<u8> {
    [0].into_iter().chain(setup.kept_database).chain(setup.redis_defaults.then_some(PLAIN_DATABASE)).collect()
}

pub fn case_name(name: &str, database: u8) -> String {
    if database == 0 { name.into() } else { format!("{name}@{database}") }
}

/// A number that depends only on the names, so that a new case moves no other one into the share or to another node. FNV-1a.
pub fn case_hash(setup: &Setup, case: &str) -> usize {
    let step = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    (setup.name.bytes().chain(case.bytes()).fold(0x811c_9dc5, step) >> 8) as usize
}

#[test]
fn a_reset_deletes_the_keys_of_a_test_and_leaves_the_cache_full() {
    let mut deployment = Deployment::start(CACHE);
    let mut client = deployment.connect(0, 0);
    let full_count: usize = client.ask("DBSIZE").parse().unwrap();
    assert_eq!(client.ask("SET key 1"), "OK");
    deployment.reset([0]);
    assert_eq!(client.ask("EXISTS key"), "0");
    assert!(client.ask("DBSIZE").parse::<usize>().unwrap() > full_count * 8 / 10);
}
