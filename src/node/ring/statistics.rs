//! Names the statistics of a node's traffic in its ring, for `stats peers`, `stats handoff` and the metrics.
//!
//! Lives here: one row for each statistic, summed over the cores. Not here: the counting (`cluster`), the state of each member
//! (`reports`).

use crate::cluster::handoff::hints::Account;
use crate::runtime::shared::stats::RingFigures;
use crate::statistic::{Statistic, counter, gauge};

/// The totals of `stats peers`.
pub(in crate::node) fn traffic_rows(cores: &[RingFigures]) -> [Statistic; 11] {
    let sum = |part: fn(&RingFigures) -> u64| cores.iter().map(part).sum();
    let help = "Replicas of items sent to other nodes and received from them";
    let copies = |name, direction, count| counter(name, help, count).exported_as("copies").labelled("direction", direction);
    let failed = "Commands answered with an error because no node could be reached";
    [
        counter("commands_forwarded", "Commands sent on to another node", sum(|core| core.figures.forwarded))
            .exported_as("forwarded"),
        counter("commands_served", "Commands of other nodes executed here", sum(|core| core.figures.served))
            .exported_as("served"),
        copies("copies_sent", "sent", sum(|core| core.figures.copies_sent)),
        copies("copies_taken", "taken", sum(|core| core.figures.copies_taken)),
        counter("keys_consulted", "Keys asked of other nodes before a command", sum(|core| core.figures.consulted))
            .exported_as("consulted"),
        counter("copies_repaired", "Replicas renewed because a read found them old", sum(|core| core.figures.repaired))
            .exported_as("repairs"),
        counter("conflicts", "Writes that met something newer elsewhere and started again", sum(|core| core.figures.conflicts)),
        counter("commands_failed", failed, sum(|core| core.figures.failed)).exported_as("unreachable"),
        counter("requests_sent", "Requests sent to other nodes", sum(|core| core.requests_sent)).exported_as("peer_requests"),
        counter("links_lost", "Links to other nodes that were lost", sum(|core| core.links_lost)),
        gauge("operations", "Commands under way in which other nodes have a part", sum(|core| core.operations)),
    ]
}

/// The totals of `stats handoff`.
pub(in crate::node) fn handoff_rows(cores: &[RingFigures]) -> [Statistic; 6] {
    let sum = |part: fn(&RingFigures) -> u64| cores.iter().map(part).sum();
    let rounds = "Times that a core began to compare its items with the other owners";
    let stale = "Items that an owner had in an older version though nobody knew: any is a fault of pbcache";
    let restored = "Items that one of two owners did not have, and got again";
    [
        gauge("hint_bytes", "Bytes of hints for other nodes", sum(|core| core.hint_bytes)),
        counter("repair_rounds", rounds, sum(|core| core.figures.repair_rounds)),
        counter("repair_stale_found", stale, sum(|core| core.figures.repair_stale_found)),
        counter("repair_restored", restored, sum(|core| core.figures.repair_restored)),
        counter("items_streamed", "Items of dirty partitions sent", sum(|core| core.figures.streamed)),
        gauge("listed_by_others", "Keys that other nodes have announced as missing here", sum(|core| core.missing))
            .exported_as("missing"),
    ]
}

/// The hints for one member, by event.
pub(in crate::node) fn hint_rows(hints: &Account) -> [Statistic; 6] {
    let event =
        |name, count| counter(name, "What became of hints for this node", count).exported_as("hints").labelled("event", name);
    [
        event("created", hints.created),
        event("replayed", hints.replayed),
        event("superseded", hints.superseded),
        event("expired", hints.expired),
        event("degraded", hints.degraded),
        event("rerouted", hints.rerouted),
    ]
}
