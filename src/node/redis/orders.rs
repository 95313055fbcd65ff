//! Commands that the control thread checks and the thread of transactions carries out: MOVE, COPY, SWAPDB, CLIENT PAUSE and UNBLOCK,
//! and on a standalone node those about all keys.
//!
//! ```text
//!   control thread --order--> the client's core --its news, then the order--> thread of transactions --answer--> core
//! ```
//!
//! A core reports pushes to awaited keys only at the end of its turn. An order that was sent directly could overtake that report, and
//! `RPUSH q x` with `CLIENT PAUSE` behind it would leave the waiter of `q` unserved during the pause.
//!
//! Lives here: from the words to an order. Not here: its effect (`txn`).

use super::server::clients;
use super::txn::cross_database;
use super::{RedisState, Refusal, refused};
use crate::call;
use crate::call::builtin::query::Order;
use crate::command::Call;
use crate::node::control::{Cores, Response};
use crate::node::state::NodeState;
use crate::runtime::core::{Core, ToCore};
use crate::runtime::shared::requests::{ControlRequest, OwnedControl, OwnedQuestion, OwnedTogether, Pause};
use crate::types::blocking::batch_of;

/// Sends an order on its way, or refuses it.
pub(super) fn hand_over(
    node: &NodeState,
    redis: &RedisState,
    order: Order,
    question: &OwnedQuestion,
    request: &ControlRequest,
) -> Response {
    let words: Vec<&[u8]> = question.words.iter().map(Vec::as_slice).collect();
    let databases = node.cores.shared.databases;
    let order = match order {
        Order::Move => cross_database::parse_move(databases, question.database, &words).map(OwnedTogether::Carry).map(Some),
        Order::Copy => cross_database::parse_copy(databases, question.database, &words).map(OwnedTogether::Carry).map(Some),
        Order::SwapDb => swap(node, redis, &words[1..]).map(Some),
        Order::Pause => clients::pause(&words[2..]).map(Some),
        Order::Unpause => Ok(Some(OwnedTogether::Pause { pause: Pause::No, patience_ms: 0 })),
        Order::Unblock => clients::unblock(node, &words[2..]),
    };
    match order {
        Ok(Some(order)) if has_ordered(node, &order) => refused(ORDERED),
        Ok(Some(order)) => {
            pass_on(&node.cores, ControlRequest { control: OwnedControl::Together(order), ..*request });
            Response::Later
        }
        Ok(None) => Response::line(":0"),
        Err(refusal) => refused(&refusal),
    }
}

/// The order to answer a command about all keys under the global lock. `None` where there is no such lock.
pub(super) fn under_lock(redis: &RedisState, question: &OwnedQuestion, request: &ControlRequest) -> Option<ControlRequest> {
    let (keyspace, &OwnedQuestion { name, is_resp3, database, .. }) = (&redis.keyspace, question);
    let is_ordered = keyspace.cores.shared.databases.ordered.has(database);
    let number = redis.registry.find(name).filter(|_| keyspace.is_alone() && !is_ordered)?;
    let words: Vec<&[u8]> = question.words.iter().map(Vec::as_slice).collect();
    let batch = batch_of(Call { number, is_resp3, database, ..Call::default() }, &words);
    Some(ControlRequest { control: OwnedControl::Together(OwnedTogether::Call { batch, may_wait: false }), ..*request })
}

/// Sends an order to the thread of transactions, behind the news of its client's core.
pub(super) fn pass_on(cores: &Cores, order: ControlRequest) {
    let core = order.core.0.into();
    let ask = move |core: &mut Core| {
        core.context.tell_news();
        core.context.ask(order);
    };
    cores.send(core, ToCore::Run(Box::new(ask)));
}

/// Whether an order would take keys into an ordered database, or out of one.
fn has_ordered(node: &NodeState, order: &OwnedTogether) -> bool {
    let databases = node.cores.shared.databases;
    match order {
        OwnedTogether::Carry(carry) => cross_database::has_ordered(databases, carry),
        OwnedTogether::Swap(one, other) => one != other && [one, other].iter().any(|number| databases.is_bound(**number)),
        _ => false,
    }
}

/// `SWAPDB database database`.
fn swap(node: &NodeState, redis: &RedisState, words: &[&[u8]]) -> Result<OwnedTogether, Refusal> {
    let number = |word: &[u8], which: &str| {
        // As Redis reads it: into 32 bits.
        let number = call::parse_integer(word).and_then(|number| i32::try_from(number).ok());
        number.ok_or_else(|| format!("ERR invalid {which} DB index"))
    };
    let numbers = [number(words[0], "first")?, number(words[1], "second")?];
    let database = |number| u8::try_from(number).ok().filter(|number| *number < node.options.databases);
    let [Some(one), Some(other)] = numbers.map(database) else { return Err(OUT_OF_RANGE.into()) };
    if one != other && !redis.keyspace.is_alone() {
        return Err(NO_SWAP_IN_RING.into());
    }
    let databases = node.cores.shared.databases;
    if one != other && (databases.is_pinned(one) || databases.is_pinned(other)) {
        return Err("ERR SWAPDB is not possible with a pinned database: its pins and prefixes name its number".into());
    }
    if databases.properties_of(one) != databases.properties_of(other) {
        let [one_how, other_how] = [one, other].map(|number| databases.properties_of(number));
        return Err(format!(
            "ERR SWAPDB exchanges databases that are alike: {one} was started with --database {one_how}, {other} with {other_how}"
        ));
    }
    Ok(OwnedTogether::Swap(one, other))
}

pub(super) const NO_SWAP_IN_RING: &str = "ERR SWAPDB is not possible in a ring: other nodes would go on with the old numbers";
pub(super) const ORDERED: &str = "ERR MOVE, COPY with DB and SWAPDB are not possible with ordered keys; use DUMP and RESTORE";
pub(super) const OUT_OF_RANGE: &str = "ERR DB index is out of range";
