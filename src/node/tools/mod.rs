//! Subcommands: `pbcache ring`, `top`, `health` and `backup` talk to a running node, `import` and `export` move its data,
//! `check` reads its folder, `man` and `completions` describe the program. `standby` is the program's wait after a takeover.
//!
//! Lives here: their arguments and their output. Not here: the node's answers (`ring::orders`, `admin`).

pub mod backup;
mod check;
mod columns;
#[doc(hidden)]
pub mod health;
pub mod operator;
pub mod reference;
#[doc(hidden)]
pub mod standby;
pub mod top;
#[doc(hidden)]
pub mod transfer;
mod usage;
