//! A survey of the ring: what each node that is there tells of its items, and of what it keeps for others or brings to them.
//!
//! ```text
//!   boards of this node's cores --> NodeFigures           other nodes, asked all at once --> NodeFigures      kept for `KEPT`
//! ```
//!
//! Asked only where an operator wants to know; never on the actor's thread, for a node that stands still takes its time.
//!
//! Lives here: what is asked and kept. Not here: what is made of it (`status`, `preview`), how a question travels (`control::rpc`).

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::cluster::TransferFigures;
use crate::cluster::view::View;
use crate::key::PARTITIONS_COUNT;
use crate::limits;
use crate::node::control::Cores;
use crate::node::control::rpc::{PeerReply, Request, RpcClient};
use crate::node::ring;
use crate::node::ring::room::FlashUse;
use crate::runtime::shared::stats::{PeerFigures, Snapshot};

/// How long what others have told is good enough.
const KEPT: Duration = Duration::from_millis(300);
/// Longest wait for one node: who does not answer by then is told of without figures.
pub const PATIENCE: Duration = Duration::from_millis(700);
/// How often it is asked whether everything is settled: leases that nobody needs have ended, and are granted again when somebody asks.
const SETTLED_LOOKS: u32 = 5;
const SETTLED_PAUSE: Duration = Duration::from_millis(50);

/// The statistics that a node reports about itself.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeFigures {
    /// The node's id.
    pub id: String,
    /// Its data cores.
    pub cores: u16,
    /// Items, copies for others among them.
    pub items: u64,
    /// Their bytes, in memory and on flash.
    pub item_bytes: u64,
    /// Memory of items and index with the values on flash, and what it may have.
    pub used_bytes: u64,
    /// See `used_bytes`.
    pub limit_bytes: u64,
    /// Items that each of its cores hands over in a second; 0 for as many as go.
    pub pace: u32,
    /// Its backlogs for other nodes.
    pub owes: Vec<Owed>,
    /// The nodes that hold up its own change, where that is the first, and those that refuse its items.
    pub blocked_by: Vec<Blocker>,
}

/// A node that holds a change up.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Blocker {
    /// Which.
    pub node: String,
    /// Why: the rest of a sentence that begins with its name.
    pub why: String,
}

/// A node's backlog for another node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Owed {
    /// For whom.
    pub to: String,
    /// Hints that wait.
    pub hints: u64,
    /// Partitions that are to be sent whole.
    pub dirty_partitions: u64,
    /// The current transfer, or the last one.
    pub transfer: Option<Transfer>,
}

/// How far a node is with bringing something: all of it as far as it can tell, and what has arrived.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfer {
    /// Partitions.
    pub partitions: u64,
    /// See `partitions`.
    pub partitions_done: u64,
    /// Items.
    pub items: u64,
    /// See `items`.
    pub items_done: u64,
    /// Keys and values, in bytes.
    pub bytes: u64,
    /// See `bytes`.
    pub bytes_done: u64,
    /// Items for which the other side had no memory.
    pub refused: u64,
    /// For how long it goes on, or did, in milliseconds.
    pub ms: u64,
    /// Since it began, in milliseconds.
    pub age_ms: u64,
}

impl Transfer {
    /// Adds what somebody else brings meanwhile.
    pub fn add(&mut self, other: &Self) {
        self.partitions += other.partitions;
        self.partitions_done += other.partitions_done;
        self.items += other.items;
        self.items_done += other.items_done;
        self.bytes += other.bytes;
        self.bytes_done += other.bytes_done;
        self.refused += other.refused;
        self.ms = self.ms.max(other.ms);
        self.age_ms = self.age_ms.max(other.age_ms);
    }

    /// Items that arrive in a second.
    pub fn items_per_second(&self) -> u64 {
        1000 * self.items_done / self.ms.max(1)
    }

    /// How long it goes on at this rate, in seconds; `None` where nothing has arrived.
    pub fn seconds_left(&self) -> Option<u64> {
        let left = self.items.saturating_sub(self.items_done);
        (self.items_done > 0 || left == 0).then(|| left.div_ceil(self.items_per_second().max(1)))
    }
}

/// The statistics of all nodes at one moment.
#[derive(Clone, Debug, Default)]
pub struct Survey {
    /// Those that have told something.
    pub nodes: Vec<NodeFigures>,
    /// This node lacks nothing of what it is to own.
    pub has_all: bool,
    /// Every member is there, and none lacks anything.
    pub is_settled: bool,
}

impl Survey {
    /// The statistics that a node has reported.
    pub fn of(&self, id: &str) -> Option<&NodeFigures> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// Looks at this node, a few times where it is not settled.
    pub fn look(&mut self, cores: &Cores) {
        for look in 0..SETTLED_LOOKS {
            if look > 0 {
                std::thread::sleep(SETTLED_PAUSE);
            }
            (self.has_all, self.is_settled) = ring::looks_settled(cores);
            if self.is_settled {
                return;
            }
        }
    }
}

