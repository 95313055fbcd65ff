//! The lowest layer: bounds, keys, time, memory, a command and its reply, counters.
//!
//! The crate's root re-exports these modules, so their paths have no `base`: write `crate::limits`.
//!
//! Lives here: modules that import nothing outside this folder. Not here: types of one feature (`call`, `upstream`, `users`).

pub mod arena;
pub mod buffer;
pub(crate) mod channel;
pub mod command;
pub mod key;
pub mod latency;
pub mod limits;
pub(crate) mod logging;
pub mod metrics;
#[cfg(test)]
pub(crate) mod random;
pub(crate) mod resp;
pub mod routing;
pub(crate) mod statistic;
pub mod sync;
pub mod time;
pub(crate) mod value;
pub mod version;
