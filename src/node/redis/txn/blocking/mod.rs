//! Serves the blocked clients that the cores leave to this thread (`runtime::mesh::blocking`), and ends all waits that time out.
//! Invariant: an element is in a list, or was sent to a connected client.
//!
//! ```text
//!   key arrives --> oldest waiter for its type --connected?--> execute --still connected?--> reply
//!                            ^                     |no                      |no
//!                            +---------------------+------ put back <-------+
//! ```
//!
//! On a standalone node, the key's core reports the arrival and locks the key meanwhile, so no client sees an intermediate state.
//! In a ring, another node may have written the key. So each awaited key is polled once a round unless it is dormant, and also
//! before any command on it from this node's clients.
//!
//! `rounds` and `readers` serve the waiters of a ring, and `streams` the other readers of streams. `subscriptions` makes idle keys dormant,
//! `supply` bounds the attempts that run at once, and `requeue` puts undelivered elements back.
//!
//! Lives here: the start and end of a wait. Not here: the commands' arguments (`types::blocking`), the socket
//! (`runtime::connection`).

mod readers;
pub(super) mod requeue;
pub(super) mod rounds;
mod streams;
pub(super) mod subscriptions;
mod supply;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use crossbeam_channel::Receiver;

use self::requeue::put_back;
use self::rounds::Follower;
use super::{Precedence, Ran, Transactions, engines, ring};
use crate::call::Kind;
use crate::call::batch::Batch;
use crate::channel;
use crate::command::Call;
use crate::engine::Engine;
use crate::key::KeyName;
use crate::node::control::await_answer;
use crate::resp::Element;
use crate::resp::errors::{ErrorCode, ErrorKind};
use crate::routing::{Reader, Ticket};
use crate::runtime::core::blocking;
use crate::runtime::shared::waiters::{Client, ReaderPlace, Turn, Waiter, Yielding};
use crate::types::blocking::{Blocking, framed, is_pop};

/// A copy of the waiter that is being served.
struct Claimed {
    turn: Turn,
    client: Client,
    command: Blocking,
}

impl Claimed {
    fn of(turn: Turn, waiter: &Waiter) -> Self {
        Self { turn, client: waiter.client, command: waiter.command.clone() }
    }

    /// The oldest waiter of a key that came after `last`. No core serves it on any of its keys, until the thread sleeps.
    fn next(transactions: &Transactions, key: &KeyName, last: Turn) -> Option<Self> {
        let mut waiters = transactions.waiters();
        let next = waiters.behind(key, last).map(|(turn, waiter)| Self::of(turn, waiter))?;
        waiters.claim(&next.command.awaited_keys());
        Some(next)
    }

    /// The same for the next reader of a stream, with its place.
    fn next_reader(transactions: &Transactions, key: &KeyName, last: &ReaderPlace) -> Option<(ReaderPlace, Self)> {
        let mut waiters = transactions.waiters();
        let (place, waiter) = waiters.next_reader(key, last)?;
        let next = Self::of(place.turn, waiter);
        waiters.claim(&next.command.awaited_keys());
        Some((place, next))
    }
}

/// Ends the thread's claims, and returns when the waiters need it next. A core that adds an earlier need wakes the thread.
pub(super) fn prepare_to_sleep(transactions: &Transactions) -> Option<Instant> {
    let mut waiters = transactions.waiters();
    waiters.end_claims();
    waiters.is_all_claimed = transactions.has_joined || transactions.paused.is_some();
    let polls = waiters.has_consumers() && !transactions.has_joined;
    waiters.plan_sleep(polls.then_some(transactions.look_at))
}

/// On a standalone node, serves the waiters that the current request may have woken, if they access other keys. Nothing locks those
/// keys, so the request's client must not get its reply before.
pub(super) fn serve_woken(transactions: &mut Transactions) {
    let keys = if transactions.is_ring() { Vec::new() } else { transactions.waiters().claimed_sources() };
    if !keys.is_empty() {
        transactions.tell_events();
        serve(transactions, &keys);
    }
}

