//! The one description of a setting, from which `CONFIG GET`, `CONFIG SET` and `--redis_config` derive.
//!
//! ```text
//!   remembered("hz", Number(0, 500), "10")                       shows what was set last
//!   remembered("tracking-table-max-keys", ..).set(apply)         the same, and has an effect
//!   live("timeout", Number(..), |node, _| ..).set(apply)         shows what the node has
//! ```
//!
//! Lives here: how a row is written. Not here: the rows (`table`).

use super::values::Takes;
use crate::node::options::Options;
use crate::node::state::NodeState;

/// Reads a setting from the node, for a client whose database is at this place.
type Get = fn(&NodeState, u8) -> String;
/// Refuses a value that would make a client rely on something that the node does not do.
type Check = fn(&Options, &str) -> Result<(), &'static str>;

/// One setting.
#[derive(Clone, Copy)]
pub(super) struct Setting {
    pub name: &'static str,
    /// An older name; empty for none.
    pub alias: &'static str,
    pub takes: Takes,
    pub shows: Shows,
    pub check: Check,
    pub effect: Effect,
    /// The options that say it at the start, in place of `--redis_config`; empty for none.
    pub options: &'static str,
}

/// Where `CONFIG GET` finds a value.
#[derive(Clone, Copy)]
pub(super) enum Shows {
    /// The value that was set last, or this default.
    Remembered(&'static str),
    /// In the node. `CONFIG SET` keeps no copy, so this suits secrets too.
    Live(Get),
}

/// The action of `CONFIG SET` on a value that has passed its checks.
#[derive(Clone, Copy)]
pub(super) enum Effect {
    None,
    Sure(fn(&mut NodeState, &str)),
    /// It is undone, by the value that was shown before, if another setting of the same command fails.
    Fallible(fn(&mut NodeState, &str) -> Result<(), String>),
}

pub(super) const fn remembered(name: &'static str, takes: Takes, default: &'static str) -> Setting {
    let shows = Shows::Remembered(default);
    Setting { name, alias: "", takes, shows, check: |_, _| Ok(()), effect: Effect::None, options: "" }
}

pub(super) const fn live(name: &'static str, takes: Takes, get: Get) -> Setting {
    Setting { shows: Shows::Live(get), ..remembered(name, takes, "") }
}

impl Setting {
    pub const fn also(self, alias: &'static str) -> Self {
        Self { alias, ..self }
    }

    pub const fn check(self, check: Check) -> Self {
        Self { check, ..self }
    }

    pub const fn set(self, set: fn(&mut NodeState, &str)) -> Self {
        Self { effect: Effect::Sure(set), ..self }
    }

    pub const fn try_set(self, set: fn(&mut NodeState, &str) -> Result<(), String>) -> Self {
        Self { effect: Effect::Fallible(set), ..self }
    }

    /// For secrets too: none may stand on a command line.
    pub const fn instead(self, options: &'static str) -> Self {
        Self { options, ..self }
    }

    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        [self.name, self.alias].into_iter().filter(|name| !name.is_empty())
    }

    /// A value as it is shown afterwards, or why it is refused.
    pub fn accept(&self, options: &Options, text: &[u8]) -> Result<String, String> {
        let value = self.takes.read(text)?;
        (self.check)(options, &value)?;
        Ok(value)
    }

    pub fn apply(&self, node: &mut NodeState, value: &str) -> Result<(), String> {
        match self.effect {
            Effect::None => {}
            Effect::Sure(set) => set(node, value),
            Effect::Fallible(set) => set(node, value)?,
        }
        Ok(())
    }
}
