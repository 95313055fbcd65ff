//! Rebuilds what a core knew of a split from its hints, which outlive a restart.
//!
//! ```text
//!   a hint with a version of this core  -->  its node has been absent since then
//!                                       -->  a run, if that node ranks before this one
//! ```
//!
//! The version that a run has replaced is not in the log. So a write that built on the other node's, as it may through a third node,
//! counts as a conflict too: a loser too many, rather than one too few.
//!
//! Lives here: this step. Not here: the hints' log (`disk::hint_log`), the verdict (`conflicts`).

use super::own_writes::written;
use super::runs::Written;
use crate::cluster::Turn;
use crate::cluster::view::PeerId;
use crate::key::{Key, losers};
use crate::version::Version;

/// This core has loaded its items and hints.
pub(in crate::cluster) fn on_restored(turn: &mut Turn<'_>) {
    for &node in turn.cluster.links.everyone().iter() {
        // The oldest hint comes first, and begins the absence.
        for key in turn.cluster.hints.target(node).subjects().keys {
            let Some(hint) = turn.cluster.hints.get(node, &key) else { continue };
            if turn.engine.may_have_given(hint.version) && !losers::is_key(&key) {
                note_write(turn, node, &Key::new(&key), hint.version);
            }
        }
    }
}

fn note_write(turn: &mut Turn<'_>, node: PeerId, key: &Key<'_>, version: Version) {
    let (link, view) = (turn.cluster.links.link_of(node, key.hash, turn.buckets()), &turn.cluster.view);
    let has_stood_in = view.ranking(turn.bucket_of(key.hash)).take_while(|&other| other != view.me).any(|other| other == node);
    turn.cluster.splits.absences.begin(link, version.previous());
    if !has_stood_in {
        return;
    }
    let here = turn.engine.header_of(key, turn.now).map(|here| written(&here)).filter(|here| here.version == version);
    let last = here.unwrap_or(Written { version, cas: version.bits(), is_deleted: false });
    let (bytes_max, splits) = (turn.cluster.options.handoff_bytes_max / 4, &mut turn.cluster.splits);
    if !splits.runs.add(link, key, (Version::NONE, last), bytes_max) {
        splits.report.note_unchecked();
    }
}