/// Does the work that cores have left in the table. Takes all waiters over once the node is in a ring.
pub(super) fn follow_cores(transactions: &mut Transactions) {
    let joins = !transactions.has_joined && transactions.is_ring();
    let mut waiters = transactions.cores.shared.services.blocked.waiters();
    if joins {
        (transactions.has_joined, waiters.is_all_claimed) = (true, true);
        transactions.active_keys.add(&waiters.keys());
    }
    let (deserted, undone) = (std::mem::take(&mut waiters.deserted), std::mem::take(&mut waiters.undone));
    let (newcomers, yielding) = (std::mem::take(&mut waiters.newcomers), std::mem::take(&mut waiters.yielding));
    drop(waiters);
    stop_awaiting(transactions, &deserted.into_values().collect::<Vec<_>>());
    newcomers.into_iter().for_each(|waiter| park(transactions, waiter));
    for Yielding { core, number, hashes } in yielding {
        let keys = transactions.waiters().keys_with(&hashes);
        begin_serving(transactions, &keys, Some(Follower::Job { core: core.0.into(), number }));
    }
    for command in undone {
        transactions.asking = None;
        put_back(transactions, command);
        transactions.tell_events();
    }
}

/// Makes the first attempt at a blocking command.
pub(super) fn begin(transactions: &mut Transactions, client: Client, batch: Batch) {
    let keys = transactions.keys_of(&batch);
    transactions.waiters().claim(keys.keys());
    try_first(transactions, client, Blocking::new(transactions.registry, batch));
    // A core that owns all the keys began to await them when it sent the request.
    if keys.values().all(|core| *core == usize::from(client.core.0)) {
        let unwanted: Vec<KeyName> = keys.into_keys().filter(|key| !transactions.waiters().awaits_hash(key.hash())).collect();
        stop_awaiting(transactions, &unwanted);
    }
}

fn try_first(transactions: &mut Transactions, client: Client, mut command: Blocking) {
    // Moves and group reads cannot be undone, and other nodes would see any write before its undo: check the client first.
    // The same holds if it may have gone while this request was queued: an element may have been pushed since.
    let may_have_gone = transactions.cores.shared.services.blocked.withdrawals_count.load(Relaxed) > 0;
    let is_visible = transactions.is_ring() && !is_checked_by_holder(transactions, &command);
    if (command.is_final() || is_visible || may_have_gone) && !is_there(transactions, client) {
        return;
    }
    let read = streams::try_first(transactions, &mut command);
    match read.unwrap_or_else(|| transactions.execute(&command.batch, &[], None, Precedence::Newcomer)) {
        Ran::Answered(answer) => {
            if command.is_move() {
                serve_woken(transactions);
            }
            deliver(transactions, client, &command, answer);
        }
        Ran::Waits(timeout_ms, nothing) => park(transactions, Waiter::new(client, command, timeout_ms, nothing)),
    }
}

/// Begins the wait of a client whose first attempt has found nothing.
fn park(transactions: &mut Transactions, waiter: Waiter) {
    let client = waiter.client;
    // An entry may have come since the attempt, and left the other readers of a dormant key waiting.
    if transactions.is_ring() && !waiter.command.wants().is_empty() {
        transactions.active_keys.add(&waiter.keys);
    }
    let keys = insert(transactions, waiter);
    // On a standalone node, the cores began to await the keys when they took them back.
    if transactions.is_ring() {
        start_awaiting(transactions, &keys);
    }
    transactions.tell(client.core.0.into(), move |core| blocking::park(core, client.ticket));
}

/// Serves the waiters of keys that have arrived on a core of a standalone node, and unlocks the keys there.
pub(super) fn handle_arrivals(transactions: &mut Transactions, Client { core, .. }: Client, hashes: Vec<u64>) {
    for hash in hashes {
        let keys = transactions.waiters().keys_with(&[hash]);
        serve(transactions, &keys);
        // The next push locks the key again, so the core's own clients and those of other cores get equal chances.
        let others_go_first = transactions.random.below(2) == 0;
        transactions.tell(core.0.into(), move |core| {
            core.context.shard.engine.release_key(hash);
            if others_go_first {
                core.pull();
            }
        });
    }
}

