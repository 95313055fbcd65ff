//! Patterns of keys and channels, under the path that programs import.
//!
//! Lives here: the name. Not here: the matching, which `users` needs too (`call::glob`).

pub use crate::call::glob::matches;
