//! Executes any command or transaction in a ring, by one of four strategies, listed from the cheapest to the last resort.
//!
//! ```text
//!   at_once          send all commands to one coordinator
//!   as_held_group    lock all keys, check the watched ones, then send all commands to one coordinator
//!   key_by_key       lock all keys; each coordinator runs the commands of its key, the holder runs multi-key ones on copies
//!   without_holds    copy, run, compare, write back (`optimistic`): for a coordinator of peer protocol 6, which has no locks
//! ```
//!
//! Lives here: the steps of each strategy. Not here: the choice of a strategy (`txn`), moves and pops (`list_moves`), commands
//! that need only parts of their keys (`narrow`).

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::attempt::{Attempt, Look, Write};
use super::lock_request::{Claim, Intent, Request};
use super::plan::{Flow, Part, Plan};
use super::replies::{self, Reply};
use super::{AGAIN, Failure, Job, Nodes, Outcome};
use crate::call::batch::Batch;
use crate::call::images::{Image, Images};
use crate::call::{Answer, Protocol, Registry};
use crate::key::KeyName;
use crate::resp::errors::{ErrorCode, ErrorKind};
use crate::txn::optimistic::{Question, Several, Trouble};
use crate::types::transfer;

/// Sends a job that watches nothing to the coordinator of all its keys.
pub(super) async fn at_once(attempt: &mut Attempt<'_, impl Nodes>, plan: &Plan) -> Result<Outcome, Failure> {
    send_whole(attempt, plan, if plan.parts.len() == 1 { Claim::Finish } else { Claim::Group }).await
}

/// Locks the keys, which also brings each up to date at the coordinator, and then sends the whole job there.
pub(super) async fn as_held_group(attempt: &mut Attempt<'_, impl Nodes>, plan: &Plan) -> Result<Outcome, Failure> {
    attempt.hold(plan.parts.keys().map(|key| (key, Look::default())).collect()).await?;
    if !plan.parts.keys().all(|key| attempt.holds(key)) {
        return Err(AGAIN);
    }
    if attempt.has_broken_watch() {
        return Ok(aborted(&attempt.job));
    }
    if !attempt.release(|key| plan.parts[key].flow.is_none()).await {
        return Err(AGAIN);
    }
    send_whole(attempt, plan, Claim::HeldGroup).await
}

async fn send_whole(attempt: &mut Attempt<'_, impl Nodes>, plan: &Plan, claim: Claim) -> Result<Outcome, Failure> {
    match attempt.write_all(plan.named().next().ok_or(AGAIN)?, claim).await {
        // The commands of each key alone may fit into a frame.
        Err(Failure::Refused(line)) if replies::is_too_long(&line) => Err(AGAIN),
        reply => Ok(attempt.outcome(reply?.answers)),
    }
}

/// Locks all keys, and has each coordinator write its own.
pub(super) async fn key_by_key(attempt: &mut Attempt<'_, impl Nodes>, plan: &Plan) -> Result<Outcome, Failure> {
    let job = attempt.job;
    let looks = plan.parts.iter().map(|(key, part)| (key, look_at(key, part, job.registry)));
    let mut replies = attempt.hold(looks.collect()).await?;
    let copied: Vec<&KeyName> = plan.parts.iter().filter(|(_, part)| part.is_copied).map(|(key, _)| key).collect();
    // Writes that depend on no other key proceed without locks: other clients may interleave, but each executes once.
    let only_writes = copied.is_empty() && job.watched.is_empty() && plan.parts.values().any(Part::writes);
    if !only_writes && !plan.parts.keys().all(|key| attempt.holds(key)) {
        attempt.release(|_| true).await;
        return without_holds(attempt.nodes, job, Several::new(plan.parts.keys().cloned())).await;
    }
    if attempt.has_broken_watch() {
        return Ok(aborted(&job));
    }
    let values = copied.iter().filter_map(|key| replies.remove(*key)?.answers.pop()).collect();
    run_on_copies(attempt, plan, Copies { values, commands: &plan.local, replies }).await
}

