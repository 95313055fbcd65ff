//! Executes a command or transaction on several keys of a ring. The client's node drives it, and is the *holder* of its locks.
//!
//! ```text
//!   one key              send it to the coordinator                                                             1 round trip
//!   one routing hash     send it to the coordinator, which executes it as a group (`cluster::txn::same_tag`)    1 round trip
//!   several hashes       lock all keys --> write the keys that gain data --> write the keys that lose data       3 to 7
//! ```
//!
//! Other commands on a locked key wait at its coordinator. A write releases the lock of its key, and the locks of a dead holder
//! expire. A holder that waits for locks takes them in ascending order, so none deadlocks. A node that dies between two writes leaves
//! an element in both keys, never in neither, and the client gets an error that says so. Identifiers call a lock a *hold*.
//!
//! The steps are `async`, so that a core and the simulator can interleave holders. The transaction thread blocks in [`Nodes::ask`].
//!
//! `plan` divides a job by key, and `key_lists` its commands. `strategies` executes any job, `list_moves` moves and pops, `narrow`
//! intersections and their relatives, `stream_reads` reads of streams, and `script` scripts. `attempt` tracks the locks of one attempt,
//! and `optimistic` works without locks. `lock_request` encodes the requests, and `replies` parses the replies.
//!
//! Lives here: the choice of a strategy, and retries. Not here: the coordinator's side (`cluster::txn::locks`), the transport of
//! requests (`runtime::core::txn`, `node::redis::txn::ring`).
//! Two-phase locking (Eswaran et al., CACM 1976) with locks that expire.

use std::collections::HashMap;

use self::attempt::Attempt;
use self::key_lists::Divided;
use self::list_moves::Shape;
use self::narrow::Narrow;
use self::optimistic::Trouble;
use self::plan::Plan;
use crate::call::batch::Batch;
use crate::call::images::Images;
use crate::call::{OUT_OF_MEMORY, Protocol, Registry};
use crate::key::KeyName;
use crate::resp::errors;

mod attempt;
mod key_lists;
mod list_moves;
pub(crate) mod lock_request;
mod narrow;
pub(crate) mod optimistic;
pub(crate) mod plan;
mod replies;
mod script;
mod strategies;
pub(crate) mod stream_reads;

pub use self::lock_request::Request;
pub(crate) use self::replies::{ReplyHead, split_array};
pub use self::script::Session;
pub(crate) use self::script::{as_whole, together_key};
pub use self::strategies::without_holds;

/// A holder's interface to the ring.
pub trait Nodes {
    /// Sends the requests in parallel, and returns their replies in the same order. A missing reply is empty.
    fn ask(&mut self, requests: Vec<Request>) -> impl Future<Output = Vec<Vec<u8>>>;
    /// Runs one command, or a transaction, on copies of keys.
    fn run(&mut self, images: &mut HashMap<u8, Images>, batch: &Batch, transaction: Option<Protocol>) -> Outcome;
    /// Discards the events of earlier attempts, and returns a token that no other attempt has on any node.
    fn begin_attempt(&mut self) -> u64;
    /// Milliseconds since the job began.
    fn elapsed_ms(&self) -> u64;
    /// Reports that another client wrote a key between its locking and its write, because the key's coordinator changed. The job
    /// completes anyway.
    fn note_overtaken(&mut self) {}
    /// Announces that the next request executes the whole job. If it succeeds, no lock is left and its answers are the client's, so
    /// the caller may pass a long reply on in pieces, and drop the job.
    fn announce_whole(&mut self) {}
    /// Reports that the job has dropped all replies so far, so their memory is free for new ones.
    fn discard_replies(&mut self) {}
}

/// A client's command or transaction.
#[derive(Clone, Copy)]
pub struct Job<'a> {
    /// The table of known commands.
    pub registry: &'a Registry,
    /// One command, or those of a transaction.
    pub batch: &'a Batch,
    /// The protocol of the reply, if the job is a transaction.
    pub transaction: Option<Protocol>,
    /// Keys that must still have these versions.
    pub watched: &'a [(KeyName, u64)],
    /// Keys that [`Nodes::run`] needs although no command names them.
    pub copied: &'a [KeyName],
    /// An injected fault, for tests that must catch it. It has no effect without the feature `planted_faults`.
    pub mistake: Option<Mistake>,
}

impl<'a> Job<'a> {
    /// A job that watches nothing.
    pub fn new(registry: &'a Registry, batch: &'a Batch, transaction: Option<Protocol>) -> Self {
        Self { registry, batch, transaction, watched: &[], copied: &[], mistake: None }
    }

    /// Whether whole values travel to the holder, even if no coordinator rejects a group.
    pub(crate) fn copies_values(&self) -> bool {
        let divided = Divided::of(self);
        let plan = Plan::of(&Job { batch: divided.as_ref().map_or(self.batch, |divided| &divided.batch), ..*self });
        plan.parts.values().any(|part| part.is_copied) && !plan.has_one_routing_hash() && Shape::of(self).is_none()
    }

    fn has(&self, mistake: Mistake) -> bool {
        cfg!(feature = "planted_faults") && self.mistake == Some(mistake)
    }
}

/// Faults that a test injects to verify that a check catches them. The node never sets one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mistake {
    /// An element leaves its source before it is added to its target.
    RemovesFirst,
    /// An element that another client has taken from the source stays in the target.
    NotUndone,
}

