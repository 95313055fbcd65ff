//! A cache node inside your Rust program. It is the same node that the program `pbcache` runs: it can serve memcached, Redis and HTTP
//! clients, join a ring, and keep its items on disk.
//!
//! ```
//! use pbcache::{Node, Ttl};
//!
//! let node = Node::builder().memory_mb(64).start()?;
//! let cache = node.client();
//! cache.set("greeting", "hello", Ttl::secs(300)).wait()?; // or `.await`, on any runtime
//! assert!(cache.get("greeting").wait()?.is_some());
//! # Ok::<(), pbcache::Error>(())
//! ```
//!
//! | to | begin at |
//! |---|---|
//! | start a node, standalone or in a ring | [`Node::builder`] |
//! | read and write items | [`Client`] |
//! | keep decoded objects in your process | [`Near`] |
//! | load missing keys from your database | [`Upstream`] |
//! | run a function where its key is | [`call::jobs`] |
//! | add a type of value with its own commands | [`call`], [`types`] |
//! | compute the owners of a key | [`placement`] |
//!
//! A node needs Linux. `default-features = false` leaves out the command line, the admin listener and S3.
//!
//! docs/embedding.md is the guide. To work on pbcache itself, read docs/architecture.md; `cargo doc --features internals` shows the inner modules.
// Without the program, much that only it calls is left over.
#![cfg_attr(not(feature = "program"), allow(dead_code, unused_imports))]

/// Gives a module the names that it had in earlier releases: see `compat`.
///
/// `internals` shows them, because the API check skips hidden paths and would take every move for a removal.
macro_rules! old_paths {
    ($($module:ident)::*) => {
        #[cfg(not(test))]
        #[cfg_attr(not(feature = "internals"), doc(hidden))]
        pub use crate::compat$(::$module)*::*;
    };
}

mod base;
pub mod call;
#[cfg_attr(not(feature = "internals"), doc(hidden))]
pub mod cluster;
#[cfg(not(test))]
mod compat;
// Unit tests have no old paths. Public there, it still keeps the items that only programs use from counting as dead code.
#[cfg(test)]
pub mod compat;
mod disk;
mod embed;
#[cfg_attr(not(feature = "internals"), doc(hidden))]
pub mod engine;
#[cfg_attr(not(feature = "internals"), doc(hidden))]
pub mod membership;
#[cfg_attr(not(feature = "internals"), doc(hidden))]
pub mod node;
#[cfg_attr(not(feature = "internals"), doc(hidden))]
pub mod observe;
mod script;
mod txn;
// Only the simulator sees it, so it may change with any release.
#[cfg(feature = "planted_faults")]
#[doc(hidden)]
pub mod ordered;
#[cfg(not(feature = "planted_faults"))]
pub(crate) mod ordered;
#[cfg_attr(not(feature = "internals"), doc(hidden))]
pub mod peer;
pub mod placement;
#[cfg_attr(not(feature = "internals"), doc(hidden))]
pub mod protocol;
#[cfg_attr(not(feature = "internals"), doc(hidden))]
pub mod runtime;
#[cfg_attr(not(feature = "internals"), doc(hidden))]
pub mod shard;
#[cfg(feature = "planted_faults")]
#[doc(hidden)]
pub mod testing;
pub mod types;
pub mod upstream;
pub(crate) mod users;

#[cfg(test)]
use self::base::random;
#[cfg_attr(not(feature = "internals"), doc(hidden))]
pub use self::base::{arena, buffer, command, key, latency, limits, metrics, routing, sync, time, version};
use self::base::{channel, logging, resp, statistic, value};
pub use self::embed::*;
pub use self::upstream::Upstream;

old_paths!();
