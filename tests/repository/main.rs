//! The repository's own promises: released paths still import, and `tests/run` installs the right tools.
//!
//! Lives here: tests that neither compute much nor start a server. Not here: the shape of the sources and of the manual (`tidy`).
#![allow(clippy::disallowed_methods)] // a test starts a script

#[path = "../../src/runtime/os/hang_guard.rs"]
mod hang_guard;
mod released;
mod setup;
