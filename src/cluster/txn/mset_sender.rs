//! Orders concurrent MSETs at the client's node, so that two that share keys leave no mixture of their values.
//!
//! ```text
//!   MSET a 1 b 2 --> chain of a: | propose | set, waits |  --all proposals answered--> sets sent, with the greatest as their rank
//!                    chain of b: | propose | set, waits |
//! ```
//!
//! Both requests enter their key's chain as requests of the client's connection, so its other commands keep their order and need
//! not wait for the whole MSET. A key gets no proposal if its coordinator is of an earlier release or has gone; it is then
//! written as by a plain set.
//!
//! Lives here: the MSETs of a core's clients. Not here: the rule of the ranks (`mset_ranks`), the splitting of commands into
//! pairs (`runtime::connection`).

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use super::mset_ranks::Rank;
use crate::cluster::state::operations::{OperationId, Passage};
use crate::cluster::state::origin::PROPOSAL;
use crate::cluster::{Origin, Turn, coordinator, reply};
use crate::command::{Call, Command, Reply, Value, Verb};
use crate::key::database_of;
use crate::limits;
use crate::protocol::{Head, resp};
use crate::routing::Ticket;
use crate::time::Monotonic;
use crate::txn::lock_request::Claim;

/// The MSETs whose sets wait for their rank.
#[derive(Default)]
pub(in crate::cluster) struct Msets {
    /// The MSETs, by serial number.
    waiting: BTreeMap<u32, Mset>,
    /// The serial numbers of the MSETs that may get further pairs, by connection.
    open: BTreeMap<u32, u32>,
    last_serial: u32,
    /// Distinguishes the tokens of this run of this core from all others.
    token_base: Option<u64>,
}

struct Mset {
    rank: Rank,
    sets: Vec<OperationId>,
    /// The reply slot of its first pair.
    first_slot: u32,
    /// The ticket of its last pair so far.
    ticket: Ticket,
    value_bytes: usize,
    unanswered_count: usize,
    began_at: Monotonic,
}

/// The result of submitting a pair.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Taken {
    /// Too many requests are in progress: retry later.
    No,
    /// Its set waits for the next pair of the same connection, or for [`end`].
    Midway,
    /// It is the last pair of its MSET, or of a piece of a long one.
    Last,
}

/// Accepts one pair of a client's MSET. Its reply will be an output.
pub(crate) fn submit(turn: &mut Turn<'_>, ticket: Ticket, command: &Command<'_>, head: resp::Head) -> Taken {
    let Msets { waiting, open, .. } = &turn.cluster.msets;
    let goes_on = |serial: &u32| waiting.get(serial).is_some_and(|mset| is_next(mset.ticket, ticket));
    let serial = match open.get(&ticket.connection).copied().filter(goes_on) {
        // A full table must not split the MSET: its first pairs would then wait for nothing else.
        Some(serial) if turn.cluster.operations.has_reserve() => serial,
        _ => {
            end(turn, ticket.connection);
            if turn.cluster.operations.is_full() {
                return Taken::No;
            }
            begin(turn, ticket)
        }
    };
    ask_for_proposal(turn, serial, ticket, command);
    let words = Rank::default().to_words();
    let id = coordinator::insert(turn, Origin::Connection(ticket), Passage::OWN, command, Head::Resp(head), &words);
    turn.op(id).into_iter().for_each(|op| op.not_before = Monotonic::NEVER);
    let Some(mset) = turn.cluster.msets.waiting.get_mut(&serial) else { return Taken::No };
    mset.sets.push(id);
    (mset.ticket, mset.value_bytes) = (ticket, mset.value_bytes + command.value.len());
    let is_midway = head.has_more() && mset.sets.len() < PAIRS_MAX && mset.value_bytes < VALUE_BYTES_MAX;
    if !is_midway {
        end(turn, ticket.connection);
    }
    coordinator::advance_woken(turn);
    if is_midway { Taken::Midway } else { Taken::Last }
}

/// Whether the reply slots of two pairs are adjacent. An error for a pair lies between them, and that pair may have been the last
/// of its MSET.
fn is_next(last: Ticket, next: Ticket) -> bool {
    next == Ticket { slot: last.slot.wrapping_add(1), ..last }
}

fn begin(turn: &mut Turn<'_>, ticket: Ticket) -> u32 {
    let (view, msets) = (&turn.cluster.view, &mut turn.cluster.msets);
    let base = *msets.token_base.get_or_insert_with(|| {
        let node_hash = view.node(view.me).map(|node| node.node_hash);
        BuildHasherDefault::<DefaultHasher>::default().hash_one((node_hash, turn.core.0, turn.now.unix_ms))
    });
    msets.last_serial = msets.last_serial.wrapping_add(1);
    let (serial, rank) = (msets.last_serial, Rank { number: 0, token: base ^ u64::from(msets.last_serial) });
    let sets = Vec::with_capacity(USUAL_PAIRS_COUNT);
    let mset = Mset { rank, sets, first_slot: ticket.slot, ticket, value_bytes: 0, unanswered_count: 0, began_at: turn.at };
    msets.waiting.insert(serial, mset);
    msets.open.insert(ticket.connection, serial);
    serial
}

