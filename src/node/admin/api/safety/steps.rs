//! Says what happens next to data that lacks replicas, and when; or that nothing will, and the remedy.
//!
//! Lives here: these sentences, and the forecast of an automatic removal. Not here: the removal itself, whose conditions the
//! forecast repeats (`membership::driver::write_off`, `ring::members::removal`).

use serde::Serialize;

use super::Groups;
use super::survey::{Answer, Backlog, Member, Survey};
use crate::node::control::units::{counted, duration};
use crate::node::statistics::Facts;

/// One thing that will happen, or that an operator must do.
#[derive(Clone, Serialize)]
pub(super) struct Step {
    /// The member that it concerns.
    pub node: Option<String>,
    text: String,
    pub removal_in_s: Option<u64>,
}

impl Step {
    pub fn of_ring(text: impl Into<String>) -> Self {
        Self { node: None, text: text.into(), removal_in_s: None }
    }

    fn of_member(member: &Member, text: String) -> Self {
        Self { node: Some(member.id().into()), text, removal_in_s: None }
    }
}

/// The steps of a ring, those for unreachable members first.
pub(super) fn of(facts: &Facts, survey: &Survey) -> Vec<Step> {
    let (ring, owners_count) = (&survey.view.ring, survey.owners().count());
    let unreachable = survey.owners().filter(|member| member.is_unreachable());
    let mut steps: Vec<Step> = unreachable.map(|member| of_unreachable(facts, survey, member)).collect();
    for member in &survey.members {
        let text = match facts.shared.services.ring.outages.error_of(&member.node.entry.id) {
            Some(error) => Some(format!("{} counts as down: {}.", member.id(), error.sentence.trim_end_matches('.'))),
            None if member.is_unreachable() => None,
            None => of_reachable(survey, member),
        };
        steps.extend(text.map(|text| Step::of_member(member, text)));
    }
    steps.extend(too_few_nodes(owners_count, ring.redundancy()));
    if survey.view.target.is_some() {
        steps.push(Step::of_ring(
            "The ring is changing. The present owners keep their replicas until the next ones have theirs.",
        ));
    }
    if ring.has_pins() {
        steps.push(Step::of_ring(
            "A pin with --only has at most one replica on each of its nodes. Its last node is never removed.",
        ));
    }
    if ring.redundancy() == 1 {
        steps.push(Step::of_ring("The items of a node that fails are misses. With --redundancy 2, another node has them too."));
    }
    steps
}

/// The remedy for a ring with fewer owners than replicas.
pub(super) fn too_few_nodes(owners_count: usize, redundancy: usize) -> Option<Step> {
    (owners_count < redundancy)
        .then(|| Step::of_ring(format!("{redundancy} replicas need {redundancy} nodes: add one to the ring.")))
}

fn of_unreachable(facts: &Facts, survey: &Survey, member: &Member) -> Step {
    let (id, removal) = (member.id(), removal_in_s(facts, survey, member));
    let kept = backlog_text(survey.backlog(member))
        .map_or(String::new(), |text| format!(" The other nodes together keep {text} for it."));
    let restores = match survey.owners().count() > survey.view.ring.redundancy() {
        true => " and restores the replicas",
        false => "",
    };
    let next = match removal {
        Ok(0) => format!("Its removal is due: the ring removes it{restores} as soon as all others have their data."),
        Ok(seconds) => format!("Unless it returns, the ring removes it in about {}{restores}.", duration(seconds)),
        Err(reason) if facts.published.has_table() => format!(
            "The ring will not remove it by itself, because {reason}. Start it again, or run `pbcache ring remove {id}`."
        ),
        Err(reason) => format!("The ring will not remove it by itself, because {reason}. Start it again."),
    };
    Step { removal_in_s: removal.ok(), ..Step::of_member(member, format!("{id} is unreachable.{kept} {next}")) }
}

/// The time until the ring removes an unreachable owner, by this node's `--removal_after`; or the reason why it does not.
fn removal_in_s(facts: &Facts, survey: &Survey, member: &Member) -> Result<u64, &'static str> {
    let (view, after_s) = (&survey.view, u64::from(facts.options.removal_after_s));
    let reachable_count = survey.owners().filter(|owner| !owner.is_unreachable()).count();
    let obstacles = [
        (!facts.published.has_table(), "its members are a fixed list"),
        (after_s == 0, "--removal_after is 0"),
        (facts.shared.services.ring.conflicts.keeps_any(), "--conflicts keep waits for its writes"),
        (view.ring.redundancy() < 2, "its items have no other replica"),
        (survey.owners().count() < 3, "that needs three nodes"),
        (2 * reachable_count <= survey.owners().count(), "no majority of the nodes is reachable"),
        (facts.published.may_lose_data(survey.owners().count() - reachable_count), "some kept keys have no other replica"),
        (view.target.is_some(), "a change is under way"),
        (Groups::of(facts).leaderless > 0, "an ordered group has no leader"),
    ];
    if let Some((_, reason)) = obstacles.into_iter().find(|(is_so, _)| *is_so) {
        return Err(reason);
    }
    let gossip = facts.published.gossip().ok_or("this node has no gossip")?;
    Ok(after_s.saturating_sub(gossip.gone_ms(&member.node.entry.id).unwrap_or(0) / 1000))
}

fn of_reachable(survey: &Survey, member: &Member) -> Option<String> {
    let id = member.id();
    if matches!(member.answer, Answer::Unusable) {
        return Some(format!(
            "{id} is busy, refuses this node, or has another member list; `pbcache ring status` tells which."
        ));
    }
    let backlog = survey.backlog(member);
    if let Some(text) = backlog_text(backlog) {
        let left_s = survey.reports().filter_map(|report| report.transfer_left_s).max().filter(|_| backlog.partitions > 0);
        let time = left_s.map_or(String::new(), |seconds| format!(", which takes about {}", duration(seconds.max(1))));
        return Some(format!("The others are sending {text} to {id}{time}."));
    }
    let is_owner = survey.view.index_of(member.node.peer).is_some();
    if let Some(other) = survey.owners().find(|other| is_owner && other.is_unreachable() && !member.has_synced_with(other)) {
        return Some(format!("{id} has not caught up with {}, and may lack the items that they share.", other.id()));
    }
    (is_owner && !survey.is_synced(member)).then(|| format!("{id} is finding out which items it lacks."))
}

fn backlog_text(Backlog { hints, partitions }: Backlog) -> Option<String> {
    let part = |count: u64, noun: &str| (count > 0).then(|| counted(count, noun));
    [part(hints, "hint"), part(partitions, "partition")].into_iter().flatten().reduce(|one, other| format!("{one} and {other}"))
}
