//! The nodes' reports about their ring, as text for people.
//!
//! Lives here: words and columns. Not here: the facts (`status`, `orders`).

use std::fmt::Write;

use crate::node::control::units::{bytes, duration, grouped};
use crate::node::ring::members::LogLine;
use crate::node::ring::orders::Outcome;
use crate::node::ring::pins::{PinNow, RuleNow};
use crate::node::ring::preview::Preview;
use crate::node::ring::settings::Report;
use crate::node::ring::status::{ChangeNow, Explained, NodeNow, Status};
use crate::node::ring::survey::Transfer;
use crate::node::tools::columns::align;
use crate::node::tools::usage;
use crate::runtime::os::clock::unix_ms;

/// The ring on a screen, and the reasons why it is not settled.
pub(super) fn explained(told: &Explained) -> String {
    let mut text = status(&told.status);
    if !told.pins.is_empty() {
        let _ = write!(text, "\n{}", pins(&told.pins));
    }
    if let Some(ordered) = &told.ordered {
        let _ = write!(text, "\n{}", super::ordered::overview(ordered));
    }
    if !told.waits_for.is_empty() {
        let _ = writeln!(text, "\nnot settled because\n  {}", told.waits_for.join("\n  "));
    }
    if !told.users_differ.is_empty() {
        let (me, others) = (&told.status.me, told.users_differ.join(", "));
        let _ = writeln!(
            text,
            "\nthe users of {others} differ from those of {me}; give all nodes the same file, and send them SIGHUP"
        );
    }
    if !told.upstreams_differ.is_empty() {
        let (me, others) = (&told.status.me, told.upstreams_differ.join(", "));
        let _ = writeln!(
            text,
            "\nthe upstreams of {others} differ from those of {me}; give all members the same --upstream, and one shared folder where they write to a folder"
        );
    }
    text
}

/// The ring on a screen.
pub fn status(status: &Status) -> String {
    let copies = match (status.redundancy, status.redundancy_next) {
        (1, 1) => "one replica of every item".into(),
        (now, next) if now == next => format!("{now} replicas of every item"),
        (now, next) => format!("{now} replicas of every item, to be {next}"),
    };
    let pace = match status.pace {
        None => String::new(),
        Some(0) => ", transfers unlimited".into(),
        Some(pace) => format!(", transfers limited to {} items per second and core", grouped(pace.into())),
    };
    let yes = |is: bool, what: &str| if is { what.into() } else { format!("not {what}") };
    let mut text = format!(
        "ring {} ({}): {copies}{pace}\n{} is {}, {}\n\n",
        status.cluster,
        status.ring,
        status.me,
        yes(status.ready, "ready"),
        yes(status.settled, "settled")
    );
    let head = ["node", "state", "reach", "weight", "share", "items", "bytes", "full", "owed", "zone"];
    text.push_str(&columns(&head, 3, &status.nodes.iter().map(node).collect::<Vec<_>>()));
    for (place, change) in status.changes.iter().enumerate() {
        if place > 0 {
            let _ = writeln!(text, "then {}", change_name(change));
            continue;
        }
        let _ = writeln!(text, "\n{}", change_text(change));
        if let Some(transfer) = change.transfer.filter(|transfer| transfer.items > 0) {
            let _ = writeln!(text, "{} {}", bar(done_part(status)), progress(change, &transfer));
        }
        change.blocked_by.iter().for_each(|blocker| _ = writeln!(text, "  {} {}", blocker.node, blocker.why));
    }
    text
}

fn node(node: &NodeNow) -> Vec<String> {
    let arrow = |now: String, next: String| if now == next { now } else { format!("{now} -> {next}") };
    let zone = |name: &str| if name.is_empty() { "-".into() } else { name.to_string() };
    let owed = match (node.hints_owed, node.partitions_owed) {
        (0, 0) => "-".into(),
        (hints, 0) => grouped(hints),
        (hints, partitions) => format!("{} + {partitions} partitions", grouped(hints)),
    };
    let or_nothing = |figure: Option<String>| figure.unwrap_or_else(|| "?".into());
    let is_out = ["left", "removed"].contains(&node.state.as_str());
    let figure = |figure: Option<String>| if is_out { "-".into() } else { or_nothing(figure) };
    vec![
        node.id.clone(),
        node.state.clone(),
        if is_out { "-".into() } else { node.reach.clone() },
        arrow(node.weight.to_string(), node.weight_next.to_string()),
        format!("{} %", arrow(format!("{:.1}", node.share), format!("{:.1}", node.share_next))),
        figure(node.items.map(grouped)),
        figure(node.item_bytes.map(|count| bytes(count as f64))),
        figure(node.full_percent.map(|percent| format!("{percent:.0} %"))),
        owed,
        arrow(zone(&node.zone), zone(&node.zone_next)),
    ]
}

