//! Code that several test programs, benches or examples' tests share.
//!
//! `CARGO_MANIFEST_DIR` is this folder here, so the programs find their data themselves. The library's unit tests do not use this
//! crate: it would link a second copy of the library, with other types and the same exported symbol.
//!
//! Lives here: nodes, rings, waits, fixtures, models, clients and shared stories. Not here: tests, and code that only one program uses.
#![allow(clippy::disallowed_methods)] // a test may wait, read and connect

#[cfg(feature = "planted_faults")]
pub mod bare;
pub mod bare_ring;
pub mod counting;
pub mod deployment;
pub mod linearizable;
pub mod lookaside;
pub mod mock_upstream;
pub mod node;
pub mod original;
#[cfg(feature = "planted_faults")]
pub mod pair;
pub mod ports;
pub mod process;
pub mod protocol;
#[allow(clippy::should_implement_trait)] // `next` never ends
#[path = "../../src/base/random.rs"]
pub mod random;
pub mod redis;
pub mod redis_data;
pub mod redis_server;
pub mod ring;
pub mod signals;
pub mod skip;
pub mod stories;
pub mod transcript;
pub mod uring;
pub mod wait;
pub mod watchdog;
pub mod ways;

pub use setups;
