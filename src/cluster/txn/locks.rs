//! Locks keys at their coordinator for a *holder*: a node that executes a command on several keys.
//!
//! The code calls a lock a *hold*, and a lock request a *claim*.
//!
//! ```text
//!   chain of a locked key:   | the holder's write | GET, waits | another holder's lock request, waits | ..
//!                              ^ goes to the front when it arrives, and ends the lock
//! ```
//!
//! A lock is granted like a read: after the writes before it are replicated. It exists only on this core. It ends with its
//! holder's write or release, when it expires, and when another node takes the key over; the holder detects that by the key's
//! version.
//!
//! A script keeps its locks across its commands, and cannot release them early. A holder that has waited long for such a lock is
//! rejected, because the script may be waiting for one of that holder's keys.
//!
//! Lives here: the lock table, and the outcome of a lock request. Not here: the holder's side (`crate::txn`), several keys in one
//! request (`same_tag`).

use std::collections::HashMap;

use crate::buffer::Buffer;
use crate::call::Fault;
use crate::call::batch;
use crate::call::bound::Access;
use crate::cluster::coordinator::starvation;
use crate::cluster::mistakes::planted;
use crate::cluster::reply::{self, reject, with_command, with_plain_key};
use crate::cluster::state::operations::OperationId;
use crate::cluster::view::PeerId;
use crate::cluster::{Origin, PeerRequest, Turn};
use crate::command::{Command, Error, Reply, Verb};
use crate::key::{Key, KeyName, KeyScratch};
use crate::peer::agreement::Feature;
use crate::peer::frame::Execute;
use crate::resp::errors::LOST_REPLY;
use crate::time::{Monotonic, Timestamp};
use crate::txn::lock_request::{ANY_VERSION, Claim, KEPT_MS, LogUse};
use crate::txn::plan;

/// The locks of one core, by the hash of the whole key.
#[derive(Default)]
pub(in crate::cluster) struct Holds(HashMap<u64, Hold, ahash::RandomState>);

/// The lock of one key.
#[derive(Clone, Copy)]
pub(in crate::cluster) struct Hold {
    pub token: u64,
    pub until: Monotonic,
    /// The version of the key when it was locked.
    pub version: u64,
    /// See `Operation::known_until`.
    pub known_until: Monotonic,
    /// The routing hash of the key.
    pub hash: u64,
    /// Its holder is a script.
    pub is_kept: bool,
}

impl Holds {
    #[inline]
    pub(in crate::cluster) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a key may be locked. An expired lock counts until the next sweep.
    #[inline]
    pub(in crate::cluster) fn has(&self, key: &Key<'_>) -> bool {
        !self.is_empty() && self.0.contains_key(&key.whole_hash())
    }

    pub(in crate::cluster) fn get(&self, key_hash: u64, at: Monotonic) -> Option<Hold> {
        self.0.get(&key_hash).copied().filter(|hold| at < hold.until)
    }

    /// Whether another holder has locked a key with this routing hash. O(locks).
    pub(in crate::cluster) fn has_other(&self, hash: u64, token: u64, at: Monotonic) -> bool {
        self.0.values().any(|hold| hold.hash == hash && hold.token != token && at < hold.until)
    }

    pub(in crate::cluster) fn insert(&mut self, key_hash: u64, hold: Hold) {
        self.0.insert(key_hash, hold);
    }

    /// Removes the expired locks, and returns the key hashes of the others.
    pub(in crate::cluster) fn sweep(&mut self, at: Monotonic) -> Vec<u64> {
        self.0.retain(|_, hold| at < hold.until);
        self.0.shrink_to(KEPT_COUNT.max(2 * self.0.len()));
        let mut keys: Vec<u64> = self.0.keys().copied().collect();
        // The order of a hash map would make a simulation differ from run to run.
        keys.sort_unstable();
        keys
    }
}

/// The token and lock request of a holder's request.
pub(in crate::cluster) fn claim_of(turn: &mut Turn<'_>, id: OperationId) -> Option<(u64, Claim)> {
    Claim::from_words(turn.op(id).filter(|op| op.has_claim)?.stored.execute().ok()?.words)
}

