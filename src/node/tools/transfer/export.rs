//! `pbcache export`.
//!
//! Lives here: its entry point. Not here: its command line (`arguments`).

use super::arguments::Export;

pub(super) fn run(_export: &Export) -> Result<(), String> {
    Err("this build cannot export; use DUMP".into())
}
