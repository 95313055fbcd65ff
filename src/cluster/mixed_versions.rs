//! Supports a ring whose nodes differ in release or options: no node is sent a command or item that it cannot handle.
//!
//! ```text
//!   a command that the other node lacks    -->  an error for its client; nothing is executed
//!   a command longer than its frames       -->  "too large"
//!   an item longer than a replica may be   -->  "too large" too: with several replicas, the least capacity of all nodes bounds items
//!   a write of a stream                    -->  an error while a node that serves keys lacks the type
//!   a deadline for a field of a hash       -->  the same
//!   any command on a long key              -->  the same
//! ```
//!
//! A node of protocol 6 does not report its frame limit. So it is probed with a store that announces a length and carries no
//! value: it stores nothing, and answers "too large" or "out of memory".
//!
//! Lives here: these decisions, and that probe. Not here: the agreement (`peer::agreement`), the search for the limit
//! (`links::capacity`), replicas that are still too long (`replication::send`).

use super::links::{Capacity, Fit, LinkId, LinkState};
use super::state::operations::OperationId;
use super::state::requests::{Purpose, Request};
use super::view::PeerId;
use super::{Cluster, Turn, heartbeat, reply};
use crate::call::batch::NOT_SHARED;
use crate::command::{Command, Error, Store, Value, Verb};
use crate::key::{Key, routing_hash};
use crate::limits;
use crate::peer::agreement::Feature;
use crate::peer::frame::{self, Frame, Kind};
use crate::protocol::{Head, resp};
use crate::resp::errors::{Detail, ErrorCode, ErrorKind, NOT_ROUTED};

/// One core's state for these checks.
#[derive(Default)]
pub(super) struct Mixed {
    /// `--max_item_size`. The engine's bound may be lower.
    item_bytes_max: Option<u32>,
    /// Nodes to which a probe is in flight.
    probing: Vec<PeerId>,
}

/// Whether a request may go over a link now. If not, it has been parked, or has ended with an error.
#[inline]
pub(super) fn admit(turn: &mut Turn<'_>, id: OperationId, link: LinkId) -> bool {
    let Cluster { operations, links, .. } = &mut *turn.cluster;
    let Some(op) = operations.get(id) else { return false };
    let (call, value) = (frame::call_of(op.stored.meta()), op.stored.value());
    let is_lacking = call.zip(links.other_tables(link)).is_some_and(|(call, agreement)| match value {
        Value::Bytes(words) => agreement.number_of(call, words).is_none(),
        words => agreement.number_of(call, &words.to_vec()).is_none(),
    });
    // An older node would close the link when it sees the framing of such a reply.
    let is_unframed = call.and(links.other_tables(link)).is_some_and(|agreement| {
        let head = frame::read_execute(op.stored.meta(), value).ok().and_then(|execute| Head::from_bytes(&execute.framing));
        matches!(head, Some(Head::Http(_) | Head::Meta(_))) && !agreement.has(Feature::Records)
    });
    match links.fit(links.link(link).node, value.len()) {
        // The command's number on that node is not known before the handshake.
        _ if call.is_some() && links.link(link).state != LinkState::Up => {
            links.need(link, turn.at);
            operations.park(id);
        }
        _ if is_lacking => reply::fail(turn, id, Error::Line(NOT_SHARED)),
        _ if is_unframed => reply::fail(turn, id, Error::Line(NOT_ROUTED)),
        Fit::Fits => return true,
        Fit::Unknown => operations.park(id),
        Fit::TooLong => reply::fail(turn, id, Error::TooLarge),
    }
    false
}

