//! Postpones the requests of other nodes that need the flash tier, while their link goes on with later ones.
//!
//! ```text
//!   FETCH of a cold value            answered when it is read; at the timeout, or if the read fails, with the version alone
//!   a replica that finds no memory   served again when spills have freed some; all later replicas wait behind it
//! ```
//!
//! A frame with several replicas may be served twice, which is harmless: merges are idempotent. The parts of a long replica are
//! not, so they wait before they are added, and the queue keeps their order.
//!
//! Lives here: the stored frames. Not here: serving them (`resume`, `inbound`, `replication::receive`).

use std::collections::VecDeque;
use std::sync::Arc;

use super::repair;
use crate::arena::Body;
use crate::call::Fault;
use crate::cluster::mistakes::planted;
use crate::cluster::{PeerRequest, Turn};
use crate::command::Value;
use crate::engine::flash::{Fetch, Urgency};
use crate::key::{Key, database_of};
use crate::limits;
use crate::peer::frame::{Frame, Head};
use crate::time::Monotonic;

/// The requests of other nodes that wait, oldest first.
#[derive(Default)]
pub(in crate::cluster) struct Postponed {
    pub(super) fetches: Vec<Stored>,
    pub(super) replicas: VecDeque<Stored>,
    /// The memory of `replicas`.
    pub(super) replicas_bytes: usize,
    /// `Some` while a stored request is being served.
    pub(super) retry: Option<Retry>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Retry {
    MayWait,
    /// It gets a response now.
    Last,
    /// It must wait again.
    Waits,
}

/// A frame that outlives its connection's buffer.
pub(super) struct Stored {
    pub(super) from: PeerRequest,
    head: Head,
    /// The meta, and then the value unless that is long or was dropped.
    bytes: Vec<u8>,
    meta_bytes: usize,
    body: Option<Arc<Body>>,
    dropped_bytes: Option<usize>,
    pub(super) since: Monotonic,
}

impl Postponed {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.fetches.is_empty() && self.replicas.is_empty()
    }

    #[inline]
    pub(in crate::cluster) fn has_replicas(&self) -> bool {
        !self.replicas.is_empty()
    }

    pub(super) fn push_replica(&mut self, stored: Stored) {
        self.replicas_bytes += stored.memory_bytes();
        self.replicas.push_back(stored);
    }

    /// Whether a stored request that is being served may wait again; `None` for a new request.
    fn wait_again(&mut self) -> Option<bool> {
        let may_wait = self.retry? != Retry::Last;
        self.retry = Some(if may_wait { Retry::Waits } else { Retry::Last });
        Some(may_wait)
    }
}

impl Stored {
    pub(super) fn new(from: PeerRequest, frame: &Frame<'_>, since: Monotonic) -> Self {
        let (mut bytes, mut body, mut dropped_bytes) = (frame.meta.to_vec(), None, None);
        match frame.value {
            Value::Body(long) => body = Some(long.clone()),
            Value::Dropped { bytes } => dropped_bytes = Some(bytes),
            value => value.each_slice(|slice| bytes.extend_from_slice(slice)),
        }
        Self { from, head: frame.head, bytes, meta_bytes: frame.meta.len(), body, dropped_bytes, since }
    }

    pub(super) fn frame(&self) -> Frame<'_> {
        let (meta, short) = self.bytes.split_at(self.meta_bytes);
        let dropped = self.dropped_bytes.map(|bytes| Value::Dropped { bytes });
        Frame { head: self.head, meta, value: self.body.as_ref().map(Value::Body).or(dropped).unwrap_or(Value::Bytes(short)) }
    }

    /// The arena counts a body.
    pub(super) fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.bytes.capacity()
    }
}

/// Begins to read the value that a fetch asks for. Returns true if the fetch is answered later.
#[inline(never)]
pub(in crate::cluster) fn postpone_fetch(turn: &mut Turn<'_>, from: PeerRequest, frame: &Frame<'_>, key: &Key<'_>) -> bool {
    let fetch = turn.engine.fetch_replica(key, Urgency::Client, turn.now);
    if fetch == Fetch::Unreadable {
        repair::ask(turn, key);
    }
    let postponed = &mut turn.cluster.flash.requests;
    fetch == Fetch::Waiting
        && postponed.wait_again().unwrap_or_else(|| {
            let has_room = postponed.fetches.len() < limits::PEER_WINDOW as usize;
            postponed.fetches.extend(has_room.then(|| Stored::new(from, frame, turn.at)));
            has_room
        })
}

/// Keeps a frame whose replica has found no memory, if spills are about to free some. `refused_before` is
/// `Engine::refused_count` before its merge. Returns true if the frame is answered later.
#[cold]
pub(in crate::cluster) fn postpone_replica(
    turn: &mut Turn<'_>,
    from: PeerRequest,
    frame: &Frame<'_>,
    refused_before: u64,
) -> bool {
    let may_help = turn.engine.has_flash()
        && turn.engine.refused_count() == refused_before
        && !matches!(frame.value, Value::Dropped { .. })
        && !turn.engine.is_flash_slow()
        && !planted!(turn.cluster.options, BusyReplicasRefused);
    let postponed = &mut turn.cluster.flash.requests;
    may_help
        && postponed.wait_again().unwrap_or_else(|| {
            postponed.push_replica(Stored::new(from, frame, turn.at));
            true
        })
}

/// Works like `postpone_replica` for a part of a long replica, before it is added.
pub(in crate::cluster) fn postpone_part(turn: &mut Turn<'_>, from: PeerRequest, frame: &Frame<'_>, key: &Key<'_>) -> bool {
    let (refused_before, bytes) = (turn.engine.refused_count(), frame.value.len() * PART_GROWTH);
    turn.engine.has_flash()
        && turn.engine.ensure_room(bytes, database_of(key.bytes).0, turn.now) == Err(Fault::Busy)
        && postpone_replica(turn, from, frame, refused_before)
}

/// A structure takes about this many times the bytes of its parts.
const PART_GROWTH: usize = 4;