/// The result of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The reply for the client.
    Answered(Vec<u8>),
    /// The command blocks and has changed nothing: its timeout in milliseconds, and its reply at the timeout.
    Waits(Option<u64>, Vec<u8>),
}

/// Why a job has no outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// A node has failed, or another client has interfered.
    Trouble(Trouble),
    /// A node has replied with this error line, which is also the client's reply.
    Refused(Vec<u8>),
}

impl From<Trouble> for Failure {
    fn from(trouble: Trouble) -> Self {
        Self::Trouble(trouble)
    }
}

impl Failure {
    /// The error reply for a command that was not executed, or only in part.
    pub(crate) fn into_reply(self) -> Vec<u8> {
        match self {
            Self::Trouble(Trouble::Changed) => errors::CONTENDED_REPLY.to_vec(),
            Self::Trouble(Trouble::Half) => errors::OVERTAKEN_REPLY.to_vec(),
            Self::Trouble(Trouble::Unknown) => errors::KEYS_INTERRUPTED_REPLY.to_vec(),
            Self::Trouble(Trouble::Full) => format!("-{OUT_OF_MEMORY}\r\n").into_bytes(),
            Self::Trouble(Trouble::Away) => errors::KEYS_UNREACHABLE_REPLY.to_vec(),
            Self::Refused(line) => line,
        }
    }
}

/// Nothing was done, and another attempt may succeed.
const AGAIN: Failure = Failure::Trouble(Trouble::Changed);

/// Executes a job. No key stays locked afterwards.
///
/// # Errors
/// See [`Trouble`] for what was written in each case.
pub async fn execute(nodes: &mut impl Nodes, job: Job<'_>) -> Result<Outcome, Failure> {
    let divided = Divided::of(&job);
    let outcome =
        make_attempts(nodes, Job { batch: divided.as_ref().map_or(job.batch, |divided| &divided.batch), ..job }).await?;
    Ok(match divided {
        Some(divided) => divided.join(outcome),
        None => outcome,
    })
}

async fn make_attempts(nodes: &mut impl Nodes, job: Job<'_>) -> Result<Outcome, Failure> {
    let (plan, shape, mut narrow) = (Plan::of(&job), Shape::of(&job), Narrow::of(&job));
    if plan.parts.is_empty() {
        return Ok(nodes.run(&mut HashMap::new(), job.batch, job.transaction));
    }
    let is_group = job.copied.is_empty() && plan.has_one_routing_hash();
    for number in 0..ATTEMPTS_MAX {
        let mut attempt = Attempt::new(nodes, job);
        let result = match (number, &shape) {
            (0, _) if is_group && job.watched.is_empty() => strategies::at_once(&mut attempt, &plan).await,
            // If a coordinator rejects the group twice, it runs an older release, or the batch is longer than a frame.
            (0 | 1, _) if is_group => strategies::as_held_group(&mut attempt, &plan).await,
            (_, Some(shape)) => list_moves::execute(&mut attempt, shape).await,
            (_, None) if narrow.is_some() => narrow::execute(&mut attempt, &plan, &mut narrow).await,
            (_, None) => strategies::key_by_key(&mut attempt, &plan).await,
        };
        attempt.release(|_| true).await;
        if result != Err(AGAIN) || (number > 1 && nodes.elapsed_ms() > TIMEOUT_MS) {
            return result;
        }
    }
    Err(AGAIN)
}

/// Executes a job at the common coordinator of its keys, so that no value is copied. Returns `None` if the keys do not share one
/// routing hash, or if the coordinator cannot execute the job now.
///
/// # Errors
/// The errors of [`execute`].
async fn as_group(nodes: &mut impl Nodes, job: Job<'_>) -> Result<Option<Outcome>, Failure> {
    let plan = Plan::of(&job);
    if !plan.has_one_routing_hash() {
        return Ok(None);
    }
    let mut attempt = Attempt::new(nodes, job);
    let mut result = if job.watched.is_empty() { strategies::at_once(&mut attempt, &plan).await } else { Err(AGAIN) };
    if result == Err(AGAIN) {
        result = strategies::as_held_group(&mut attempt, &plan).await;
        attempt.release(|_| true).await;
    }
    if result == Err(AGAIN) { Ok(None) } else { result.map(Some) }
}

/// Reads the versions of keys for `WATCH`. An absent key has version 0. A key whose node does not reply gets a version that
/// matches no key.
pub(crate) async fn versions_of(nodes: &mut impl Nodes, registry: &Registry, keys: &[KeyName]) -> Vec<u64> {
    let look = |key: &KeyName| Request::claiming(key, 0, lock_request::Claim::Finish, Batch::default());
    let replies = nodes.ask(keys.iter().map(look).collect()).await;
    let mut versions = Vec::with_capacity(keys.len());
    for (key, reply) in keys.iter().zip(replies) {
        let version = match replies::Reply::read(&reply).map(|reply| reply.version) {
            Ok(None) => strategies::version_of_copy(nodes, registry, key).await,
            version => version.ok().flatten(),
        };
        versions.push(version.unwrap_or(u64::MAX));
    }
    versions
}

/// Maximum number of attempts at a job. A job is retried when a lock was lost or not granted.
pub(crate) const ATTEMPTS_MAX: usize = 64;
/// Time after which a job is no longer retried, in milliseconds: the node's other jobs wait for it.
pub(crate) const TIMEOUT_MS: u64 = 5000;
