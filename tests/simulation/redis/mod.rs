//! Redis commands in simulated rings.

mod fields;
mod queues;
mod scripts;
pub(crate) mod several;
mod streams;
pub(crate) mod typed;
