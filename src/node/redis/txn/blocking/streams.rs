//! Serves the clients that block on streams, with `XREAD` and `XREADGROUP`, in a ring and where the cores leave them to this thread.
//!
//! ```text
//!   stream written --> waiters after 5-0 --entries--> waiters after 7-0 --nothing: skip all greater ids
//!                  --> oldest waiter of group g --entries--> next one --nothing: skip the rest of g
//! ```
//!
//! So a write costs one attempt per reply and per group, however many clients wait. Nothing is put back for a disconnected
//! client: its entries stay in the stream, and stay pending. In a ring, each key's coordinator runs the command for its key, so
//! no stream is copied between nodes.
//!
//! Lives here: the attempts at these commands. Not here: their effect (`types::stream`), the waiters (`shared::waiters`), deadlines
//! (`blocking`).

use super::{Claimed, LOOKS_MAX, deliver, finish, is_there, kind_of, remove};
use crate::call::batch::{self, Batch};
use crate::call::words::split_first;
use crate::call::{Answer, Kind, Protocol};
use crate::command::Call;
use crate::key::KeyName;
use crate::node::control::patiently;
use crate::node::redis::txn::{Precedence, Ran, Transactions, ring};
use crate::resp::errors::{self, ErrorCode, ErrorKind};
use crate::runtime::core::blocking;
use crate::runtime::shared::waiters::ReaderPlace;
use crate::types::blocking::{Blocking, Want, batch_of, framed};
use crate::types::stream::{Id, LOOK, Request};

/// Makes the first attempt at a command, and rewrites it for later attempts. `None` unless it is a valid read of streams.
pub(super) fn try_first(transactions: &mut Transactions, command: &mut Blocking) -> Option<Ran> {
    let now_ms = transactions.cores.shared.clock.now().unix_ms;
    if command.with_request(now_ms, |call, request| transactions.is_ring() && is_refused(transactions, call, request))? {
        return Some(Ran::Answered(ring::REFUSED.to_vec()));
    }
    if let Err(answer) = command.resolve_ends(|key, look| run_look(transactions, key, &look)) {
        return Some(Ran::Answered(answer));
    }
    command.with_request(now_ms, |call, request| read_or_wait(transactions, call, request))
}

fn read_or_wait(transactions: &mut Transactions, call: Call, request: Request<'_>) -> Ran {
    // Without BLOCK, a read that finds nothing still creates its consumer.
    if request.group.is_some() || transactions.is_ring() {
        match read(transactions, call, Request { block_ms: None, ..request }) {
            Ran::Answered(nothing) if is_null(&nothing) && request.block_ms.is_some() && transactions.is_ring() => {
                return Ran::Waits(request.patience_ms(), nothing);
            }
            Ran::Answered(nothing) if is_null(&nothing) && request.block_ms.is_some() => {}
            ran => return ran,
        }
    }
    read(transactions, call, request)
}

/// Serves the clients that wait for entries of these keys.
pub(in crate::node::redis::txn) fn serve(transactions: &mut Transactions, keys: &[KeyName]) {
    let keys = if transactions.is_ring() { with_news(transactions, keys) } else { keys.iter().collect() };
    keys.into_iter().for_each(|key| serve_key(transactions, key));
}

/// Returns the keys of a ring whose waiters may have a reply now. Polls all coordinators in parallel: most polls find nothing.
fn with_news<'k>(transactions: &Transactions, keys: &'k [KeyName]) -> Vec<&'k KeyName> {
    let mut probes = Vec::new();
    for key in keys {
        let mut from = ReaderPlace::FIRST;
        while let Some((place, _)) = transactions.waiters().next_reader(key, &from) {
            from = place.beyond();
            probes.push((key, place.want));
        }
    }
    let probe = |(key, want): &(&'k KeyName, Want)| {
        let call = reading_call(transactions, Call { database: key.database, ..Call::default() }, LOOK);
        (call, &*key.name, want.with_look(&key.name, |words| framed(&[&[LOOK.as_bytes()], words].concat())))
    };
    let has_news = |((_, want), answer): &(&(_, Want), Vec<u8>)| match want {
        Want::Behind(id) => split_first(answer, false).is_some_and(|(last, _)| Id::parse(last).is_ok_and(|last| last > *id)),
        Want::Group(..) => answer == b":1\r\n",
    };
    let answers = ask(transactions, probes.iter().map(probe));
    let mut keys: Vec<&KeyName> = probes.iter().zip(answers).filter(has_news).map(|((key, _), _)| *key).collect();
    keys.dedup();
    keys
}

