//! Rejects a forwarded command. Later commands on its key are rejected too until the sender knows, which keeps their order.
//!
//! ```text
//!   EXECUTE set k 1 | EXECUTE set k 2, follows | EXECUTE set k 3
//!   rejected          rejected as well           executed: its sender has no other command on k in flight
//! ```
//!
//! Lives here: the rejected keys of each connection, and the rejections. Not here: their reasons (`inbound`, `coordinator`).

use std::collections::{HashMap, HashSet};

use crate::buffer::Buffer;
use crate::cluster::state::operations::{OpState, OperationId};
use crate::cluster::{Mistake, Origin, PeerRequest, Turn, replication, reply};
use crate::command::{Error, Value};
use crate::limits;
use crate::peer::frame::{self, Kind, RefusedFlags};
use crate::time::Monotonic;

/// The rejected commands of each peer connection.
#[derive(Default)]
pub(in crate::cluster) struct Refused(HashMap<(u32, u32), OfConnection, ahash::RandomState>);

/// The rejected commands of one connection.
#[derive(Default)]
struct OfConnection {
    /// Hashes of their keys, at most `limits::PEER_WINDOW`.
    keys: HashSet<u64>,
    /// Until this time every command that follows another one is rejected, whatever its key.
    all_until: Monotonic,
}

impl Refused {
    /// Whether a command was sent behind a rejected command on its key, before its sender knew of the rejection.
    fn includes(&mut self, from: PeerRequest, follows: bool, key_hash: u64, at: Monotonic) -> bool {
        let connection = (from.connection, from.generation);
        let Some(refused) = self.0.get_mut(&connection) else { return false };
        if follows {
            return at < refused.all_until || refused.keys.contains(&key_hash);
        }
        // The sender has no other command on this key in flight.
        refused.keys.remove(&key_hash);
        if refused.keys.is_empty() && at >= refused.all_until {
            self.0.remove(&connection);
        }
        false
    }

    /// Records a rejected command.
    fn add(&mut self, from: PeerRequest, key_hash: u64, at: Monotonic) {
        let refused = self.0.entry((from.connection, from.generation)).or_default();
        if refused.keys.len() >= limits::PEER_WINDOW as usize {
            // Too many keys to track: reject every command that follows another, until those now in flight have ended.
            refused.keys.clear();
            refused.all_until = at + limits::PEER_OPERATION_MS_MAX;
        }
        refused.keys.insert(key_hash);
    }

    /// The number of tracked keys.
    pub(in crate::cluster) fn len(&self) -> usize {
        self.0.values().map(|refused| refused.keys.len()).sum()
    }

    /// Forgets a connection that has ended.
    pub(in crate::cluster) fn forget(&mut self, connection: u32, generation: u32) {
        self.0.remove(&(connection, generation));
    }
}

/// Whether a command must be rejected because it follows a rejected one. A command that follows none ends the rejection of its
/// key.
#[inline]
pub(in crate::cluster) fn follows_refused(turn: &mut Turn<'_>, from: PeerRequest, follows: bool, key_hash: u64) -> bool {
    let follows = follows && !turn.is_planted(Mistake::RefusalForgotten);
    !turn.cluster.refused.0.is_empty() && turn.cluster.refused.includes(from, follows, key_hash, turn.at)
}

/// Rejects a command, and also the commands on its key that its sender sends before it learns of the rejection.
pub(in crate::cluster) fn refuse_key(turn: &mut Turn<'_>, from: PeerRequest, key_hash: u64, output: &mut Buffer) {
    turn.cluster.refused.add(from, key_hash, turn.at);
    refuse(turn, from, output);
}

/// Rejects a request.
pub(in crate::cluster) fn refuse(turn: &mut Turn<'_>, from: PeerRequest, output: &mut Buffer) {
    refuse_with(turn, from, RefusedFlags::NONE, output);
}

/// Rejects a request, with flags that give the reason.
pub(in crate::cluster) fn refuse_with(turn: &mut Turn<'_>, from: PeerRequest, flags: RefusedFlags, output: &mut Buffer) {
    frame::write(output, (Kind::Refused, flags.bits(), 0, from.id), turn.stamp(), Value::EMPTY, |_| {});
}

/// Returns a waiting request of another node to its sender, if it arrived more than a lease ago.
pub(in crate::cluster) fn give_back_if_old(turn: &mut Turn<'_>, id: OperationId) {
    let began = turn.at.minus_ms(limits::PEER_LEASE_MS);
    if turn.op(id).is_some_and(|op| matches!(op.origin, Origin::Peer(_)) && op.started_at <= began) {
        give_back(turn, id);
    }
}

/// Returns a request to its sender unexecuted, because the sender may have given it up or must handle it itself. Also returns the
/// requests that followed it before the sender knew.
pub(in crate::cluster) fn give_back(turn: &mut Turn<'_>, id: OperationId) {
    let followers = turn.cluster.operations.followers(id);
    for id in std::iter::once(id).chain(followers) {
        let has_no_effect = replication::has_lost_to_rival(turn, id);
        let Some(op) = turn.op(id) else { continue };
        match (op.origin, op.may_be_executed && !has_no_effect, op.state()) {
            (_, _, OpState::Writing { .. } | OpState::Dependent { .. }) => {}
            (_, _, OpState::Forwarded { .. } | OpState::Moved { .. }) => {}
            // It was executed here, and lost to a newer version.
            (_, true, _) => reply::fail(turn, id, Error::Interrupted),
            (Origin::Peer(from), false, _) => {
                let (key_hash, mut frame) = (op.key_hash, Buffer::default());
                refuse_key(turn, from, key_hash, &mut frame);
                turn.cluster.outbox.put_frame(from, frame);
                reply::end(turn, id);
            }
            (_, false, _) => reply::fail(turn, id, Error::Unreachable),
        }
    }
}