fn change_name(change: &ChangeNow) -> String {
    match &change.node {
        Some(node) => format!("the {} of {node}", change.kind),
        None if change.kind.ends_with("pin") => "the change of a pin".into(),
        None => format!("the {} of the ring", change.kind),
    }
}

fn change_text(change: &ChangeNow) -> String {
    let step = match change.step.as_str() {
        "announced" => "is being announced to all",
        _ => "is under way",
    };
    format!("{} {step}, for {}", change_name(change), duration(change.seconds))
}

fn progress(change: &ChangeNow, transfer: &Transfer) -> String {
    let &Transfer { partitions, partitions_done, items, items_done, bytes: all, bytes_done, .. } = transfer;
    let left = change.seconds_left.map_or(String::new(), |seconds| format!(", {} left", duration(seconds)));
    format!(
        "{} of {} items, {} of {}, {partitions_done} of {partitions} partitions; {} items a second{left}",
        grouped(items_done),
        grouped(items),
        bytes(bytes_done as f64),
        bytes(all as f64),
        grouped(change.items_per_second)
    )
}

/// A bar of a line of text.
fn bar(part: f64) -> String {
    let done = (part * BAR_WIDTH as f64) as usize;
    format!("[{}{}]", "=".repeat(done), " ".repeat(BAR_WIDTH - done.min(BAR_WIDTH)))
}

const BAR_WIDTH: usize = 20;

/// The change under way in one line, if there is one.
pub fn change_line(status: &Status) -> Option<String> {
    let change = status.changes.first()?;
    Some(match &change.transfer {
        Some(transfer) if transfer.items > 0 => format!("{}: {}", change_name(change), progress(change, transfer)),
        _ => change_text(change),
    })
}

/// How much of the change under way is done, from 0 to 1.
pub fn done_part(status: &Status) -> f64 {
    let transfer = status.changes.first().and_then(|change| change.transfer).unwrap_or_default();
    (transfer.items_done as f64 / transfer.items.max(1) as f64).min(1.0)
}

/// The last changes, the latest last.
pub fn log(lines: &[LogLine]) -> String {
    let now_ms = unix_ms();
    let row = |line: &LogLine| {
        let ago = format!("{} ago", duration(now_ms.saturating_sub(line.unix_ms) / 1000));
        vec![ago, if line.node.is_empty() { "the ring".into() } else { line.node.clone() }, line.change.clone()]
    };
    match lines {
        [] => "nothing has changed since this node was started\n".into(),
        lines => columns(&["when", "node", "change"], 3, &lines.iter().map(row).collect::<Vec<_>>()),
    }
}

/// The pins, by precedence.
pub(super) fn pins(pins: &[PinNow]) -> String {
    let to = |rule: &Option<RuleNow>| {
        rule.as_ref().map_or("-".into(), |rule| rule.to.clone() + if rule.only { " only" } else { "" })
    };
    let row = |pin: &PinNow| {
        let to = if pin.now == pin.next { to(&pin.now) } else { format!("{} -> {}", to(&pin.now), to(&pin.next)) };
        let nodes = pin.next.as_ref().map_or("-".into(), |rule| rule.nodes.len().to_string());
        vec![pin.what.clone(), to, pin.step.clone(), nodes]
    };
    match pins {
        [] => "nothing is pinned\n".into(),
        pins => columns(&["pin", "to", "state", "nodes"], 3, &pins.iter().map(row).collect::<Vec<_>>()),
    }
}

/// The settings of a node, each with its origin.
pub(super) fn settings(Report { values, ring, .. }: &Report) -> String {
    let of_ring = ring.iter().map(|(name, value)| format!("{name} {value} (ring)"));
    let own = values.iter().filter(|(name, value)| ring.get(*name) != Some(*value));
    let lines: Vec<String> = of_ring.chain(own.map(|(name, value)| format!("{name} {value} (this node's options)"))).collect();
    if lines.is_empty() { "all settings have their defaults".into() } else { lines.join("\n") }
}