fn serve_key(transactions: &mut Transactions, key: &KeyName) {
    let mut from = ReaderPlace::FIRST;
    let mut shared: Option<(Batch, Vec<u8>)> = None;
    while let Some((place, Claimed { turn, client, command })) = Claimed::next_reader(transactions, key, &from) {
        from = place;
        let is_group = command.is_consumer();
        if is_group && !is_there(transactions, client) {
            remove(transactions, turn);
            continue;
        }
        transactions.asking = Some(client);
        let known = shared.take().filter(|(batch, _)| *batch == command.batch).map(|(_, answer)| answer);
        let Some(answer) = known.or_else(|| try_again(transactions, &command, key)) else {
            from = from.beyond();
            continue;
        };
        if is_group {
            finish(transactions, turn, |transactions| deliver(transactions, client, &command, answer));
        } else {
            shared = (!command.is_tracked()).then(|| (command.batch, answer.clone()));
            finish(transactions, turn, |transactions| {
                transactions.tell(client.core.0.into(), move |core| _ = blocking::deliver(core, client.ticket, answer));
            });
        }
    }
}

/// Retries a blocked command. Returns the reply that ends its wait, if there is one now.
fn try_again(transactions: &mut Transactions, command: &Blocking, key: &KeyName) -> Option<Vec<u8>> {
    let ran = command.with_request(0, |call, request| {
        // In a ring, the other keys are polled separately.
        let indexes = (0..request.keys.len()).filter(|index| *request.keys[*index] == *key.name);
        let only = <[usize; 1]>::try_from(indexes.collect::<Vec<_>>()).ok().filter(|_| transactions.is_ring());
        read(transactions, call, only.map_or(request, |[index]| narrowed(request, index)))
    })?;
    let Ran::Answered(answer) = ran else { return None };
    let error = ErrorCode::of_reply(&answer).kind;
    let passes = is_null(&answer) || matches!(error, ErrorKind::TryAgain | ErrorKind::ClusterDown);
    // XREAD keeps waiting whatever happens to this key. XREADGROUP fails if its group was deleted with the key.
    let is_replaced = !command.is_final()
        && error == ErrorKind::WrongType
        && (transactions.is_ring() || kind_of(transactions, key) != Some(Kind::STREAM));
    (!passes && !is_replaced).then_some(answer)
}

fn read(transactions: &mut Transactions, call: Call, request: Request<'_>) -> Ran {
    if !transactions.is_ring() {
        // Other waiters are served when a key is written, not whenever another client blocks.
        let precedence = if request.keys.len() == 1 { Precedence::Waiter { target: None } } else { Precedence::Reader };
        return transactions.execute(&request.with_words(|words| batch_of(call, words)), &[], None, precedence);
    }
    let mut indexes = 0..request.keys.len();
    // No key delivers entries if another key's group or id is invalid.
    if let Some(wrong) = first_wrong(transactions, call, request) {
        indexes = wrong..wrong + 1;
    }
    let words = |index| narrowed(request, index).with_words(framed);
    let answers = ask(transactions, indexes.map(|index| (call, request.keys[index], words(index))));
    Ran::Answered(join(answers, call, request.group.is_some()))
}

/// For an `XREADGROUP` on several keys, returns the index of the first key whose group or id is invalid.
fn first_wrong(transactions: &Transactions, call: Call, request: Request<'_>) -> Option<usize> {
    let (group, _) = request.group.filter(|_| request.keys.len() > 1)?;
    let call = reading_call(transactions, call, "xpending");
    let probes = request.keys.iter().map(|key| (call, *key, framed(&[b"xpending", key, group, b"-", b"+", b"0"])));
    let is_missing = |answer: &[u8]| matches!(ErrorCode::of_reply(answer).kind, ErrorKind::NoGroup | ErrorKind::WrongType);
    ask(transactions, probes).iter().enumerate().position(|(index, answer)| is_missing(answer) || request.start(index).is_err())
}

