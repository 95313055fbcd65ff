//! Redis clients in a ring of real nodes.

mod channels;
pub(crate) mod collections;
mod databases;
mod fields;
mod long_keys;
mod moves;
pub(crate) mod msets;
mod one_address;
mod partial_copies;
mod placement;
mod scripts;
mod sentinel;
mod slots;
mod streams;
mod tracking;
mod transactions;
mod waiting;