/// Whether a node would execute a holder's request without checking its condition.
pub(in crate::cluster) fn would_be_ignored(turn: &mut Turn<'_>, id: OperationId, node: PeerId) -> bool {
    ignores_claims(turn, node) && claim_of(turn, id).is_some_and(|(_, claim)| !claim.may_be_ignored())
}

/// Whether the lock request of a request counts. No lock is granted through a node that ignores lock requests, because the
/// release could not take the same route.
#[cold]
pub(in crate::cluster) fn is_heeded(turn: &Turn<'_>, origin: Origin, words: &[u8]) -> bool {
    let Origin::Peer(PeerRequest { node: Some(node), .. }) = origin else { return true };
    !(ignores_claims(turn, node) && Claim::from_words(words).is_some_and(|(_, claim)| claim.may_be_ignored()))
}

fn ignores_claims(turn: &Turn<'_>, node: PeerId) -> bool {
    turn.cluster.links.agreement(node).is_none_or(|agreement| !agreement.has(Feature::HeldKeys))
}

/// Whether a request with this lock request, or with none, must wait for a lock.
fn waits_for(hold: Hold, claim: Option<(u64, Claim)>) -> bool {
    claim.is_none_or(|(token, claim)| token != hold.token && claim.waits())
}

/// Whether a holder's request goes before the requests that wait for a lock.
pub(in crate::cluster) fn goes_first(turn: &Turn<'_>, key_hash: u64, words: &[u8]) -> bool {
    turn.cluster.holds.get(key_hash, turn.at).is_some_and(|hold| !waits_for(hold, Claim::from_words(words)))
}

/// The lock that a request must wait for.
pub(in crate::cluster) fn in_the_way(turn: &mut Turn<'_>, id: OperationId) -> Option<Hold> {
    let key_hash = turn.op(id)?.key_hash;
    turn.cluster.holds.get(key_hash, turn.at).filter(|&hold| waits_for(hold, claim_of(turn, id)))
}

/// The time at which a request's commands are executed. For a script, that of its first command on the key.
pub(in crate::cluster) fn time_for(turn: &mut Turn<'_>, id: OperationId, (token, claim): (u64, Claim)) -> Timestamp {
    let Some(key_hash) = turn.op(id).map(|op| op.key_hash).filter(|_| matches!(claim, Claim::Keep { .. })) else {
        return turn.now;
    };
    match turn.cluster.holds.get(key_hash, turn.at) {
        Some(hold) if hold.token != token => return turn.now,
        Some(hold) if hold.is_kept => {}
        // The last script's lock may have expired.
        _ => turn.engine.resume_time(key_hash),
    }
    turn.engine.stop_time(key_hash, turn.now)
}

/// Checks the condition of a lock request on one key. Returns the key's version if the commands may be executed; otherwise
/// answers the request.
pub(in crate::cluster) fn admit(turn: &mut Turn<'_>, id: OperationId, (token, claim): (u64, Claim)) -> Option<u64> {
    let key_hash = turn.op(id)?.key_hash;
    let holder = turn.cluster.holds.get(key_hash, turn.at).map(|hold| hold.token);
    let (is_full, found) = with_command(turn, id, |turn, execute| {
        (is_full(turn, &execute.command, claim), with_plain_key(&execute.command, |key| version_of(turn, key)))
    })?;
    if is_full {
        reply::fail(turn, id, Error::OutOfMemory);
        return None;
    }
    let is_lost = match (claim, holder) {
        (Claim::Keep { version: ANY_VERSION }, _) => false,
        (Claim::TryHold { .. }, Some(holder)) => holder != token,
        (Claim::FinishIf { version } | Claim::Keep { version }, Some(holder)) => {
            holder != token || (version != found && !has_lapsed(turn, id, version))
        }
        (Claim::FinishIf { version } | Claim::Keep { version }, None) => version != found,
        _ => false,
    };
    if is_lost {
        release(turn, key_hash, token);
        answer_lost(turn, id);
    }
    (!is_lost).then_some(found)
}