/// Serves the waiters of keys that may have changed in a ring; of all awaited keys if `hashes` is empty. A client with a ticket gets an empty
/// reply afterwards.
pub(super) fn handle_wakeups(transactions: &mut Transactions, client: Client, hashes: Vec<u64>) {
    let keys = if hashes.is_empty() { transactions.waiters().keys() } else { transactions.waiters().keys_with(&hashes) };
    transactions.active_keys.add(&keys);
    begin_serving(transactions, &keys, (client.ticket != Ticket::NOBODY).then_some(Follower::Command(client)));
    // The core may have locked the keys while the node was still standalone.
    transactions.tell(client.core.0.into(), move |core| {
        hashes.into_iter().for_each(|hash| core.context.shard.engine.release_key(hash))
    });
}

/// As `serve` in a ring, but returns before the waiters are served.
fn begin_serving(transactions: &mut Transactions, keys: &[KeyName], follower: Option<Follower>) {
    rounds::begin(transactions, keys, follower.map(Arc::new));
}

/// Serves the waiters of all keys that exist.
pub(super) fn serve_all(transactions: &mut Transactions) {
    let keys = transactions.waiters().keys();
    serve(transactions, &keys);
}

/// Whether awaited keys need polling, because they may change without a notification. In a ring, these are the keys that are not
/// dormant. On a standalone node, they are the streams of consumer groups, which may be deleted or expire, and whose pending
/// entries become idle.
pub(super) fn needs_looks(transactions: &Transactions) -> bool {
    if transactions.is_ring() { !transactions.active_keys.is_empty() } else { transactions.waiters().has_consumers() }
}

/// Polls the keys that need it, and serves their waiters.
pub(super) fn look(transactions: &mut Transactions) {
    if transactions.is_ring() {
        let keys = subscriptions::due_keys(transactions);
        return begin_serving(transactions, &keys, None);
    }
    let keys = transactions.waiters().keys_of_consumers();
    let kinds = kinds_of(transactions, &keys);
    let is_due = |(key, kind): &(KeyName, _)| *kind != Some(Kind::STREAM) || transactions.waiters().has_claimer(key);
    let due: Vec<KeyName> = keys.into_iter().zip(kinds).filter(is_due).map(|(key, _)| key).collect();
    serve(transactions, &due);
}

/// Serves the waiters of these keys, unless clients are paused.
pub(super) fn serve(transactions: &mut Transactions, keys: &[KeyName]) {
    if transactions.paused.is_some() {
        return;
    }
    if transactions.is_ring() {
        return rounds::serve(transactions, keys);
    }
    let asking = transactions.asking;
    let mut others: Vec<KeyName> = keys.iter().filter(|key| !transactions.waiters().has_only_readers(key)).cloned().collect();
    keys.iter().for_each(|key| streams::serve(transactions, key));
    // A move may serve further waiters. The first key stays locked until the chain ends, which may be at that key.
    while !others.is_empty() {
        for keys in std::mem::take(&mut others).chunks(LOOKS_MAX) {
            for (key, kind) in keys.iter().zip(kinds_of(transactions, keys)) {
                serve_key(transactions, key, kind, &mut others);
            }
        }
    }
    transactions.asking = asking;
}

