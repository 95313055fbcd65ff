//! Stories of Redis clients that hold for a lone node and for a ring alike. Each takes the addresses of running nodes.
//!
//! Lives here: the stories. Not here: the nodes and the tests that tell the stories (`tests/node`, `tests/cluster`).

pub mod fields;
pub mod long_keys;
pub mod mix;
pub mod newer_streams;
pub mod ordered;
pub mod postponed;
pub mod queues;
pub mod quiet;
pub mod scripts;
pub mod streams;