/// Whether a blocking pop would take from a key that was created after its client was last seen. That client may have left, and if
/// its node has died too, nobody could put the element back. A holder that lives checks its client, and tries again.
pub(in crate::cluster) fn is_late_pop(turn: &mut Turn<'_>, id: OperationId) -> bool {
    let is_late = with_command(turn, id, |turn, execute| {
        let seen = Timestamp { unix_ms: Claim::client_seen(execute.words)?.unix_ms.saturating_add(Timestamp::ROUNDING_MS) };
        let names = plan::flows(turn.engine.registry(), &execute.command.value.joined());
        Some(names.keys().any(|KeyName { database, name }| {
            Key::stored_name(name, *database, &mut KeyScratch::new())
                .is_some_and(|key| turn.engine.may_be_created_after(&key, seen, turn.now))
        }))
    });
    is_late == Some(Some(true))
}

/// Whether a lock is rejected for lack of memory. Failing now is better than after the holder has written other keys.
fn is_full(turn: &mut Turn<'_>, command: &Command<'_>, claim: Claim) -> bool {
    let (room_bytes, call) = match (claim, command.verb) {
        (Claim::Hold { room_bytes, .. } | Claim::TryHold { room_bytes, .. }, Verb::Call(call)) => (room_bytes, call),
        (Claim::Keep { version: ANY_VERSION }, Verb::Call(call)) => (0, call),
        _ => return false,
    };
    let room_bytes = room_bytes.min(turn.engine.item_bytes_max()) as usize;
    turn.cluster.holds.0.len() >= COUNT_MAX
        || (room_bytes > 0 && turn.engine.ensure_room(room_bytes, call.database, turn.now) == Err(Fault::Full))
}

/// The reply to a lock request whose following write the log would not take now: it waits or fails as that write would.
#[inline]
pub(in crate::cluster) fn refusal_of_log(turn: &Turn<'_>, execute: &Execute<'_>) -> Option<Reply<'static>> {
    let passed = match Claim::intent_of(&execute.command.verb, execute.words).log_use {
        LogUse::None => return None,
        LogUse::Removes => turn.engine.may_remove(),
        LogUse::Adds => turn.engine.may_write(),
    };
    Some(match passed.err()? {
        Fault::Line(line) => Reply::Error(Error::Line(line)),
        // The transaction thread runs one job at a time, so each must not wait anew.
        _ if starvation::is_log_hung(turn.engine, turn.at) => Reply::Error(turn.engine.timeout_error()),
        _ => Reply::Busy,
    })
}

/// Whether a key that was locked at this version has expired or been evicted. A later tombstone is a write: while this node was
/// paused, another one may have coordinated the key.
fn has_lapsed(turn: &mut Turn<'_>, id: OperationId, held: u64) -> bool {
    let has_lapsed = with_command(turn, id, |turn, execute| {
        with_plain_key(&execute.command, |key| {
            turn.engine.record_deleted_at(key).bits() <= held
                && turn.engine.header_of(key, turn.now).is_none_or(|copy| copy.tombstone && copy.version.bits() <= held)
        })
    });
    has_lapsed == Some(true)
}

/// The version of a key as holders see it: 0 if the key is absent.
pub(super) fn version_of(turn: &mut Turn<'_>, key: &Key<'_>) -> u64 {
    let (database, name) = crate::key::database_of(key.bytes);
    turn.engine.version_of_name(name, database, turn.now)
}

/// Takes or releases the lock after a request's commands were executed on a key that had this version. Adds the version to the
/// reply.
pub(in crate::cluster) fn on_executed(turn: &mut Turn<'_>, id: OperationId, (token, claim): (u64, Claim), version: u64) {
    let (at, is_forgotten) = (turn.at, planted!(turn.cluster.options, HoldsForgotten));
    let is_endless = planted!(turn.cluster.options, HoldsEndless);
    let is_kept = matches!(claim, Claim::Keep { .. });
    let version_after = |turn: &mut Turn<'_>| {
        with_command(turn, id, |turn, execute| with_plain_key(&execute.command, |key| version_of(turn, key)))
    };
    let version = if is_kept { version_after(turn).unwrap_or(version) } else { version };
    if is_kept || matches!(claim, Claim::Hold { .. } | Claim::TryHold { .. }) {
        hurry_long_reply(turn, id);
    }
    let Some(op) = turn.op(id) else { return };
    let (hash, key_hash, known_until) = (op.hash, op.key_hash, op.known_until);
    let is_refused = op.write_state().reply.bytes.starts_with(b"-");
    op.write_state().reply.put_in_front(format!(":{version}\r\n").into_bytes());
    let life_ms = match claim {
        // After an error the holder assumes no lock, and would not release one.
        Claim::Hold { .. } | Claim::TryHold { .. } if is_refused => return release(turn, key_hash, token),
        Claim::Hold { life_ms, .. } | Claim::TryHold { life_ms, .. } if !is_forgotten => u64::from(life_ms).min(LIFE_MS_MAX),
        Claim::Keep { .. } if !is_forgotten => KEPT_MS,
        _ => return release(turn, key_hash, token),
    };
    // The holder may wait longer for a silent node, but no lock grows beyond a script's: commands that wait for it must not time out.
    let life_ms = life_ms.max((life_ms + turn.cluster.links.extra_ms()).min(KEPT_MS));
    let until = if is_endless { Monotonic::NEVER } else { at + life_ms };
    turn.cluster.holds.insert(key_hash, Hold { token, until, version, known_until, hash, is_kept });
}

