//! Runs commands on copies of their keys, apart from any engine: on the transaction thread, or on a core that holds locks in a ring.
//!
//! Lives here: the context that such commands need, and the counters of commands on several nodes. Not here: fetching and returning
//! the copies (`crate::txn`, `node::redis::txn`).

use std::collections::HashMap;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use super::Shared;
use crate::call::batch::{self, Batch, Runner};
use crate::call::images::Images;
use crate::call::{Answer, Done, Protocol};
use crate::cluster::view::View;
use crate::command::Call;
use crate::key::KeyName;
use crate::time::Timestamp;
use crate::txn::optimistic::Trouble;
use crate::txn::{Failure, Outcome};

/// The setting and the counters for commands whose keys several nodes own.
#[derive(Debug, Default)]
pub struct CrossNode {
    /// Whether such commands are rejected.
    pub is_disabled: bool,
    /// The number of such commands that were executed.
    pub executed: AtomicU64,
    /// The number of commands that were executed only in part, because a node failed or another client wrote in the middle.
    pub in_part: AtomicU64,
}

/// The copies of keys, by database id.
pub(crate) type Copies = HashMap<u8, Images>;

impl CrossNode {
    /// Counts a job that has failed, and returns its client's reply.
    pub(crate) fn fail(&self, failure: Failure) -> Vec<u8> {
        self.in_part.fetch_add((failure == Trouble::Half.into()).into(), Relaxed);
        failure.into_reply()
    }
}

/// Whether one node is the first owner of all these keys.
pub fn have_one_owner<'a>(view: &View, keys: impl IntoIterator<Item = &'a KeyName>) -> bool {
    let mut owners = keys.into_iter().map(|key| view.ring.owners_of(view.ring.bucket(key.routing_hash())).first().copied());
    let first = owners.next();
    owners.all(|owner| Some(owner) == first)
}

impl Shared {
    /// Sets the context that every command needs on the copies of one database. `place` is the database's id.
    pub(crate) fn prepare_copies(&self, images: &mut Images, place: u8, now: Timestamp, answer_bytes_max: usize) {
        let services = &self.services;
        (images.database, images.now_ms) = (self.databases.number_of(place), now.unix_ms);
        images.subscribers.get_or_insert_with(|| services.scripts.subscribers.clone());
        images.lookups.get_or_insert_with(|| services.usage.lookups.clone());
        images.answer_bytes_max = Some(answer_bytes_max);
        images.skips_events = !services.keyspace_events.are_on.load(Relaxed);
        images.tells_new_keys = services.keyspace_events.include_new_keys.load(Relaxed);
        images.refuses_field_expiry = services.ring.missing_features().field_expiry;
        let contests =
            if self.databases.is_kept(place) { &services.ring.kept_contests } else { &services.ring.cached_contests };
        images.may_conflict = contests.load(Relaxed) > 0;
    }

    /// As `prepare_copies`, for all databases that a request uses.
    pub(crate) fn prepare_request(&self, copies: &mut Copies, batch: &Batch, now: Timestamp, answer_bytes_max: usize) {
        // A command without keys, such as `PUBLISH`, has no entry for its database yet.
        batch::calls(&batch.bytes).for_each(|(call, _)| _ = copies.entry(call.database).or_default());
        for (place, images) in copies {
            images.jobs = Some(self.services.embedding.jobs.clone());
            self.prepare_copies(images, *place, now, answer_bytes_max);
        }
    }
}

/// Runs a command, or a transaction whose array of replies has this protocol. `run_apart` returns the reply of a transaction's command
/// that needs several databases, and `None` for any other.
pub(crate) fn run(
    runner: &mut Runner<'_>,
    copies: &mut Copies,
    batch: &Batch,
    transaction: Option<Protocol>,
    run_apart: impl Fn(Call, &[u8], &mut Copies, &mut Runner<'_>) -> Option<Vec<u8>>,
) -> Outcome {
    let (mut calls, mut answer) = (batch::calls(&batch.bytes), Vec::new());
    if let Some(protocol) = transaction {
        Answer::new(&mut answer, protocol).array(calls.clone().count());
        for (call, words) in calls {
            match run_apart(call, words, copies, runner) {
                Some(reply) => answer.extend(reply),
                None => runner.run_among(call, words, copies.entry(call.database).or_default(), &mut answer),
            }
        }
        return Outcome::Answered(answer);
    }
    let Some((call, words)) = calls.next() else { return Outcome::Answered(answer) };
    match runner.run(call, words, copies.entry(call.database).or_default(), &mut answer) {
        Ok(Done::Answered) => {}
        Ok(Done::Wait { patience_ms, null_array }) => {
            batch::put_timeout(call, null_array, &mut answer);
            return Outcome::Waits(patience_ms, answer);
        }
        Err(fault) => runner.refuse(call, &fault, &mut answer),
    }
    Outcome::Answered(answer)
}
