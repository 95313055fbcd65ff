//! How far the nodes are with a view: who has taken it over, and who has all that it is to own.
//!
//! ```text
//!   install --> what is coordinated here was begun under the view before: unsettled until it has ended
//!   DONE, under our view:   SETTLED    nothing of before is under way there       GAVE ALL   it has brought this core all that the change gives
//!                           WHOLE      that core has all that it is to own
//!
//!   all have settled     --> this core may coordinate what another one did before, once the writes that it passed on are answered: two never do at once
//!   all have given all   --> this core is whole, and says so
//! ```
//!
//! A node that is away is not waited for: it is told of the view when it is back, and its leases have ended by then.
//!
//! Lives here: what others have reported under this view, and what is left of the one before. Not here: which view comes next
//! (`membership`), what is brought to whom (`handoff`).

use std::collections::VecDeque;
use std::sync::Arc;

use super::links::{LinkId, Links};
use super::state::operations::{OpState, OperationId, Operations};
use super::view::{PeerId, View};
use crate::limits;
use crate::membership::driver::{Report, Reports};
use crate::peer::frame::ReportFlags;
use crate::time::Monotonic;

/// How far a core and those it talks to are with the view.
#[derive(Debug, Default)]
pub struct Progress {
    /// By link: the flags of its last report under this view.
    reports: Vec<ReportFlags>,
    /// By link: whether any report under this view had `GAVE_ALL`, since the link was last lost. A leaver withdraws the flag while it
    /// delivers a hint.
    gave_all: Vec<bool>,
    /// The nodes of which an overlapping link may not report `GAVE_ALL`; `None` for all. Each granted lease asks for them, and
    /// must not cost a walk over the whole ring, even while a node is down.
    givers: Option<Vec<PeerId>>,
    /// Requests that were coordinated here when the view changed.
    unsettled: Vec<OperationId>,
    /// Writes that were on their last hop then. They may reach the former coordinator after it has said that it has settled.
    passed_on: Vec<OperationId>,
    /// The view before, until all that are there have settled, and since when this one counts.
    former: Option<(Arc<View>, Monotonic)>,
    /// Views before this one, the last one behind, and when each ended: for a while, other cores of this node may have commands that they were
    /// given under them.
    earlier: VecDeque<(Arc<View>, Monotonic)>,
    /// Links that were lost before they had given this core all, and when: others find out, and bring what is lacking. `None` for the link of a
    /// node that has lost its memory.
    lost: Vec<(Option<LinkId>, Monotonic)>,
    /// When a core that had settled under this view first answered under a later one.
    outdated_since: Option<Monotonic>,
}

impl Progress {
    /// Another view counts: nobody has reported under it.
    pub(super) fn on_view(&mut self, before: Arc<View>, operations: &mut Operations, at: Monotonic) {
        self.reports.fill(ReportFlags::NONE);
        self.gave_all.fill(false);
        (self.givers, self.outdated_since) = (None, None);
        self.unsettled.extend(operations.coordinated());
        self.passed_on = operations.passed_on();
        // Of those with the same owners, one stands for all.
        if self.earlier.back().is_some_and(|(view, _)| view.ring.view() == before.ring.view()) {
            self.earlier.pop_back();
        }
        if self.earlier.len() == EARLIER_MAX {
            self.earlier.pop_front();
        }
        self.earlier.push_back((before.clone(), at));
        self.former = Some((before, at));
    }

    /// Whether this node was the first owner of a bucket so lately that the core that has it here may not have answered all that it was given.
    pub(super) fn was_first(&self, bucket: u32) -> bool {
        let is_first = |view: &View| view.me_index.is_some() && view.ring.owners_of(bucket).first().copied() == view.me_index;
        self.earlier.iter().any(|(view, _)| is_first(view))
    }

    /// A core has reported, under this view.
    pub(super) fn note(&mut self, link: LinkId, flags: ReportFlags) {
        let index = link.0 as usize;
        if index >= self.reports.len() {
            self.reports.resize(index + 1, ReportFlags::NONE);
            self.gave_all.resize(index + 1, false);
        }
        if self.says(link, ReportFlags::GAVE_ALL) && !flags.contains(ReportFlags::GAVE_ALL) {
            self.givers = None;
        }
        self.reports[index] = flags;
        self.gave_all[index] |= flags.contains(ReportFlags::GAVE_ALL);
    }

    /// A core has answered under another view. Views only move on, so that is a later one if the core had this one.
    pub(super) fn note_other_view(&mut self, link: LinkId, at: Monotonic) {
        if self.says(link, ReportFlags::SETTLED) {
            self.outdated_since.get_or_insert(at);
        }
    }

    /// Whether this node may have left the ring for the others. They wait for the reports of members only, so they may coordinate its
    /// keys already.
    pub(super) fn may_have_left(&self, view: &View, at: Monotonic) -> bool {
        self.outdated_since.is_some_and(|since| at < since + limits::VIEW_HOLD_MS_MAX)
            && view.target.as_ref().is_some_and(|target| target.is_moving && !target.has(view.me))
    }

    /// A link is lost, and what came over it counts no more.
    pub(super) fn on_link_lost(&mut self, link: LinkId, was_up: bool, at: Monotonic) {
        if was_up && !self.says(link, ReportFlags::GAVE_ALL) {
            self.on_link_up(link);
            self.lost.push((Some(link), at));
        }
        self.note(link, ReportFlags::NONE);
        self.gave_all[link.0 as usize] = false;
    }

    /// A link is there again: its node goes on with what it brings.
    pub(super) fn on_link_up(&mut self, link: LinkId) {
        self.lost.retain(|(lost, _)| *lost != Some(link));
    }