fn ask_for_proposal(turn: &mut Turn<'_>, serial: u32, ticket: Ticket, pair: &Command<'_>) {
    let Some(&Mset { rank, first_slot, .. }) = turn.cluster.msets.waiting.get(&serial) else { return };
    let (database, _) = database_of(pair.key.bytes);
    let call = Call { number: Call::EXEC, may_wait: true, writes: true, database, ..Call::default() };
    let command = Command { key: pair.key, verb: Verb::Call(call), value: Value::EMPTY };
    let origin = Origin::Connection(Ticket { connection: ticket.connection | PROPOSAL, slot: serial, ..ticket });
    let (head, words) = (Head::Resp(resp::Head::raw()), Claim::Propose.to_words(rank.token));
    let id = coordinator::insert(turn, origin, Passage::OWN, &command, head, &words);
    let operations = &mut turn.cluster.operations;
    let is_own_set = |earlier: &OperationId| {
        matches!(operations.peek(*earlier).map(|op| op.origin), Some(Origin::Connection(other))
            if other == Ticket { slot: other.slot, ..ticket } && other.slot.wrapping_sub(first_slot) < PAIRS_MAX as u32)
    };
    // A second proposal for one key would wait behind the set that waits for it.
    if let Some(earlier) = operations.earlier(id).filter(is_own_set) {
        operations.remove(id);
        return skip_set(turn, earlier);
    }
    turn.cluster.msets.waiting.entry(serial).and_modify(|mset| mset.unanswered_count += 1);
    coordinator::try_again(turn, id);
}

/// Answers a set without executing it, because its MSET names the key again and the later value wins.
fn skip_set(turn: &mut Turn<'_>, id: OperationId) {
    reply::with_command(turn, id, |turn, execute| reply::put_reply(turn, id, execute, &Reply::Ok));
    reply::finish(turn, id);
}

/// Closes the MSET of a connection: it gets no further pair.
pub(crate) fn end(turn: &mut Turn<'_>, connection: u32) {
    if let Some(serial) = turn.cluster.msets.open.remove(&connection) {
        send_if_ranked(turn, serial);
    }
}

/// The connections whose MSET waits for further pairs.
#[inline]
pub(crate) fn open_connections(turn: &Turn<'_>) -> Vec<u32> {
    turn.cluster.msets.open.keys().copied().collect()
}

/// Abandons the MSET of a client that has disconnected in the middle of it. As in Redis, none of the keys is written.
pub(crate) fn abandon(turn: &mut Turn<'_>, connection: u32) {
    let Msets { waiting, open, .. } = &mut turn.cluster.msets;
    let Some(mset) = open.remove(&connection).and_then(|serial| waiting.remove(&serial)) else { return };
    mset.sets.into_iter().for_each(|id| reply::finish(turn, id));
    coordinator::advance_woken(turn);
}

/// Takes the proposals out of the outbox, and sends the sets that have waited for them.
#[inline]
pub(in crate::cluster) fn take_proposals(turn: &mut Turn<'_>) {
    while let Some(answer) = turn.cluster.outbox.take_proposal() {
        let Some(mset) = turn.cluster.msets.waiting.get_mut(&answer.serial) else { continue };
        mset.rank.number = mset.rank.number.max(answer.number.unwrap_or(0));
        mset.unanswered_count -= 1;
        send_if_ranked(turn, answer.serial);
    }
}

fn send_if_ranked(turn: &mut Turn<'_>, serial: u32) {
    let Msets { waiting, open, .. } = &turn.cluster.msets;
    if waiting.get(&serial).is_some_and(|mset| mset.unanswered_count == 0 && open.get(&mset.ticket.connection) != Some(&serial))
    {
        send(turn, serial);
    }
}

fn send(turn: &mut Turn<'_>, serial: u32) {
    let Some(Mset { rank, sets, .. }) = turn.cluster.msets.waiting.remove(&serial) else { return };
    let words = rank.to_words();
    for id in sets {
        let Some(op) = turn.op(id) else { continue };
        op.stored.replace_words(&words);
        op.not_before = Monotonic::LONG_AGO;
        coordinator::try_again(turn, id);
    }
    coordinator::advance_woken(turn);
}

/// Sends the sets that have waited long for their client or for a proposal, before they time out.
pub(in crate::cluster) fn tick(turn: &mut Turn<'_>) {
    let (began, Msets { waiting, open, .. }) = (turn.at.minus_ms(TIMEOUT_MS), &mut turn.cluster.msets);
    let overdue: Vec<u32> = waiting.iter().filter(|(_, mset)| mset.began_at < began).map(|(serial, _)| *serial).collect();
    if !overdue.is_empty() {
        open.retain(|_, serial| overdue.binary_search(serial).is_err());
        overdue.into_iter().for_each(|serial| send(turn, serial));
    }
}

/// A longer MSET is sent in pieces, each with a rank of its own. The requests of a piece take half of a core's table.
const PAIRS_MAX: usize = limits::PEER_OPERATIONS_MAX / 4;
const VALUE_BYTES_MAX: usize = limits::PEER_OPERATIONS_BYTES_MAX / 2;
const USUAL_PAIRS_COUNT: usize = 16;
/// The longest wait of a set for its rank, in milliseconds. The rest of a request's timeout is left for its delivery.
const TIMEOUT_MS: u64 = 2000;

const _: () = assert!(2 * TIMEOUT_MS < limits::PEER_OPERATION_MS_MAX);
