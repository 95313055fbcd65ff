//! Front nodes that are gone for good: in containers each start has a new name, and the old ones would fill the table.
//!
//! ```text
//!   gossip has lost it for --removal_after (never heard of it: a day)  +  it has not called for as long  +  most owners are up  -->  removed
//! ```
//!
//! Owners have no links to front nodes. One that gossip cannot reach compares its table with the owners in turn, which shows that it lives. A
//! mistake costs no data: a removed front node that still runs joins again by itself.
//!
//! Lives here: which front nodes are removed. Not here: the removal of owners (`membership::driver`), forgetting records (`membership::table`).

use std::collections::BTreeMap;

use crate::membership::gossip::Reach;
use crate::membership::table::{Record, State, Table, Written};
use crate::node::ring::gossip::Handle;
use crate::placement::NodeId;
use crate::runtime::os::clock::unix_ms;
use crate::time::Monotonic;

/// Least silence of a front node that gossip has never heard of, in milliseconds: a firewall may keep its datagrams out.
const UNHEARD_MS_MIN: u64 = 24 * 3600 * 1000;

/// Since when each front node is silent.
#[derive(Default)]
pub(super) struct Fronts {
    silent_since: BTreeMap<String, Monotonic>,
}

impl Fronts {
    /// A node has asked this one something.
    pub fn handle_call(&mut self, id: &str) {
        self.silent_since.remove(id);
    }

    /// The records that remove front nodes now. Only the first owner that is up writes any.
    pub fn removals(&mut self, table: &Table, me: &NodeId, gossip: &Handle, after_ms: u64, at: Monotonic) -> Vec<Record> {
        let before = std::mem::take(&mut self.silent_since);
        let up: Vec<&Record> =
            table.serving().filter(|owner| owner.id == *me || gossip.reach(&owner.id) == Reach::Up).collect();
        if 2 * up.len() <= table.serving().count() || up[0].id != *me {
            return Vec::new();
        }
        let (written, mut removals) = (table.next_written(unix_ms()), Vec::new());
        for front in table.records().filter(|record| record.is_front && !record.state.is_terminal()) {
            let timeout_ms = match gossip.reach(&front.id) {
                Reach::Up | Reach::Suspect => continue,
                Reach::Down => after_ms,
                Reach::Unknown => after_ms.max(UNHEARD_MS_MIN),
            };
            let since = before.get(front.id.as_str()).copied().unwrap_or(at);
            self.silent_since.insert(front.id.to_string(), since);
            if at - since >= timeout_ms {
                // Stamps that differ let the table forget the records one by one.
                let written = Written(written.0 + removals.len() as u64);
                removals.push(Record { state: State::Removed, is_moving: false, written, ..front.clone() });
            }
        }
        removals
    }
}
