//! Subcommands that talk to a running node: `pbcache ring` and `pbcache top`.
//!
//! Lives here: their arguments and their output. Not here: the node's answers (`ring::orders`, `admin`).

pub mod operator;
pub mod top;
