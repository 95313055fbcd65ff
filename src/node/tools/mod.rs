//! Subcommands: `pbcache ring` and `top` talk to a running node, `man` and `completions` describe the program.
//!
//! Lives here: their arguments and their output. Not here: the node's answers (`ring::orders`, `admin`).

mod columns;
pub mod operator;
pub mod reference;
pub mod top;
mod usage;
