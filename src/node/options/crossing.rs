//! `--crossing`: how a core serves a key of another core.
//!
//! Lives here: its value. Not here: its name and words (`table`), its effect (`runtime::mesh::access`).

use super::values::Values;
use crate::runtime::mesh::Crossing;

/// The options that only a [`Config`](super::Config) holds.
pub(super) const NAMES: &[&str] = &["crossing"];

pub(super) fn checked(values: &Values<'_>) -> Crossing {
    values.text("crossing").and_then(Crossing::named).unwrap_or_default()
}