/// The reads of a job whose keys are locked.
pub(super) struct Copies<'a> {
    /// The reply of `pass|take` for each copied key, ascending.
    pub values: Vec<Vec<u8>>,
    /// The commands that run on these.
    pub commands: &'a Batch,
    /// The replies of the other keys.
    pub replies: BTreeMap<KeyName, Reply>,
}

/// Runs the holder's commands, and writes all keys.
pub(super) async fn run_on_copies(
    attempt: &mut Attempt<'_, impl Nodes>,
    plan: &Plan,
    copies: Copies<'_>,
) -> Result<Outcome, Failure> {
    let (job, Copies { values, commands, mut replies }) = (attempt.job, copies);
    let mut several = Several::new(plan.parts.iter().filter(|(_, part)| part.is_copied).map(|(key, _)| key.clone()));
    let mut images = take(&mut several, job.registry, &values)?;
    let local = match attempt.nodes.run(&mut images, commands, job.transaction) {
        Outcome::Answered(bytes) if job.transaction.is_none() => vec![bytes],
        Outcome::Answered(bytes) => replies::split_array(&bytes).ok_or(Failure::Refused(bytes))?,
        waits @ Outcome::Waits(..) => return Ok(waits),
    };
    several.give(&mut images);
    let copies = std::iter::from_fn(|| several.next_write()).map(|write| (write.key.clone(), batch_of(&write, job.registry)));
    let commands = plan.parts.iter().filter(|(_, part)| part.writes()).map(|(key, part)| (key.clone(), part.commands.clone()));
    replies.extend(write_in_order(attempt, plan, copies.chain(commands).collect()).await?);
    Ok(attempt.outcome(answers_in_order(plan, local, replies)))
}

pub(super) fn look_at(key: &KeyName, part: &Part, registry: &Registry) -> Look {
    let commands = match part.is_copied {
        true => batch_of(&Question::take(key), registry),
        false if part.writes() => Batch::default(),
        false => part.commands.clone(),
    };
    let gains = matches!(part.flow, Some(Flow::Gains | Flow::GainsAndLoses));
    let room_bytes = if gains { key.name.len() + part.commands.bytes.len() } else { 0 };
    let intent = Intent { needs_value: commands.bytes.is_empty() && part.needs_value(registry), log_use: part.log_use };
    Look { commands, room_bytes, intent }
}

/// Writes the keys that gain data before those that lose data, and stops at the first failure. The first key is written alone,
/// and then all keys of one flow in parallel.
async fn write_in_order(
    attempt: &mut Attempt<'_, impl Nodes>,
    plan: &Plan,
    mut writes: Vec<(KeyName, Batch)>,
) -> Result<Vec<(KeyName, Reply)>, Failure> {
    let written: BTreeSet<&KeyName> = writes.iter().map(|(key, _)| key).collect();
    // This proves that all keys were read at one instant, even if a coordinator has changed and a lock was lost.
    if !attempt.release(|key| !written.contains(key)).await {
        return Err(AGAIN);
    }
    writes.sort_by_key(|(key, _)| plan.parts[key].flow);
    let mut replies = Vec::new();
    while let Some((first, _)) = writes.first() {
        let (is_first, flow) = (replies.is_empty(), plan.parts[first].flow);
        let count = if is_first { 1 } else { writes.iter().take_while(|(key, _)| plan.parts[key].flow == flow).count() };
        let keys: Vec<KeyName> = writes[..count].iter().map(|(key, _)| key.clone()).collect();
        // The first write cannot be rolled back, so the job then completes wherever that overwrites no other write.
        let write = |(key, commands): (KeyName, Batch)| {
            let part = &plan.parts[&key];
            Write { key, commands, needs_unchanged: is_first || part.is_copied || part.watched.is_some() }
        };
        for (key, reply) in keys.into_iter().zip(attempt.write_each(writes.drain(..count).map(write).collect()).await) {
            match reply.and_then(|reply| check_written(&plan.parts[&key], reply)) {
                Ok(reply) => replies.push((key, reply)),
                Err(failure) if is_first && !is_not_copied(&failure) => return Err(failure),
                Err(_) => return Err(Trouble::Half.into()),
            }
        }
    }
    Ok(replies)
}

