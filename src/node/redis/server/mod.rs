//! The commands about the node that the control thread answers at once, from figures and tables.
//!
//! Lives here: the commands of a few lines. Not here: the choice between the commands (`dispatch`), walks over keys (`keyspace`).

pub(super) mod absent;
pub mod access;
mod arguments;
pub mod clients;
pub mod commands;
pub mod config;
pub mod info;
pub mod slow;
