//! The engine, the protocols and whole cores in memory, without servers. These tests only compute, so this program is optimised.
//!
//! Lives here: laws and models of single components, and the fuzzer's targets. Not here: counts of allocations (`allocation`), rings
//! in virtual time (`simulation`), running nodes (`node`).
#![allow(clippy::disallowed_methods)] // a test may wait, read and connect

mod deadlines;
mod direct;
mod engine;
mod fields;
mod flash;
mod fuzz;
#[cfg(not(miri))]
#[path = "../../src/runtime/os/hang_guard.rs"]
mod hang_guard;
mod placement;
mod protocol;
mod ring_collections;
mod streams;
