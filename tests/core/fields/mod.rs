//! Hashes whose fields expire, without a server. They cannot share a process with embedded nodes, the first of which changes the seed
//! of all tables.
//!
//! Lives here: a model with its own clock, and the stored bytes. Not here: running nodes (`node/switching/fields`).

mod formats;
mod model;