/// Lets a long reply go to the holder without a round trip for its pieces, because the key's lock expires meanwhile. The holder's node
/// then collects it before it checks its room, so reads that would fit no room are refused here.
fn hurry_long_reply(turn: &mut Turn<'_>, id: OperationId) {
    let bytes_max = turn.engine.answer_bytes_max();
    let Some(body) = turn.op(id).and_then(|op| op.write_state().reply.deferred()) else { return };
    body.hurry();
    if body.len() <= bytes_max {
        return;
    }
    let reads_count = with_command(turn, id, |_, execute| {
        batch::calls(&execute.command.value.joined()).try_fold(0, |count, (call, _)| (!call.writes).then_some(count + 1))
    });
    if let Some((count, op)) = reads_count.flatten().zip(turn.op(id)) {
        op.write_state().reply = Buffer::of(format!("*{count}\r\n{}", Access::Read.refusals(count)).into_bytes());
    }
}

/// Releases the lock of a key, if it has this token.
pub(in crate::cluster) fn release(turn: &mut Turn<'_>, key_hash: u64, token: u64) {
    if turn.cluster.holds.0.get(&key_hash).is_some_and(|hold| hold.token == token) {
        turn.cluster.holds.0.remove(&key_hash);
        turn.engine.resume_time(key_hash);
        turn.cluster.operations.resume(key_hash);
    }
}

/// Removes expired locks, and rejects the requests of other nodes that have waited long for a lock. After one rejection, a sender
/// sends no other request on that key until all have returned, not even the holder's.
pub(in crate::cluster) fn sweep(turn: &mut Turn<'_>) {
    for key_hash in turn.cluster.holds.sweep(turn.at) {
        let is_kept = turn.cluster.holds.get(key_hash, turn.at).is_some_and(|hold| hold.is_kept);
        for id in turn.cluster.operations.idle(key_hash) {
            // A try that came before the lock may stand behind a request that waits for it, and its holder may have locked other keys.
            if (is_kept && must_yield(turn, id)) || matches!(claim_of(turn, id), Some((_, Claim::TryHold { .. }))) {
                answer_lost(turn, id);
            } else {
                reject::give_back_if_old(turn, id);
            }
        }
    }
}

/// Whether a request is that of an ordinary holder which has waited long enough for a script's lock.
fn must_yield(turn: &mut Turn<'_>, id: OperationId) -> bool {
    let began = turn.at.minus_ms(YIELD_MS);
    turn.op(id).is_some_and(|op| op.started_at <= began) && matches!(claim_of(turn, id), Some((_, Claim::Hold { .. })))
}

/// Ends a holder's request with `LOST_REPLY`: its commands are not executed.
pub(in crate::cluster) fn answer_lost(turn: &mut Turn<'_>, id: OperationId) {
    let Some(op) = turn.op(id) else { return };
    let reply = &mut op.write_state().reply;
    reply.clear();
    reply.put(LOST_REPLY);
    reply::finish(turn, id);
}

/// Most locks of one core, at 56 bytes each: about as many keys as the longest transaction can name.
const COUNT_MAX: usize = 1 << 18;
/// Time for which a holder waits for a script's lock, in milliseconds; the next sweep rejects it.
const YIELD_MS: u64 = 30;
/// Room for this many locks stays allocated.
const KEPT_COUNT: usize = 64;
/// Longest duration of a lock, whatever its holder asks for, in milliseconds.
const LIFE_MS_MAX: u64 = 60_000;