/// Serves the waiters of one key of a standalone node in arrival order, while the key exists. Adds the awaited targets of their moves to `targets`.
fn serve_key(transactions: &mut Transactions, key: &KeyName, mut kind: Option<Kind>, targets: &mut Vec<KeyName>) {
    let mut last = Turn::FIRST;
    while let Some(present) = kind
        && let Some(Claimed { turn, client, command }) = Claimed::next(transactions, key, last)
    {
        last = turn;
        if !command.takes(present) {
            continue;
        }
        if !is_there(transactions, client) {
            remove(transactions, turn);
            continue;
        }
        transactions.asking = Some(client);
        let moved = if command.is_move() { transactions.keys_of(&command.batch) } else { BTreeMap::new() };
        let target = moved.values().copied().find(|&core| core != transactions.core_of(key));
        match transactions.execute(&command.narrowed(key), &[], None, Precedence::Waiter { target }) {
            Ran::Answered(answer) if ends_wait(transactions, &command, key, &answer) => {
                finish(transactions, turn, |transactions| deliver(transactions, client, &command, answer));
                targets.extend(moved.into_keys().filter(|target| target != key && transactions.waiters().awaits(target)));
            }
            _ => {}
        }
        let has_next = transactions.waiters().behind(key, last).is_some();
        kind = has_next.then(|| kind_of(transactions, key)).flatten();
    }
}

/// Whether a reply ends the wait. A source of the wrong type leaves the client blocked; a target of the wrong type does not.
fn ends_wait(transactions: &Transactions, command: &Blocking, key: &KeyName, answer: &[u8]) -> bool {
    let error = ErrorCode::of_reply(answer).kind;
    if error == ErrorKind::WrongType {
        return command.is_move() && kind_of(transactions, key) == Some(Kind::LIST);
    }
    error != ErrorKind::TryAgain
}

/// Whether `ring::Holder` checks the client, which it does before each attempt at a pop.
fn is_checked_by_holder(transactions: &Transactions, command: &Blocking) -> bool {
    transactions.is_ring() && is_pop(transactions.registry, &command.batch)
}

pub(super) fn is_there(transactions: &Transactions, client: Client) -> bool {
    let is_there = transactions.cores.start(client.core.0.into(), move |core| blocking::is_there(core, client.ticket));
    channel::receive(&is_there) == Some(true)
}

/// Sends a reply, or puts its elements back if the client has disconnected.
pub(super) fn deliver(transactions: &mut Transactions, client: Client, command: &Blocking, answer: Vec<u8>) {
    transactions.tell_events();
    // Without a timeout: only the core knows whether the elements were sent.
    let delivered = transactions.cores.start(client.core.0.into(), move |core| blocking::deliver(core, client.ticket, answer));
    let Some(Err(answer)) = channel::receive(&delivered) else { return };
    let Some(undo) = command.undo(&answer) else { return };
    put_back(transactions, undo);
    transactions.tell_events();
}

/// Replies to the waiters whose deadline has passed.
pub(super) fn end_overdue(transactions: &mut Transactions) {
    let now = Instant::now();
    let overdue = |transactions: &Transactions| transactions.waiters().next_deadline().filter(|(deadline, _)| *deadline <= now);
    while let Some((_, turn)) = overdue(transactions) {
        dismiss(transactions, turn, None);
    }
}

/// Unblocks a client, with its timeout reply or with an error. Returns false if the client is not blocked.
pub(super) fn unblock(transactions: &mut Transactions, client: Reader, is_error: bool) -> bool {
    let Some(turn) = transactions.waiters().turn_of(client) else { return false };
    dismiss(transactions, turn, is_error.then_some(b"-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n"))
}

/// Ends a wait without an element. Returns false if a core has just served the waiter.
fn dismiss(transactions: &mut Transactions, turn: Turn, error: Option<&[u8]>) -> bool {
    rounds::await_attempt(transactions, turn);
    let Some(Waiter { client, nothing, .. }) = remove(transactions, turn) else { return false };
    let answer = error.map_or(nothing, <[u8]>::to_vec);
    transactions.tell(client.core.0.into(), move |core| _ = blocking::deliver(core, client.ticket, answer));
    true
}

/// Updates the waiters after `SWAPDB`: each stays with the database number that it selected.
pub(super) fn swap_databases(transactions: &mut Transactions, places: (u8, u8)) {
    let turns = transactions.waiters().turns();
    let waiters: Vec<Waiter> = turns.into_iter().filter_map(|turn| remove(transactions, turn)).collect();
    for mut waiter in waiters {
        waiter.command.batch.swap_databases(places);
        waiter.keys = waiter.command.awaited_keys();
        let keys = insert(transactions, waiter);
        start_awaiting(transactions, &keys);
    }
}

