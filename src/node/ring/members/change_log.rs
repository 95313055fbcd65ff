//! The last changes of the member table, for `pbcache ring log` and the admin page.
//!
//! Lives here: the lines and their bound. Not here: their display (`tools`, `admin`).

use serde::{Deserialize, Serialize};

use crate::logging::event;
use crate::membership::table::{Record, State, Table};
use crate::node::ring::pins;
use crate::runtime::os::clock::unix_ms;

/// Lines of the log of changes.
const LOG_LINES_MAX: usize = 32;

/// A line of the log of changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLine {
    /// When this node heard of it.
    pub unix_ms: u64,
    /// Whose record has changed; empty for that of the ring.
    pub node: String,
    /// The old and the new state.
    pub change: String,
}

/// Adds a line for each difference between two tables.
pub(super) fn append(log: &mut Vec<LogLine>, before: &Table, table: &Table) {
    for record in table.records() {
        let old = before.get(record.id.as_str());
        if let Some(change) = milestone(old, record) {
            event!("member {} {change}", record.id);
        }
        let was = old.map_or("unknown", Record::state_name);
        let told = |record: &Record| (record.state_name(), record.weight, record.zone.clone());
        if old.is_none_or(|old| told(old) != told(record)) {
            let zone = if record.zone.is_empty() { String::new() } else { format!(", zone {}", record.zone) };
            let change = format!("{was} -> {}, weight {}{zone}", record.state_name(), record.weight);
            log.push(log_line(record.id.as_str(), change));
        }
    }
    let (old, ring) = (before.ring(), table.ring());
    if old.redundancy != ring.redundancy || old.redundancy_next != ring.redundancy_next {
        let next = if ring.redundancy == ring.redundancy_next { "" } else { &format!(", to be {}", ring.redundancy_next) };
        log.push(log_line("", format!("redundancy {} -> {}{next}", old.redundancy, ring.redundancy)));
    }
    for pin in table.pins().all() {
        let rules = before.pins().get(&pin.scope).map_or((&None, &None), |old| (&old.now, &old.next));
        if rules != (&pin.now, &pin.next) {
            let verb = if pin.is_changing() { "is to be" } else { "is" };
            log.push(log_line("", format!("{} {verb} {}", pin.scope, pins::place_text(pin.next.as_ref()))));
        }
    }
    for (name, value) in table.settings().all().filter(|(name, _)| before.settings().get(name) != table.settings().get(name)) {
        let change = format!("{name} {}", if value.is_empty() { "default" } else { value });
        event!("the ring has set {change}");
        log.push(log_line("", change));
    }
    if old.pace != ring.pace {
        let pace = ring.pace.map_or("default".into(), |pace| pace.to_string());
        log.push(log_line("", format!("pace {pace}")));
    }
    let excess = log.len().saturating_sub(LOG_LINES_MAX);
    log.drain(..excess);
}

/// The step of a join or a departure that the node's log shows by default: the last one.
fn milestone(old: Option<&Record>, record: &Record) -> Option<&'static str> {
    let was_known = old.is_some_and(|old| !old.state.is_terminal());
    let was_joined = old.is_some_and(|old| matches!(old.state, State::Normal | State::Leaving));
    match record.state {
        State::Normal if !was_joined => Some("has joined the ring"),
        State::Left if was_known => Some("has left the ring"),
        State::Removed if was_known && record.is_removed_by_order() => Some("was removed from the ring by an operator"),
        State::Removed if was_known => Some("was removed from the ring, because it stayed unreachable"),
        _ => None,
    }
}

fn log_line(node: &str, change: String) -> LogLine {
    log::info!("ring: {node} {change}");
    LogLine { unix_ms: unix_ms(), node: node.into(), change }
}
