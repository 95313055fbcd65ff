//! Connections and keys on a node with several cores.

mod balance;
mod crossing;
mod one_path;
mod sleep;
mod steering;
mod streams;
