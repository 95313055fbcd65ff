//! Serves the clients that block on streams, with `XREAD` and `XREADGROUP`, where the cores leave them to this thread.
//!
//! ```text
//!   stream written --> waiters after 5-0 --entries--> waiters after 7-0 --nothing: skip all greater ids
//!                  --> oldest waiter of group g --entries--> next one --nothing: skip the rest of g
//! ```
//!
//! So a write costs one attempt per reply and per group, however many clients wait. Nothing is put back for a disconnected
//! client: its entries stay in the stream, and stay pending.
//!
//! Lives here: the attempts at these commands. Not here: their effect (`types::stream`), the waiters (`shared::waiters`), deadlines
//! (`blocking`), the later attempts in a ring (`readers`).

use super::{Claimed, deliver, finish, is_there, kind_of, remove};
use crate::call::Kind;
use crate::call::batch::Batch;
use crate::command::Call;
use crate::key::KeyName;
use crate::node::redis::txn::{Precedence, Ran, Transactions, ring};
use crate::resp::errors::{ErrorCode, ErrorKind};
use crate::runtime::core::blocking;
use crate::runtime::shared::waiters::ReaderPlace;
use crate::txn::stream_reads::{self, is_null};
use crate::types::blocking::{Blocking, batch_of};
use crate::types::stream::Request;

/// Makes the first attempt at a command, and rewrites it for later attempts. `None` unless it is a valid read of streams.
pub(super) fn try_first(transactions: &mut Transactions, command: &mut Blocking) -> Option<Ran> {
    let (now_ms, registry) = (transactions.cores.shared.clock.now().unix_ms, transactions.registry);
    if command.with_request(now_ms, |call, request| is_refused(transactions, call, request))? {
        return Some(Ran::Answered(ring::REFUSED.to_vec()));
    }
    if transactions.is_ring() {
        return ring::complete(stream_reads::try_first(&mut ring::Holder::new(transactions, None), registry, command, now_ms));
    }
    let look = |_: &[u8], look: Batch| match transactions.execute(&look, &[], None, Precedence::Waiter { target: None }) {
        Ran::Answered(answer) | Ran::Waits(_, answer) => answer,
    };
    if let Err(answer) = command.resolve_ends(look) {
        return Some(Ran::Answered(answer));
    }
    command.with_request(now_ms, |call, request| read_or_wait(transactions, call, request))
}

fn read_or_wait(transactions: &mut Transactions, call: Call, request: Request<'_>) -> Ran {
    // Without BLOCK, a read that finds nothing still creates its consumer.
    if request.group.is_some() {
        match read(transactions, call, Request { block_ms: None, ..request }) {
            Ran::Answered(nothing) if is_null(&nothing) && request.block_ms.is_some() => {}
            ran => return ran,
        }
    }
    read(transactions, call, request)
}

/// Serves the clients that wait for entries of a key of a standalone node.
pub(super) fn serve(transactions: &mut Transactions, key: &KeyName) {
    let mut from = ReaderPlace::FIRST;
    let mut shared: Option<(Batch, Vec<u8>)> = None;
    while let Some((place, waiter)) = Claimed::next_reader(transactions, key, &from) {
        from = place;
        let Claimed { turn, client, ref command } = waiter;
        if command.is_consumer() && !is_there(transactions, client) {
            remove(transactions, turn);
            continue;
        }
        transactions.asking = Some(client);
        let known = shared.take().filter(|(batch, _)| *batch == command.batch).map(|(_, answer)| answer);
        let Some(answer) = known.or_else(|| try_again(transactions, command, key)) else {
            from = from.beyond();
            continue;
        };
        shared = (!command.is_consumer() && !command.is_tracked()).then(|| (command.batch.clone(), answer.clone()));
        reply_to(transactions, waiter, answer);
    }
}

/// Ends the wait of a reader.
pub(super) fn reply_to(transactions: &mut Transactions, Claimed { turn, client, command }: Claimed, answer: Vec<u8>) {
    transactions.asking = Some(client);
    finish(transactions, turn, |transactions| match command.is_consumer() {
        true => deliver(transactions, client, &command, answer),
        false => transactions.tell(client.core.0.into(), move |core| _ = blocking::deliver(core, client.ticket, answer)),
    });
}

/// Retries a blocked command. Returns the reply that ends its wait, if there is one now.
fn try_again(transactions: &mut Transactions, command: &Blocking, key: &KeyName) -> Option<Vec<u8>> {
    let Ran::Answered(answer) = command.with_request(0, |call, request| read(transactions, call, request))? else {
        return None;
    };
    ends_wait(transactions, command, key, &answer).then_some(answer)
}

/// Whether the reply to a later attempt goes to the client.
pub(super) fn ends_wait(transactions: &Transactions, command: &Blocking, key: &KeyName, answer: &[u8]) -> bool {
    let error = ErrorCode::of_reply(answer).kind;
    let passes = is_null(answer) || matches!(error, ErrorKind::TryAgain | ErrorKind::ClusterDown);
    // XREAD keeps waiting whatever happens to this key. XREADGROUP fails if its group was deleted with the key.
    let is_replaced = !command.is_final()
        && error == ErrorKind::WrongType
        && (transactions.is_ring() || kind_of(transactions, key) != Some(Kind::STREAM));
    !passes && !is_replaced
}

fn read(transactions: &mut Transactions, call: Call, request: Request<'_>) -> Ran {
    // Other waiters are served when a key is written, not whenever another client blocks.
    let precedence = if request.keys.len() == 1 { Precedence::Waiter { target: None } } else { Precedence::Reader };
    transactions.execute(&request.with_words(|words| batch_of(call, words)), &[], None, precedence)
}

/// Whether `--disable_cross_node` forbids these keys together.
fn is_refused(transactions: &Transactions, call: Call, request: Request<'_>) -> bool {
    let keys = || request.keys.iter().map(|name| KeyName { database: call.database, name: (*name).into() }).collect::<Vec<_>>();
    transactions.cross_node.is_disabled
        && transactions.published.view().is_some_and(|view| !ring::have_one_owner(&view, &keys()))
}
