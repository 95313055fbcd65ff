//! The types that values may have, and the commands on them.
//!
//! ```text
//!   strings  bits  counts (HyperLogLog)       bytes as memcached's protocols have them
//!   hash     list  set    zset  stream        one folder each, over `collection`
//!   keys                                      what works on a key of any type
//!   geo      sort                             commands on the types above
//!   script                                    the rows of EVAL, whose Lua calls the other commands
//! ```
//!
//! Lives here: which types and commands a node has. Not here: where values lie (`engine`), how commands travel.

use std::sync::OnceLock;

use crate::call::builtin;
use crate::call::definition::Definition;
use crate::call::{Registry, Type};

pub mod bits;
pub(crate) mod blocking;
pub mod channel;
pub mod collection;
mod conflict;
pub mod counts;
mod geo;
pub mod glob;
mod growth;
pub mod hash;
pub mod keys;
pub mod list;
mod popping;
mod record;
mod script;
pub mod set;
mod sort;
pub(crate) mod stream;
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
    for (of, commands) in FAMILIES {
        registry.add(*of, &commands.iter().map(|command| command.spec).collect::<Vec<_>>());
    }
    registry.set_field_expiry(hash::expiring::FIELD_EXPIRY);
    registry.set_added_bytes(growth::added_bytes);
    registry
}

/// The definitions of the commands in [`registry`].
pub(crate) fn definitions() -> impl Iterator<Item = &'static Definition> {
    FAMILIES.iter().flat_map(|(_, commands)| *commands)
}

/// The commands in the order of their numbers, each family with the type that it brings.
const FAMILIES: &[(Option<Type>, &[Definition])] = &[
    (None, builtin::COMMANDS),
    (Some(string::TYPE), string::COMMANDS),
    (None, bits::COMMANDS),
    (None, counts::COMMANDS),
    (None, keys::COMMANDS),
    (None, transfer::COMMANDS),
    (None, record::COMMANDS),
    (None, channel::COMMANDS),
    (Some(hash::TYPE), hash::COMMANDS),
    (Some(list::TYPE), list::COMMANDS),
    (Some(set::TYPE), set::COMMANDS),
    (Some(zset::TYPE), zset::COMMANDS),
    (None, geo::COMMANDS),
    (None, sort::COMMANDS),
    (Some(stream::TYPE), stream::COMMANDS),
    (None, script::COMMANDS),
    (None, builtin::cluster::COMMANDS),
    (None, builtin::unsupported::COMMANDS),
    (None, builtin::users::COMMANDS),
    (None, crate::call::jobs::commands::COMMANDS),
    (Some(hash::expiring::TYPE), hash::expiring::COMMANDS),
    (None, builtin::sentinel::COMMANDS),
    (None, conflict::COMMANDS),
];
