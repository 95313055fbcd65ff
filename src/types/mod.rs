//! The types that values may have, and the commands on them.
//!
//! ```text
//!   strings  bits  counts (HyperLogLog)       bytes as memcached's doors have them
//!   hash     list  set    zset                one folder each, over `collection`
//!   keys                                      what works on a key of any type
//! ```
//!
//! Lives here: which types and commands a node has. Not here: where values lie (`engine`), how commands travel.

use std::sync::OnceLock;

use crate::call::{Registry, server};

pub mod bits;
pub mod channel;
pub mod collection;
pub mod counts;
pub mod glob;
pub mod hash;
pub mod holding;
pub mod keys;
pub mod list;
mod popping;
pub mod set;
pub mod several;
pub mod string;
pub mod transfer;
pub mod type_laws;
pub mod zset;

old_paths!(types);

/// All types and commands that are built in, made once.
pub fn built_in() -> &'static Registry {
    static BUILT_IN: OnceLock<Registry> = OnceLock::new();
    BUILT_IN.get_or_init(registry)
}

/// The same, for a program that adds its own.
pub fn registry() -> Registry {
    let mut registry = Registry::new();
    registry.add(None, server::SPECS);
    registry.add(Some(string::TYPE), string::SPECS);
    registry.add(None, bits::SPECS);
    registry.add(None, counts::SPECS);
    registry.add(None, keys::SPECS);
    registry.add(None, transfer::SPECS);
    registry.add(None, channel::SPECS);
    registry.add(Some(hash::TYPE), hash::SPECS);
    registry.add(Some(list::TYPE), list::SPECS);
    registry.add(Some(set::TYPE), set::SPECS);
    registry.add(Some(zset::TYPE), zset::SPECS);
    registry
}
