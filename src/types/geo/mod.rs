//! Places in a sorted set.
//!
//! Lives here: the rows. Not here: where values lie (`engine`).

use crate::call::definition::Definition;

pub(crate) const COMMANDS: &[Definition] = &[];
