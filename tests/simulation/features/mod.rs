//! Optional features in simulated rings, each with its own invariant.

mod conflicts;
mod jobs;
mod loads;
mod losers;
mod near;
pub(crate) mod records;
pub(crate) mod saved;
