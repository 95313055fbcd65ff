//! The process around a node: checks of the machine, the memory budget, the log, signals.
//!
//! Lives here: the error of a start, and the start of a thread. Not here: the order of the start (`Node::start_with`).

pub mod budget;
pub(super) mod ending;
pub mod host;
pub mod log_lines;
pub mod preflight;
pub mod process;
pub mod signals;