/// Adds a waiter. Returns the keys that had none before.
fn insert(transactions: &mut Transactions, waiter: Waiter) -> Vec<KeyName> {
    let services = &transactions.cores.shared.services;
    let mut waiters = services.blocked.waiters();
    let mut keys = Vec::new();
    waiters.insert(waiter, |key| keys.push(key.clone()));
    services.blocked.count_waiters(&waiters);
    drop(waiters);
    if transactions.is_ring() {
        transactions.active_keys.add(&keys);
    }
    keys
}

pub(super) fn remove(transactions: &mut Transactions, turn: Turn) -> Option<Waiter> {
    finish(transactions, turn, |_| {})
}

/// Removes a waiter. `reply` runs when `INFO` no longer counts it, and before the cores stop awaiting its keys.
fn finish(transactions: &mut Transactions, turn: Turn, reply: impl FnOnce(&mut Transactions)) -> Option<Waiter> {
    let services = &transactions.cores.shared.services;
    let mut waiters = services.blocked.waiters();
    let (waiter, keys) = waiters.remove(turn)?;
    services.blocked.count_waiters(&waiters);
    drop(waiters);
    transactions.active_keys.remove(&keys);
    reply(transactions);
    stop_awaiting(transactions, &keys);
    Some(waiter)
}

fn start_awaiting(transactions: &Transactions, keys: &[KeyName]) {
    tell_engines(transactions, keys, |engine, hash, _| engine.start_awaiting(hash));
}

/// A core may have added a waiter by the time that an engine gets this order.
fn stop_awaiting(transactions: &Transactions, keys: &[KeyName]) {
    tell_engines(transactions, keys, |engine, hash, services| {
        if !services.blocked.waiters().awaits_hash(hash) {
            engine.stop_awaiting(hash);
        }
    });
}

/// Runs `order` on the cores of these keys; in a ring on all cores, because each forwards its own clients' commands.
fn tell_engines(transactions: &Transactions, keys: &[KeyName], order: engines::Order) {
    let cores_of = |key| match transactions.is_ring() {
        true => 0..transactions.cores.inboxes.len(),
        false => transactions.core_of(key)..transactions.core_of(key) + 1,
    };
    engines::tell(transactions, keys.iter().flat_map(|key| cores_of(key).map(|core| (core, key.hash()))), order);
}

pub(super) fn kind_of(transactions: &Transactions, key: &KeyName) -> Option<Kind> {
    kinds_of(transactions, std::slice::from_ref(key)).pop().flatten()
}

/// Reads the types of keys. `None` for a key that is absent, or whose node does not reply.
fn kinds_of(transactions: &Transactions, keys: &[KeyName]) -> Vec<Option<Kind>> {
    if !transactions.is_ring() {
        return engines::look(transactions, keys, Engine::kind_of_name);
    }
    keys.iter().map(|key| read_kind(transactions, &await_answer(&ask_kind(transactions, key))?)).collect()
}

/// Sends `TYPE` to the coordinator of a key.
fn ask_kind(transactions: &Transactions, key: &KeyName) -> Receiver<Vec<u8>> {
    let call =
        Call { number: transactions.registry.find("type").unwrap_or(u16::MAX - 1), database: key.database, ..Call::default() };
    ring::send(&transactions.cores, transactions.core_of(key), key, call, framed(&[b"type", &key.name]))
}

fn read_kind(transactions: &Transactions, answer: &[u8]) -> Option<Kind> {
    let name = Element::first(answer)?.as_text()?;
    transactions.registry.types().iter().find(|row| row.name.as_bytes() == name).map(|row| row.kind)
}

/// Maximum number of keys polled in one batch. It is small compared to the requests that a link can have in flight.
pub(super) const LOOKS_MAX: usize = 256;
