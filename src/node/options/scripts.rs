//! The options of scripts.
//!
//! Lives here: their values and relations. Not here: names and bounds (`table`).

use super::Options;
use super::mistakes::Mistake;
use super::values::Values;

/// The options that only a [`Config`](super::Config) holds.
pub(super) const NAMES: &[&str] = &[];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ScriptOptions {}

impl ScriptOptions {
    pub(super) fn checked(_values: &Values<'_>, _options: &mut Options) -> Result<Self, Mistake> {
        Ok(Self {})
    }
}