/// Fails if the key did not get its write. Other errors are ordinary replies within a transaction, as in Redis.
fn check_written(part: &Part, reply: Reply) -> Result<Reply, Failure> {
    let lacks_room =
        |answer: &Vec<u8>| ErrorCode::of_reply(answer).kind == ErrorKind::OutOfMemory || replies::is_too_long(answer);
    match reply.answers.as_slice() {
        [answer] if part.is_copied && answer == b":0\r\n" => Err(AGAIN),
        [answer] if lacks_room(answer) || (part.is_copied && replies::is_error(answer)) => {
            Err(Failure::Refused(answer.clone()))
        }
        answers if answers.iter().any(lacks_room) => Err(Trouble::Half.into()),
        _ => Ok(reply),
    }
}

/// Whether a write failed in replication, after its coordinator had executed it.
pub(super) fn is_not_copied(failure: &Failure) -> bool {
    matches!(failure, Failure::Refused(line) if ErrorCode::of_reply(line).is_not_copied)
}

/// Merges the replies of the holder and the coordinators into the order of the client's commands.
fn answers_in_order(plan: &Plan, local: Vec<Vec<u8>>, replies: BTreeMap<KeyName, Reply>) -> Vec<Vec<u8>> {
    let remote = replies.into_iter().map(|(key, reply)| (Some(key), reply.answers.into_iter()));
    let mut answers: BTreeMap<_, _> = remote.chain([(None, local.into_iter())]).collect();
    plan.places.iter().filter_map(|place| answers.get_mut(place)?.next()).collect()
}

/// Makes one optimistic attempt at a job on the keys of `several`, without locking any.
///
/// # Errors
/// [`Trouble::Changed`] if another attempt may succeed; [`Trouble::Half`] if another client wrote between two writes.
pub async fn without_holds(nodes: &mut impl Nodes, job: Job<'_>, mut several: Several) -> Result<Outcome, Failure> {
    let looks: Vec<Request> = several.look().iter().map(|question| Request::asking(question, job.registry)).collect();
    let mut images = take(&mut several, job.registry, &nodes.ask(looks.clone()).await)?;
    if job.watched.iter().any(|(key, version)| several.version_of(key) != Some(*version)) {
        return Ok(aborted(&job));
    }
    let outcome = nodes.run(&mut images, job.batch, job.transaction);
    several.give(&mut images);
    if !several.is_sure() {
        several.compare(&nodes.ask(looks).await)?;
    }
    while let Some(write) = several.next_write() {
        several.written(&nodes.ask(vec![Request::asking(&write, job.registry)]).await.concat())?;
    }
    Ok(outcome)
}

/// Reads a key's version from a coordinator that returns it only together with the value.
pub(super) async fn version_of_copy(nodes: &mut impl Nodes, registry: &Registry, key: &KeyName) -> Option<u64> {
    let mut several = Several::new([key.clone()]);
    several.take(&nodes.ask(vec![Request::asking(&Question::take(key), registry)]).await).ok()?;
    several.version_of(key)
}

pub(super) fn take(several: &mut Several, registry: &Registry, values: &[Vec<u8>]) -> Result<HashMap<u8, Images>, Failure> {
    if values.iter().any(|value| replies::is_too_long(value)) {
        return Err(Failure::Refused(TOO_LONG.to_vec()));
    }
    let images = several.take(values)?;
    let is_sound = |(_, image): (_, &Image)| image.value.iter().all(|value| transfer::is_sound(registry, value));
    if images.values().flat_map(Images::iter).all(is_sound) { Ok(images) } else { Err(Trouble::Away.into()) }
}

pub(super) fn batch_of(question: &Question, registry: &Registry) -> Batch {
    let ((call, words), mut batch) = (question.call(registry), Batch::default());
    batch.push(call, &words);
    batch
}

/// The outcome of a transaction whose watched key was written.
fn aborted(job: &Job<'_>) -> Outcome {
    let mut bytes = Vec::new();
    Answer::new(&mut bytes, job.transaction.unwrap_or(Protocol::Resp2)).null_array();
    Outcome::Answered(bytes)
}

const TOO_LONG: &[u8] =
    b"-ERR a value longer than max_item_size cannot be copied between nodes, so nothing was done; give the keys a common {tag}\r\n";