/// The result of an order, as text.
pub fn outcome(outcome: &Outcome) -> String {
    let mut text = outcome.done.clone().map_or(String::new(), |done| format!("{done}\n"));
    let is_plan = outcome.done.is_none();
    outcome.would.iter().for_each(|would| _ = writeln!(text, "{would}"));
    match &outcome.moves {
        Some(moves) if is_plan => text.push_str(&plan(moves)),
        Some(moves) if moves.items > 0 => {
            let _ = writeln!(text, "{}; pbcache ring wait settled tells when it is done", amount(moves));
        }
        _ => {}
    }
    if is_plan {
        outcome.against.iter().for_each(|why| _ = writeln!(text, "against it: {why}"));
    }
    text
}

fn amount(moves: &Preview) -> String {
    let time = moves.seconds.map_or(String::new(), |seconds| format!(", which takes about {}", duration(seconds.max(1))));
    let verb = if moves.items == 1 { "moves" } else { "move" };
    format!("about {} {verb} ({}){time}", usage::items(moves.items), bytes(moves.bytes as f64))
}

fn plan(moves: &Preview) -> String {
    let row = |node: &crate::node::ring::preview::NodeMoves| {
        vec![
            node.id.clone(),
            format!("{:.1} %", node.share),
            format!("{:.1} %", node.share_next),
            grouped(node.items_in),
            grouped(node.items_out),
            node.full_percent.map_or("?".into(), |percent| format!("{percent:.0} %")),
        ]
    };
    let rows: Vec<Vec<String>> = moves.nodes.iter().map(row).collect();
    let lost = match moves.items_lost {
        0 => String::new(),
        1 => "about 1 item is lost: no other node has a replica\n".into(),
        items => format!("about {} items are lost: no other node has a replica\n", grouped(items)),
    };
    format!("{}\n{lost}\n{}", amount(moves), columns(&["node", "share", "then", "gets", "drops", "full"], 1, &rows))
}

/// Rows under their heads: the first `left` columns and the zones begin at the left, numbers end at the right.
pub(super) fn columns(heads: &[&str], left: usize, rows: &[Vec<String>]) -> String {
    let rows = [&[heads.iter().map(|head| head.to_string()).collect()], rows].concat();
    align(&rows, |column| column < left || heads[column] == "zone").join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_has_a_line_for_each_node_and_change() {
        let node = |id: &str, state: &str| NodeNow {
            id: id.into(),
            state: state.into(),
            reach: "up".into(),
            weight: 1,
            weight_next: 1,
            share: 50.0,
            share_next: 33.33,
            items: Some(12_345),
            item_bytes: Some(1_300_000),
            full_percent: Some(4.2),
            ..NodeNow::default()
        };
        let change = |kind: &str, node: Option<&str>, step: &str| ChangeNow {
            kind: kind.into(),
            node: node.map(String::from),
            step: step.into(),
            seconds: 12,
            ..ChangeNow::default()
        };
        let mut join = change("join", Some("cc"), "moving");
        let transfer = Transfer {
            partitions: 9,
            partitions_done: 3,
            items: 4000,
            items_done: 1000,
            bytes: 4096,
            ms: 2000,
            ..Transfer::default()
        };
        (join.transfer, join.items_per_second, join.seconds_left) =
            (Some(transfer), transfer.items_per_second(), transfer.seconds_left());
        join.blocked_by = vec![crate::node::ring::survey::Blocker { node: "cc".into(), why: "lacks something".into() }];
        let told = status(&Status {
            cluster: "pbcache".into(),
            redundancy: 2,
            redundancy_next: 3,
            nodes: vec![node("a", "normal"), node("bb", "removed")],
            changes: vec![join, change("redundancy", None, "waits")],
            ..Status::default()
        });
        let lines: Vec<&str> = told.lines().collect();
        assert!(lines[0].ends_with("2 replicas of every item, to be 3"), "{told}");
        assert_eq!(lines[4], "a     normal   up          1  50.0 -> 33.3 %  12,345  1.2 MiB   4 %     -  -", "{told}");
        assert!(lines[5].starts_with("bb    removed  -  "), "{told}");
        let expected = [
            "the join of cc is under way, for 12 s",
            "[=====               ] 1,000 of 4,000 items, 0 B of 4.0 KiB, 3 of 9 partitions; 500 items a second, 6 s left",
            "  cc lacks something",
            "then the redundancy of the ring",
        ];
        assert_eq!(lines[7..], expected);
    }
}
