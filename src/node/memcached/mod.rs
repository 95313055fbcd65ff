//! Commands of memcached clients that concern the node and not a key: `stats`, `flush_all`, `watch`, `lru_crawler` and their relatives.
//!
//! Lives here: from a command to its reply. Not here: parsing (`protocol::text`), effects that other protocols share (`node::state`).

pub mod stats;
pub mod tuning;
pub mod watch;
