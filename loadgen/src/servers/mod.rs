//! The servers under test: their addresses, their processes, and the questions that loadgen asks beside its load.
//!
//! Lives here: one file for each of these. Not here: the load (`work`, `lane`), its protocols (`doors`).

pub mod access;
pub mod ring;
pub mod server;
pub mod shards;
pub mod stats;
pub mod target;
pub mod usage;