    /// A node has lost its memory, and with it what it was to bring.
    pub(super) fn on_lost_memory(&mut self, at: Monotonic) {
        self.lost.retain(|(lost, _)| lost.is_some());
        self.lost.push((None, at));
        // It may have other cores now.
        self.givers = None;
    }

    fn says(&self, link: LinkId, flag: ReportFlags) -> bool {
        self.reports.get(link.0 as usize).is_some_and(|flags| flags.contains(flag))
    }

    /// Whether all cores that overlap with this one, of nodes that are there, say this.
    fn all_say(&self, links: &Links, flag: ReportFlags) -> bool {
        links.others().all(|node| self.says_or_is_away(links, node, flag))
    }

    fn says_or_is_away(&self, links: &Links, node: PeerId, flag: ReportFlags) -> bool {
        links.overlapping(node).all(|link| links.is_given_up(link) || self.says(link, flag))
    }

    /// Whether nothing is under way here that was begun under another view.
    pub(super) fn is_settled(&mut self, operations: &mut Operations) -> bool {
        self.unsettled.retain(|&id| operations.get(id).is_some());
        self.unsettled.is_empty()
    }

    /// Whether nobody holds what he does not own: older copies of what is deleted here, perhaps.
    pub(super) fn have_dropped(&self, links: &Links) -> bool {
        self.all_say(links, ReportFlags::DROPPED)
    }

    /// Whether each core of a node that overlaps with this one has said that it has all that it is to own.
    pub(super) fn is_node_whole(&self, links: &Links, node: PeerId) -> bool {
        links.overlapping(node).all(|link| self.says(link, ReportFlags::WHOLE))
    }

    /// Whether each core of a node that overlaps with this one has delivered its share, over a link that has held since.
    pub(super) fn has_given_all(&self, links: &Links, node: PeerId) -> bool {
        links.overlapping(node).all(|link| self.gave_all.get(link.0 as usize) == Some(&true))
    }

    /// Whether each core of a node that overlaps with this one has taken the view over, and has ended what it coordinated before.
    pub(super) fn has_node_settled(&self, links: &Links, node: PeerId) -> bool {
        links.overlapping(node).all(|link| self.says(link, ReportFlags::SETTLED))
    }

    /// Whether this core has all that it is to own.
    pub(super) fn is_whole(&self, links: &Links) -> bool {
        let has_given = |&node: &PeerId| self.says_or_is_away(links, node, ReportFlags::GAVE_ALL);
        let have_given = match &self.givers {
            Some(givers) => givers.iter().all(has_given),
            None => self.all_say(links, ReportFlags::GAVE_ALL),
        };
        self.lost.is_empty() && have_given
    }

    /// By now everybody knows of a node that was lost, and says so if there is something to bring in its place.
    pub(super) fn tick(&mut self, at: Monotonic) {
        self.lost.retain(|(_, lost_at)| at < *lost_at + SOURCE_LOST_MS);
        self.earlier.retain(|(_, ended_at)| at < *ended_at + limits::PEER_OPERATION_MS_MAX);
    }

    /// The flags that this core reports.
    pub(super) fn flags(&mut self, links: &Links, operations: &mut Operations) -> ReportFlags {
        let mut givers = self.givers.take().unwrap_or_else(|| links.others().collect());
        givers.retain(|&node| !links.overlapping(node).all(|link| self.says(link, ReportFlags::GAVE_ALL)));
        self.givers = Some(givers);
        ReportFlags::SETTLED.when(self.is_settled(operations)) | ReportFlags::WHOLE.when(self.is_whole(links))
    }

    /// The view before, while one of those that are there may still coordinate under it.
    pub(super) fn former(&self) -> Option<&Arc<View>> {
        self.former.as_ref().map(|(view, _)| view)
    }

    /// Looks whether the view before is over. True if it has just ended.
    pub(super) fn end_former(&mut self, links: &Links, operations: &Operations, at: Monotonic) -> bool {
        let Some((_, since)) = &self.former else { return false };
        self.passed_on.retain(|&id| operations.peek(id).is_some_and(|op| matches!(op.state(), OpState::Forwarded { .. })));
        let is_late = at >= *since + (limits::VIEW_HOLD_MS_MAX + links.extra_ms());
        let is_over = (self.passed_on.is_empty() && self.all_say(links, ReportFlags::SETTLED)) || is_late;
        if is_over {
            self.former = None;
        }
        is_over
    }

    /// The other nodes' reports to this core, under this view.
    pub(super) fn reports(&self, view: &View, links: &Links) -> Reports {
        let report = |node: PeerId| {
            let overlapping: Vec<LinkId> = links.overlapping(node).collect();
            let all = |flag| overlapping.iter().all(|&link| self.says(link, flag));
            let is_there = !overlapping.iter().all(|&link| links.is_given_up(link));
            (
                view.id_of(node).clone(),
                Report { is_there, shares_view: all(ReportFlags::SETTLED), is_whole: all(ReportFlags::WHOLE) },
            )
        };
        let (others, is_whole) = (links.others().map(report).collect(), self.is_whole(links));
        Reports { view: view.id().0, others, is_whole, has_leftovers: false }
    }
}

/// How long others may take to find out that a node is lost, and to say so, in milliseconds.
const SOURCE_LOST_MS: u64 = limits::SOURCE_AWAY_MS_MAX + limits::PEER_SILENCE_MS_MAX + 2 * limits::PEER_PING_MS + 300;
/// Earlier views that are kept at most: each change of the owners takes half a second or more.
const EARLIER_MAX: usize = 8;
