//! Executes transactions that mix commands on keys with commands for the control plane: `MULTI  SET a 1  DBSIZE  GET a  EXEC`.
//!
//! ```text
//!   SET a 1 | DBSIZE | GET a       lock and unlock keys --> the control plane answers --> lock keys again
//!   *3\r\n  +OK\r\n    :1\r\n     $1\r\n1\r\n
//! ```
//!
//! The commands execute in order, and each run of consecutive commands on keys is atomic. The keys are unlocked between runs,
//! because the control plane queries the cores. On a standalone node, the `global` lock keeps other Redis clients out meanwhile.
//! Watched keys are checked before the first run.
//!
//! Lives here: splitting a transaction, and assembling its reply. Not here: executing a run (`node::redis::txn`), the control
//! plane's replies (`node::redis`).

use crossbeam_channel::bounded;

use super::cross_database::Queued;
use super::{Precedence, Ran, Transactions, global, local};
use crate::call::batch::{self, Batch, reach};
use crate::call::builtin::query::Query;
use crate::call::{Answer, Protocol, Registry};
use crate::command::{Call, Question};
use crate::key::KeyName;
use crate::node::control::{Action, await_answer};
use crate::node::redis::definitions::query_of;
use crate::node::redis::written;
use crate::runtime::shared::requests::OwnedControl;

/// Executes a transaction, and returns its reply.
pub(super) fn execute(
    transactions: &mut Transactions,
    batch: &Batch,
    watched: &[(KeyName, u64)],
    protocol: Protocol,
) -> Vec<u8> {
    // Transactions with a script take another path, which sees one database at a time.
    if Queued::all(transactions, batch).next().is_some()
        && reach::of_batch(transactions.registry, &transactions.cores.shared.services.scripts, batch).is_some()
    {
        return CARRIES_BESIDE_SCRIPT.to_vec();
    }
    if !asks_node(transactions, batch) {
        return run(transactions, batch, watched, protocol, Precedence::Newcomer);
    }
    if transactions.is_ring() {
        return run_in_parts(transactions, batch, watched, protocol, Precedence::Newcomer);
    }
    match local::admit(transactions, batch) {
        Err(refusal) => refusal,
        Ok(()) if global::is_wanted_by(transactions, batch, !watched.is_empty()) && !global::lock_for(transactions, batch) => {
            local::busy()
        }
        Ok(()) => run_in_parts(transactions, batch, watched, protocol, Precedence::Admitted),
    }
}

/// Whether one of these commands is for the control plane.
pub(super) fn asks_node(transactions: &Transactions, batch: &Batch) -> bool {
    batch::calls(&batch.bytes).any(|(call, _)| is_for_control(transactions.registry, call))
}

/// Whether the control plane answers a queued command. `MOVE` is declared as such a command, but runs on keys.
pub(super) fn is_for_control(registry: &Registry, call: Call) -> bool {
    registry.is_question(call.number) && registry.spec(call.number).is_some_and(|spec| spec.name != "move")
}

fn run_in_parts(
    transactions: &mut Transactions,
    batch: &Batch,
    watched: &[(KeyName, u64)],
    protocol: Protocol,
    precedence: Precedence,
) -> Vec<u8> {
    let (registry, mut answer) = (transactions.registry, Vec::new());
    Answer::new(&mut answer, protocol).array(batch::calls(&batch.bytes).count());
    let (mut calls, mut watched) = (batch::calls(&batch.bytes).peekable(), watched);
    let mut is_first = true;
    loop {
        let (mut keys, mut count) = (Batch::default(), 0);
        while let Some((call, words)) = calls.next_if(|(call, _)| !is_for_control(registry, *call)) {
            keys.push(call, words);
            count += 1;
        }
        if count > 0 || !watched.is_empty() {
            let bytes = run(transactions, &keys, std::mem::take(&mut watched), protocol, precedence);
            match bytes.strip_prefix(format!("*{count}\r\n").as_bytes()) {
                Some(answers) => answer.extend_from_slice(answers),
                // Nothing was done so far: a watched key has changed, or there is no memory.
                None if is_first => return bytes,
                None => (0..count).for_each(|_| answer.extend_from_slice(&bytes)),
            }
        }
        is_first = false;
        let Some((call, words)) = calls.next() else { return answer };
        answer.extend(ask(transactions, call, words));
    }
}

fn run(
    transactions: &mut Transactions,
    batch: &Batch,
    watched: &[(KeyName, u64)],
    protocol: Protocol,
    precedence: Precedence,
) -> Vec<u8> {
    let (Ran::Answered(bytes) | Ran::Waits(_, bytes)) = transactions.execute(batch, watched, Some(protocol), precedence);
    bytes
}

/// Executes a command for the control plane, and returns its reply.
pub(super) fn ask(transactions: &Transactions, call: Call, words: &[u8]) -> Vec<u8> {
    let name = transactions.registry.spec(call.number).map_or("", |spec| spec.name);
    let question = Question { name, words, is_line: call.is_line, is_resp3: call.is_resp3, database: call.database };
    // The control thread would answer nobody else during a long walk.
    if let Some(Query::Keyspace(query)) = query_of(name).filter(|_| !transactions.is_ring()) {
        return written(&question.into(), |words, answer| {
            transactions.restrictions.allow(query, &transactions.persistence, &transactions.cores)?;
            transactions.keyspace().execute(query, call.database, None, &words[1..], answer)
        });
    }
    let (done, told) = bounded(1);
    // The channel closes only when the node stops.
    let _ = transactions.actions.send(Action { control: OwnedControl::Server(question.into()), done });
    match await_answer(&told) {
        Some(Ok(bytes)) => bytes,
        Some(Err(line)) => format!("-ERR {line}\r\n").into_bytes(),
        None => b"-ERR the node does not answer\r\n".to_vec(),
    }
}

const CARRIES_BESIDE_SCRIPT: &[u8] = b"-EXECABORT Transaction discarded because it has MOVE or COPY to another database \
    beside a script or a SORT with a pattern; send them in separate transactions.\r\n";