/// Of this node, from the boards: no core is woken.
pub fn own(id: &str, cores: &Cores, view: Option<&View>, (limit_bytes, pace): (usize, u32)) -> NodeFigures {
    let snapshots: Vec<Snapshot> = cores.shared.cores.iter().map(|core| core.board.read()).collect();
    let sum = |part: fn(&Snapshot) -> u64| snapshots.iter().map(part).sum::<u64>();
    let owed = |view: &View| {
        let of = |peer: crate::cluster::view::PeerId| {
            let known: Vec<&PeerFigures> = snapshots.iter().filter_map(|core| core.peers.get(peer.index())).collect();
            Owed {
                to: view.id_of(peer).as_str().into(),
                hints: known.iter().map(|peer| peer.hints.pending).sum(),
                dirty_partitions: dirty_count(known.iter().map(|peer| peer.dirty)),
                transfer: brought(&known, cores.shared.clock.at().ms()),
            }
        };
        view.others().map(of).filter(|owed| owed.hints > 0 || owed.dirty_partitions > 0 || owed.transfer.is_some()).collect()
    };
    let flash = FlashUse::of(cores).unwrap_or_default();
    NodeFigures {
        id: id.into(),
        cores: cores.inboxes.len() as u16,
        items: sum(|core| core.engine.items_count),
        item_bytes: sum(|core| core.engine.item_bytes) + flash.used_bytes,
        used_bytes: sum(|core| core.engine.segment_bytes + core.engine.index_bytes) + flash.used_bytes,
        limit_bytes: limit_bytes as u64 + flash.limit_bytes,
        pace,
        owes: view.map_or_else(Vec::new, owed),
        blocked_by: Vec::new(),
    }
}

/// The state of the links to one node, all cores together.
pub(in crate::node) fn link_state(up: u64, away: u64) -> &'static str {
    match (up, away) {
        (0, 0) => "not needed yet",
        (0, _) => "away",
        (_, 0) => "up",
        _ => "partly up",
    }
}

/// The partitions that are dirty for one node, from the count of each core. One on the border of two cores may count twice.
pub(in crate::node) fn dirty_count(of_cores: impl ExactSizeIterator<Item = u64>) -> u64 {
    let all = u64::from(PARTITIONS_COUNT);
    // For a node that lacks everything, a core marks the partitions of the other cores too.
    let own_max = all.div_ceil(of_cores.len().max(1) as u64);
    of_cores.map(|count| count.min(own_max)).sum::<u64>().min(all)
}

/// Sums the current or last transfers of all cores of this node to another node.
fn brought(known: &[&PeerFigures], now_ms: u64) -> Option<Transfer> {
    let of_core = |figures: &TransferFigures| {
        let &TransferFigures { partitions, partitions_done, items, items_done, bytes, bytes_done, refused, began_ms, ended_ms } =
            figures;
        let end_ms = if ended_ms > 0 { ended_ms } else { now_ms };
        let (ms, age_ms) = (end_ms.saturating_sub(began_ms), now_ms.saturating_sub(began_ms));
        Transfer { partitions, partitions_done, items, items_done, bytes, bytes_done, refused, ms, age_ms }
    };
    let begun = known.iter().map(|peer| &peer.transfer).filter(|transfer| transfer.began_ms > 0);
    begun.map(of_core).reduce(|mut all, core| {
        all.add(&core);
        all
    })
}

/// The statistics that other nodes reported last.
#[derive(Clone, Default)]
pub struct Last(Arc<Mutex<(Option<Instant>, Vec<NodeFigures>)>>);

impl Last {
    /// Asks these nodes, ids and addresses, unless that was done just now. Who asks meanwhile waits for the same answers.
    // The build for unit tests leaves this out, so that the node cannot use it and bypass `--cluster_tls`.
    #[cfg(not(test))]
    pub fn ask(&self, caller: &crate::node::control::rpc::Caller, others: &[(String, String)]) -> Vec<NodeFigures> {
        self.get(&RpcClient::outside_node(caller.clone()), others)
    }

    /// Does the work of `ask`, under the TLS rule of a node.
    pub(super) fn get(&self, client: &RpcClient, others: &[(String, String)]) -> Vec<NodeFigures> {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if last.0.is_none_or(|at| at.elapsed() >= KEPT) {
            let told = ask_now(&client.with_timeout(PATIENCE), others);
            *last = (Some(Instant::now()), told);
        }
        last.1.clone()
    }

    /// As `get`, of nodes that are known to be up: answers from before the return of one do not count.
    pub(super) fn get_all(&self, client: &RpcClient, others: &[(String, String)]) -> Vec<NodeFigures> {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if last.1.len() < others.len() {
            last.0 = None;
        }
        drop(last);
        self.get(client, others)
    }
}

/// The figures of those among these nodes, ids and addresses, that answer now.
pub(crate) fn ask_now(client: &RpcClient, others: &[(String, String)]) -> Vec<NodeFigures> {
    let replies = client.call_all(others.iter().map(|(_, address)| address), Request::Order(b"tell"));
    let texts = replies.into_iter().flatten().filter_map(PeerReply::text);
    texts.filter(|text| text.len() <= limits::REPORT_BYTES_MAX).filter_map(|text| serde_json::from_str(&text).ok()).collect()
}