/// Probes the nodes whose capacity is unknown, and bounds the item size by the known capacities. O(nodes).
pub(super) fn tick(turn: &mut Turn<'_>) {
    let own_bytes_max = *turn.cluster.mixed.item_bytes_max.get_or_insert(turn.engine.item_bytes_max());
    let mut item_bytes_max = own_bytes_max;
    #[cfg(feature = "planted_faults")]
    super::coordinator::records::plant(turn);
    for &node in turn.cluster.links.everyone().iter() {
        let Cluster { links, view, .. } = &mut *turn.cluster;
        let (serves, has_met) = (view.index_of(node).is_some(), links.agreement(node).is_some());
        let capacity = links.capacity_mut(node);
        match capacity {
            // A node that serves no key would forward the probe to another one.
            Capacity::Sought { .. } if !serves => *capacity = Capacity::Untold,
            Capacity::Sought { wanted, .. } => *wanted = own_bytes_max.max(*wanted),
            Capacity::Untold if serves && has_met => *capacity = Capacity::SOUGHT,
            Capacity::Untold | Capacity::Known(_) => {}
        }
        if let Some(bytes_max) = capacity.item_bytes_max().filter(|_| serves && view.ring.redundancy() > 1) {
            item_bytes_max = item_bytes_max.min(bytes_max);
        }
        if let Some(bytes) = capacity.question() {
            probe(turn, node, bytes);
        }
    }
    turn.engine.limit_items(item_bytes_max);
    let Cluster { links, view, .. } = &*turn.cluster;
    let lacks = |node, command| view.index_of(node).and(links.agreement(node)).is_some_and(|other| !other.has_command(command));
    turn.engine.peers.refuses_streams = links.others().any(|node| lacks(node, "xadd"));
    turn.engine.peers.missing.field_expiry = links.others().any(|node| lacks(node, "hexpire"));
    let lacks_long_keys =
        |node| view.index_of(node).and(links.agreement(node)).is_some_and(|other| !other.has(Feature::LongKeys));
    turn.engine.peers.missing.long_keys = links.others().any(lacks_long_keys);
}

/// Asks a node whether it accepts an item of this length.
fn probe(turn: &mut Turn<'_>, node: PeerId, item_bytes: u32) {
    if turn.cluster.mixed.probing.contains(&node) || turn.cluster.links.is_lost(node) {
        return;
    }
    // A key of this core's part of the ring needs no link of its own.
    let mut names = (0..NAMES_TRIED_MAX).map(|number| format!("{PROBE_KEY}:{number}"));
    let is_fit = |hash: u64| turn.routes.core_of(hash) == turn.core && !turn.cluster.view.shuts_out(node, turn.bucket_of(hash));
    let name = names.find(|name| is_fit(routing_hash(name.as_bytes())));
    let key = Key::new(name.as_deref().unwrap_or(PROBE_KEY).as_bytes());
    let Some(link) = turn.reach(node, key.hash).link() else { return };
    let links = &turn.cluster.links;
    let Some(heard_ms) = links.heard_clock(link).filter(|_| links.may_execute(link, turn.at)) else {
        return heartbeat::request_clock(turn, link);
    };
    let mut moment = turn.moment();
    (moment.stamp.heard_ms, moment.stamp.life) = (heard_ms, (limits::PEER_LEASE_MS / frame::LIFE_UNIT_MS) as u8);
    let value = Value::Dropped { bytes: item_bytes as usize - limits::item_total_bytes(key.bytes.len(), 0) };
    let command = Command { key, verb: Verb::Store(Store::default()), value };
    // With all hops used up, the node answers itself, whether or not it owns the key.
    let request = Request::new(link, Kind::Execute, Purpose::Probe(node, item_bytes)).with_hops(u8::MAX);
    let framing = Head::Resp(resp::Head::raw()).to_bytes();
    turn.cluster.send(request, moment, |output| frame::write_execute(&command, framing, b"", output));
    turn.cluster.mixed.probing.push(node);
}

/// Handles the response to a probe; `None` if it was lost. Without a clear response the node is probed again.
pub(super) fn on_probed(turn: &mut Turn<'_>, node: PeerId, item_bytes: u32, response: Option<&Frame<'_>>) {
    turn.cluster.mixed.probing.retain(|&other| other != node);
    let Some(Value::Bytes(reply)) = response.map(|frame| frame.value) else { return };
    let is_taken = match ErrorCode::of_reply(reply) {
        ErrorCode { kind: ErrorKind::OutOfMemory, .. } => true,
        ErrorCode { detail: Detail::TooLong, .. } => false,
        _ => return,
    };
    turn.cluster.links.capacity_mut(node).note_answer(item_bytes, is_taken);
    tick(turn);
}

/// The key of a probe, as `watch` shows it on the probed node.
const PROBE_KEY: &str = "pbcache:max_item_size";
/// Most key names that are tried to find one of this core. With the most cores, the search fails once in 3,000 times.
const NAMES_TRIED_MAX: usize = 8 * limits::CORES_MAX;
