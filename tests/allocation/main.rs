//! Allocations, counted by the allocator itself: the usual requests make none.
//!
//! This program has a counting allocator. The counts are those of one thread, so tests that run beside each other do not disturb them.
//!
//! Lives here: every test that reads these counts. Not here: tests that need no such allocator (`core`).
#![allow(clippy::disallowed_methods)] // a test may wait, read and connect

mod connection;
mod direct;
mod engine;
#[path = "../../src/runtime/os/hang_guard.rs"]
mod hang_guard;
mod protocol;
mod redis;
mod ring;
mod streams;

use support::counting::Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;