/// Merges the replies of single keys into one. Entries that a group has delivered take precedence over another key's error.
fn join(mut answers: Vec<Vec<u8>>, call: Call, is_group: bool) -> Vec<u8> {
    let is_error = |answer: &Vec<u8>| answer.starts_with(b"-");
    let count = answers.iter().filter(|answer| !is_error(answer) && !is_null(answer)).count();
    match answers.iter().position(is_error) {
        Some(index) if count == 0 || !is_group => return answers.swap_remove(index),
        _ if count == 0 || answers.len() == 1 => {
            return answers.pop().filter(|answer| !is_null(answer)).unwrap_or_else(|| null(call));
        }
        _ => {}
    }
    let mut joined = format!("{}{count}\r\n", if call.is_resp3 { '%' } else { '*' }).into_bytes();
    let parts = answers.iter().filter_map(|answer| answer.strip_prefix(b"*1\r\n").or_else(|| answer.strip_prefix(b"%1\r\n")));
    parts.for_each(|part| joined.extend_from_slice(part));
    joined
}

/// Sends commands, each with its key and its framed arguments, to their coordinators, and returns the replies.
fn ask<'a>(transactions: &Transactions, commands: impl Iterator<Item = (Call, &'a [u8], Vec<u8>)>) -> Vec<Vec<u8>> {
    let send = |(call, name, words): (Call, &[u8], Vec<u8>)| {
        let key = KeyName { database: call.database, name: name.into() };
        (call, ring::send(&transactions.cores, transactions.core_of(&key), &key, Call { is_line: false, ..call }, words))
    };
    let (mut answers, mut commands) = (Vec::new(), commands.peekable());
    while commands.peek().is_some() {
        let asked: Vec<_> = commands.by_ref().take(LOOKS_MAX).map(send).collect();
        let lost =
            |call: &Call| if call.writes { errors::READ_INTERRUPTED_REPLY } else { errors::KEYS_UNREACHABLE_REPLY }.to_vec();
        answers.extend(
            asked
                .iter()
                .map(|(call, answer)| patiently(answer).filter(|bytes| !bytes.is_empty()).unwrap_or_else(|| lost(call))),
        );
    }
    answers
}

/// Executes a command that reads the key with this name, and returns its reply.
fn run_look(transactions: &mut Transactions, key: &[u8], look: &Batch) -> Vec<u8> {
    if transactions.is_ring() {
        return ask(transactions, batch::calls(&look.bytes).map(|(call, words)| (call, key, words.to_vec()))).concat();
    }
    let (Ran::Answered(answer) | Ran::Waits(_, answer)) =
        transactions.execute(look, &[], None, Precedence::Waiter { target: None });
    answer
}

fn reading_call(transactions: &Transactions, beside: Call, name: &str) -> Call {
    Call { number: transactions.registry.find(name).unwrap_or_default(), database: beside.database, ..Call::default() }
}

/// Whether `--disable_cross_node` forbids these keys together.
fn is_refused(transactions: &Transactions, call: Call, request: Request<'_>) -> bool {
    let keys = || request.keys.iter().map(|name| KeyName { database: call.database, name: (*name).into() }).collect::<Vec<_>>();
    transactions.cross_node.is_disabled
        && transactions.published.view().is_some_and(|view| !ring::have_one_owner(&view, &keys()))
}

fn narrowed(request: Request<'_>, index: usize) -> Request<'_> {
    Request { keys: &request.keys[index..=index], starts: &request.starts[index..=index], ..request }
}

fn null(call: Call) -> Vec<u8> {
    let mut bytes = Vec::new();
    Answer::new(&mut bytes, if call.is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 }).null_array();
    bytes
}

fn is_null(answer: &[u8]) -> bool {
    matches!(answer, b"*-1\r\n" | b"_\r\n")
}
