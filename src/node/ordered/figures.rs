//! This node's figures of the groups, as `stats ordered`, INFO and the metrics name them. They are those of the last look, 200 ms old.
//!
//! Lives here: one row for each figure, and the options in `stats settings`. Not here: the counting (`ordered::status`), figures of
//! other nodes (`ring::ordered`).

use std::collections::BTreeMap;

use crate::node::control::figures::Lines;
use crate::node::ring::members::RingState;
use crate::node::ring::ordered::roll::Names;
use crate::ordered::{GroupStatus, Status};
use crate::runtime::shared::Shared;
use crate::statistic::{Statistic, counter, gauge};

/// The statistics of this node's groups.
pub(in crate::node) fn rows(status: &Status) -> [Statistic; 14] {
    let count = |has: fn(&GroupStatus) -> bool| status.count(has) as u64;
    let is_damaged = |group: &GroupStatus| group.copy.as_ref().is_some_and(|copy| copy.is_damaged);
    [
        gauge("groups", "Groups of the ordered keyspace", count(|_| true)),
        gauge("groups_serving", "Groups whose leader this node can reach", count(GroupStatus::serves)),
        gauge(
            "groups_settled",
            "Groups whose replicas are on their assigned nodes and up to date",
            count(|group| group.is_settled),
        ),
        gauge("groups_led", "Groups that this node leads", status.led_count() as u64),
        gauge("groups_held", "Groups of which this node has a replica", count(GroupStatus::is_held)),
        gauge(
            "groups_damaged",
            "Replicas on this node that cannot apply their log, and wait for a snapshot",
            count(is_damaged),
        ),
        gauge(
            "lag_entries",
            "Entries that the slowest member of a group lacks, among the groups that this node leads",
            status.lag(),
        ),
        gauge("items", "Items in this node's replicas", status.items_count()),
        gauge("memory_bytes", "Bytes of these items and their indexes", status.live_bytes as u64),
        gauge("memory_limit_bytes", "The value of --ordered_memory", status.room_bytes as u64),
        gauge("memory_full", "1 while this node takes no more data", status.is_full.into()),
        gauge("log_bytes", "Memory of this node's logs and snapshots", status.log_bytes() as u64),
        counter("requests_failed", "Requests that failed because no quorum confirmed them in time", status.failed_count),
        gauge("halted", "1 once this node hosts no groups, because its disk has failed", status.is_halted.into()),
    ]
}

/// The ids of the leaders, each with the number of its groups.
pub(in crate::node) fn leaders(published: &RingState, status: &Status) -> BTreeMap<String, u64> {
    let (names, mut leaders) = (Names::new(published, status), BTreeMap::new());
    for node in status.groups.iter().filter_map(|group| group.leader) {
        *leaders.entry(names.of(node).to_string()).or_default() += 1;
    }
    leaders
}

/// `stats ordered`.
pub(in crate::node) fn stats(published: &RingState) -> Lines {
    let status = published.health().status().unwrap_or_default();
    let mut lines: Lines = rows(&status).map(|row| row.line("")).into();
    for (index, (id, count)) in leaders(published, &status).into_iter().enumerate() {
        lines.extend([(format!("{index}:id"), id), (format!("{index}:leads"), count.to_string())]);
    }
    lines
}

/// The section `ordered` of INFO.
pub(in crate::node) fn info(published: &RingState) -> Lines {
    let status = published.health().status().unwrap_or_default();
    let figures = rows(&status).map(|row| row.line("ordered_"));
    let leader = |(index, (id, count))| (format!("ordered_leader{index}"), format!("id={id},leads={count}"));
    figures.into_iter().chain(leaders(published, &status).into_iter().enumerate().map(leader)).collect()
}

/// Completes `stats settings` on a node with an ordered database.
pub(in crate::node) fn with_settings(mut lines: Lines, shared: &Shared, published: &RingState) -> Lines {
    let (Some(ordered), keys) = (shared.services.ordered.get(), &shared.databases.ordered) else { return lines };
    for (_, value) in lines.iter_mut().filter(|(name, _)| name == "pbcache_database") {
        let others = Some(value.clone()).filter(|others| others != "none");
        *value =
            others.into_iter().chain(keys.numbers().map(|number| format!("{number}=ordered"))).collect::<Vec<_>>().join(",");
    }
    let own = [
        ("prefix", if keys.prefixes().is_empty() { "none".into() } else { keys.prefixes().join(",") }),
        ("memory", published.health().status().map_or(0, |status| status.room_bytes >> 20).to_string()),
        ("copies", keys.copies.to_string()),
        ("reads", if ordered.wishes.may_be_stale { "any" } else { "strict" }.into()),
        ("ack", if ordered.wishes.is_hasty { "leader" } else { "majority" }.into()),
    ];
    lines.extend(own.map(|(name, value)| (format!("pbcache_ordered_{name}"), value)));
    lines
}
