//! The last command of a connection, for `CLIENT LIST`: two bytes, so that noting it costs one store.
//!
//! Lives here: one numbering for both tables of commands. Not here: the tables (`table`, `call::Registry`).

use super::table::ROWS;
use crate::call::Registry;

/// A number of the registry, or a place in the parser's table from `FIRST_ROW` on.
#[derive(Clone, Copy, Debug)]
pub(in crate::protocol) struct LastCommand(u16);

impl LastCommand {
    /// Before the first command.
    pub const NONE: Self = Self(u16::MAX);

    /// The command at this place of the parser's table.
    #[inline]
    pub fn row(place: u32) -> Self {
        Self(FIRST_ROW + place as u16)
    }

    /// The command with this number in the registry.
    #[inline]
    pub fn call(number: u16) -> Self {
        Self(number)
    }

    /// Its name in lower case.
    pub fn name(self, registry: &Registry) -> Option<&'static str> {
        match self.0.checked_sub(FIRST_ROW) {
            Some(place) => ROWS.get(usize::from(place)).map(|row| row.name),
            None => registry.spec(self.0).map(|spec| spec.name),
        }
    }
}

const FIRST_ROW: u16 = 0xff00;
