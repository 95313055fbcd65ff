//! Takes and releases the key locks of one attempt at a job. All locks of an attempt share one token.
//!
//! ```text
//!   try all locks at once --+--------------------------------------------+--> write (each releases its lock) --> release the others
//!                           +-- one is taken: release, and lock ascending -+
//! ```
//!
//! Lives here: taking and releasing locks. Not here: the choice of keys and commands (`strategies`, `list_moves`).

use std::collections::{BTreeMap, HashMap};

use super::lock_request::{Claim, INTENT_BASE, Intent, Request};
use super::replies::{self, Reply};
use super::{AGAIN, Failure, Job, Nodes, Outcome, TIMEOUT_MS};
use crate::call::batch::{self, Batch};
use crate::call::flag;
use crate::key::KeyName;
use crate::txn::optimistic::Trouble;

/// One attempt at a job, with the locks that it holds.
pub(super) struct Attempt<'a, N> {
    pub nodes: &'a mut N,
    pub job: Job<'a>,
    token: u64,
    /// The locked keys, each with its version at the time of locking.
    held: BTreeMap<KeyName, u64>,
}

/// The reads and the memory demand that a lock request carries.
#[derive(Default)]
pub(super) struct Look {
    /// Commands that only read.
    pub commands: Batch,
    /// Memory that the following write of the key will need.
    pub room_bytes: usize,
    pub intent: Intent,
}

/// The commands that write one key.
pub(super) struct Write {
    pub key: KeyName,
    pub commands: Batch,
    /// They are executed only if the key has not changed since it was locked.
    pub needs_unchanged: bool,
}

/// A request that lacks only the token.
struct Order {
    key: KeyName,
    claim: Claim,
    commands: Batch,
}

/// One pass over the keys.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    First,
    /// The job keeps the replies of the first pass, which has taken the reads out of the looks.
    Again,
}

/// The result of a pass.
#[derive(Default)]
struct Locked {
    /// The replies of the keys that were locked.
    replies: BTreeMap<KeyName, Reply>,
    /// The pass took so long that a lock might expire between two writes.
    is_late: bool,
}

impl<'a, N: Nodes> Attempt<'a, N> {
    pub(super) fn new(nodes: &'a mut N, job: Job<'a>) -> Self {
        nodes.discard_replies();
        Self { token: nodes.begin_attempt(), nodes, job, held: BTreeMap::new() }
    }

    /// Locks the keys whose coordinators support locks. Returns each key's reply to its reads.
    pub(super) async fn hold(&mut self, mut looks: BTreeMap<&KeyName, Look>) -> Result<BTreeMap<KeyName, Reply>, Failure> {
        let Locked { replies, is_late } = self.lock(&mut looks, Pass::First).await?;
        if is_late && !self.lock_again(&mut looks).await? {
            return Err(AGAIN);
        }
        Ok(replies)
    }

    /// Replaces old locks by new ones, and returns whether the replies to their reads still hold. Long replies would be as late in
    /// every attempt. The old locks are released first, so that no command waits for two lifetimes.
    async fn lock_again(&mut self, looks: &mut BTreeMap<&KeyName, Look>) -> Result<bool, Failure> {
        let versions = self.held.clone();
        if !self.release(|_| true).await {
            return Ok(false);
        }
        let Locked { is_late, .. } = self.lock(looks, Pass::Again).await?;
        Ok(!is_late && self.held == versions)
    }

    /// Locks all keys, and leaves their looks without reads.
    async fn lock(&mut self, looks: &mut BTreeMap<&KeyName, Look>, pass: Pass) -> Result<Locked, Failure> {
        if looks.len() > 1 {
            let locked = self.lock_free_keys(looks).await?;
            if locked.replies.len() == looks.len() {
                looks.values_mut().for_each(|look| look.commands = Batch::default());
                return Ok(locked);
            }
            drop(locked);
            if pass == Pass::First {
                self.nodes.discard_replies();
            }
            self.release(|_| true).await;
        }
        self.lock_ascending(looks).await
    }

    /// Takes the locks that are free, in one round trip.
    async fn lock_free_keys(&mut self, looks: &BTreeMap<&KeyName, Look>) -> Result<Locked, Failure> {
        let (began_ms, life_ms) = (self.nodes.elapsed_ms(), life_ms(looks.len()));
        let order = |(key, look): (&&KeyName, &Look)| {
            let claim = Claim::TryHold { life_ms: look.intent.within(life_ms), room_bytes: look.room_bytes as u32 };
            Order { key: (*key).clone(), claim, commands: look.commands.clone() }
        };
        let (mut replies, mut failure) = (BTreeMap::new(), None);
        for (key, reply) in looks.keys().zip(self.send_all(looks.iter().map(order).collect()).await) {
            match reply {
                Ok(reply) => {
                    self.held.extend(reply.version.map(|version| ((*key).clone(), version)));
                    replies.insert((*key).clone(), reply);
                }
                Err(AGAIN) => {}
                Err(Failure::Trouble(Trouble::Unknown)) => failure = Some(Trouble::Away.into()),
                Err(other) => failure = Some(other),
            }
        }
        failure.map_or(Ok(()), Err)?;
        Ok(Locked { replies, is_late: self.nodes.elapsed_ms() - began_ms > u64::from(life_ms / 2) })
    }

    /// Waits for one lock after the other.
    async fn lock_ascending(&mut self, looks: &mut BTreeMap<&KeyName, Look>) -> Result<Locked, Failure> {
        let (mut locked, mut since_ms, life_ms) = (Locked::default(), None, life_ms(looks.len()));
        for (&key, look) in looks {
            if locked.is_late && self.nodes.elapsed_ms() > TIMEOUT_MS {
                return Err(AGAIN);
            }
            let claim = Claim::Hold { life_ms: look.intent.within(life_ms), room_bytes: look.room_bytes as u32 };
            let reply = match self.send(key, claim, std::mem::take(&mut look.commands)).await {
                Err(Failure::Trouble(Trouble::Unknown)) => Err(Trouble::Away.into()),
                reply => reply,
            }?;
            self.held.extend(reply.version.map(|version| (key.clone(), version)));
            locked.replies.insert(key.clone(), reply);
            // The wait for the first lock does not shorten its life.
            let now_ms = self.nodes.elapsed_ms();
            locked.is_late = now_ms - *since_ms.get_or_insert(now_ms) > u64::from(life_ms / 2);
        }
        Ok(locked)
    }

    pub(super) fn holds(&self, key: &KeyName) -> bool {
        self.held.contains_key(key)
    }

    /// Whether a watched key was written before it was locked.
    pub(super) fn has_broken_watch(&self) -> bool {
        self.job.watched.iter().any(|(key, version)| self.held.get(key) != Some(version))
    }

    /// Executes commands on a key, unless the key has changed since it was locked.
    pub(super) async fn write_if_unchanged(&mut self, key: &KeyName, commands: Batch) -> Result<Reply, Failure> {
        self.write_one(Write { key: key.clone(), commands, needs_unchanged: true }).await
    }

    /// Executes commands on a key, even if its lock is lost.
    pub(super) async fn write(&mut self, key: &KeyName, commands: Batch) -> Result<Reply, Failure> {
        self.write_one(Write { key: key.clone(), commands, needs_unchanged: false }).await
    }

    async fn write_one(&mut self, write: Write) -> Result<Reply, Failure> {
        self.write_each(vec![write]).await.pop().unwrap_or(Err(Trouble::Unknown.into()))
    }

    /// Writes different keys in parallel. Returns their replies in the same order.
    pub(super) async fn write_each(&mut self, writes: Vec<Write>) -> Vec<Result<Reply, Failure>> {
        let keys: Vec<KeyName> = writes.iter().map(|write| write.key.clone()).collect();
        let order = |Write { key, commands, needs_unchanged }| {
            let version = self.held.get(&key).filter(|_| needs_unchanged);
            Order { claim: version.map_or(Claim::Finish, |&version| Claim::FinishIf { version }), key, commands }
        };
        let orders: Vec<Order> = writes.into_iter().map(order).collect();
        let are_unconditional: Vec<bool> = orders.iter().map(|order| order.claim == Claim::Finish).collect();
        let replies = self.send_all(orders).await;
        for ((key, is_unconditional), reply) in keys.iter().zip(are_unconditional).zip(&replies) {
            let Ok(reply) = reply else { continue };
            if self.held.remove(key).zip(reply.version).is_some_and(|(held, found)| is_unconditional && held != found) {
                self.nodes.note_overtaken();
            }
        }
        replies
    }

    /// Executes the whole job at the coordinator of `key`, which coordinates all keys that are still locked.
    pub(super) async fn write_all(&mut self, key: &KeyName, claim: Claim) -> Result<Reply, Failure> {
        self.nodes.announce_whole();
        let reply = self.send(key, claim, self.job.batch.clone()).await?;
        self.held.clear();
        Ok(reply)
    }

    /// Unlocks the selected keys without a write. Returns whether all of them are unchanged.
    pub(super) async fn release(&mut self, is_meant: impl Fn(&KeyName) -> bool) -> bool {
        let request = |(key, &version)| Request::claiming(key, self.token, Claim::FinishIf { version }, Batch::default());
        let requests: Vec<Request> = self.held.iter().filter(|(key, _)| is_meant(key)).map(request).collect();
        self.held.retain(|key, _| !is_meant(key));
        self.nodes.ask(requests).await.iter().all(|reply| Reply::read(reply).is_ok())
    }

    /// The outcome of a single command if none of its keys exists.
    pub(super) fn outcome_without_keys(&mut self) -> Outcome {
        self.nodes.run(&mut HashMap::new(), self.job.batch, None)
    }

    /// Builds the job's outcome from the replies to its commands.
    pub(super) fn outcome(&mut self, answers: Vec<Vec<u8>>) -> Outcome {
        let Job { registry, batch, transaction, .. } = self.job;
        let mut specs = batch::calls(&batch.bytes).filter_map(|(call, _)| registry.spec(call.number));
        let mut bytes = transaction.map_or_else(Vec::new, |_| format!("*{}\r\n", answers.len()).into_bytes());
        answers.into_iter().for_each(|answer| bytes.extend_from_slice(&answer));
        // A coordinator never blocks a client: it replies with a null.
        if replies::is_null(&bytes) && specs.any(|spec| spec.flags & flag::BLOCKING != 0) {
            return self.outcome_without_keys();
        }
        Outcome::Answered(bytes)
    }

    async fn send(&mut self, key: &KeyName, claim: Claim, commands: Batch) -> Result<Reply, Failure> {
        self.send_all(vec![Order { key: key.clone(), claim, commands }]).await.pop().unwrap_or(Err(Trouble::Unknown.into()))
    }

    /// Sends requests in parallel. Returns one result for each.
    async fn send_all(&mut self, orders: Vec<Order>) -> Vec<Result<Reply, Failure>> {
        let counts: Vec<usize> = orders.iter().map(|order| batch::calls(&order.commands.bytes).count()).collect();
        let request = |Order { key, claim, commands }| Request::claiming(&key, self.token, claim, commands);
        let mut replies = self.nodes.ask(orders.into_iter().map(request).collect()).await.into_iter();
        let read = |count: usize| {
            let reply = Reply::read(&replies.next().unwrap_or_default())?;
            if reply.answers.len() == count { Ok(reply) } else { Err(Trouble::Unknown.into()) }
        };
        counts.into_iter().map(read).collect()
    }
}

/// The lifetime of each lock of a job with this many keys.
pub(super) fn life_ms(keys_count: usize) -> u32 {
    LIFE_MS + LIFE_MS_PER_KEY * keys_count as u32
}

/// Time after which an unreleased lock expires, in milliseconds. Half of it exceeds the 0.6 s after which a silent node counts as
/// unreachable. All of it is below `limits::PEER_OPERATION_MS_MAX`, so that commands that wait for a dead holder still execute.
const LIFE_MS: u32 = 2000;
/// Additional lifetime for each key of the job: its lock may take a round trip of its own.
const LIFE_MS_PER_KEY: u32 = 10;
const _: () = assert!(LIFE_MS.is_multiple_of(INTENT_BASE) && LIFE_MS_PER_KEY.is_multiple_of(INTENT_BASE));

#[cfg(test)]
mod tests {
    use futures_lite::future::block_on;

    use super::*;
    use crate::call::Protocol;
    use crate::call::images::Images;
    use crate::txn::optimistic::Question;
    use crate::txn::strategies::batch_of;

    /// A ring whose reads take most of a lock's life, and whose keys all have one version.
    #[derive(Default)]
    struct SlowReads {
        now_ms: u64,
        rounds_count: u64,
        /// The keys are written before the round with this number.
        written_at: Option<u64>,
        /// Other jobs hold the locks, so only a request that waits gets one.
        is_busy: bool,
        /// The number of rounds before the last call of `discard_replies`.
        discarded_count: u64,
    }

    impl Nodes for SlowReads {
        async fn ask(&mut self, requests: Vec<Request>) -> Vec<Vec<u8>> {
            self.rounds_count += 1;
            self.now_ms += if requests.iter().any(|request| !request.value.is_empty()) { 1500 } else { 1 };
            let version = 7 + u64::from(self.written_at.is_some_and(|round| round <= self.rounds_count));
            let reply = |request: &Request| match Claim::from_words(&request.words) {
                Some((_, Claim::FinishIf { version: held })) if held != version => crate::resp::errors::LOST_REPLY.to_vec(),
                Some((_, Claim::TryHold { .. })) if self.is_busy => crate::resp::errors::LOST_REPLY.to_vec(),
                _ if request.value.is_empty() => format!(":{version}\r\n*0\r\n").into_bytes(),
                _ => format!(":{version}\r\n*1\r\n+read\r\n").into_bytes(),
            };
            requests.iter().map(reply).collect()
        }

        fn run(&mut self, _: &mut HashMap<u8, Images>, _: &Batch, _: Option<Protocol>) -> Outcome {
            unreachable!("the test only takes locks")
        }

        fn begin_attempt(&mut self) -> u64 {
            1
        }

        fn elapsed_ms(&self) -> u64 {
            self.now_ms
        }

        fn discard_replies(&mut self) {
            self.discarded_count = self.rounds_count;
        }
    }

    /// The answers to the reads of two keys, if both are locked afterwards.
    fn locked_reads(mut nodes: SlowReads) -> Result<Vec<Vec<u8>>, Failure> {
        let (registry, batch) = (crate::types::built_in(), Batch::default());
        let keys = [b"a", b"b"].map(|name| KeyName { database: 0, name: name[..].into() });
        let look = |key| (key, Look { commands: batch_of(&Question::take(key), registry), ..Look::default() });
        let mut attempt = Attempt::new(&mut nodes, Job::new(registry, &batch, None));
        let replies = block_on(attempt.hold(keys.iter().map(look).collect()))?;
        assert!(keys.iter().all(|key| attempt.holds(key)));
        assert_eq!(nodes.discarded_count, u64::from(nodes.is_busy), "the kept replies must keep their room");
        Ok(replies.into_values().flat_map(|reply| reply.answers).collect())
    }

    #[test]
    fn reads_that_outlast_their_locks_count_if_no_key_has_changed() {
        for (is_busy, later_rounds) in [(false, 2..=3), (true, 5..=9)] {
            let ring = |written_at| SlowReads { written_at, is_busy, ..SlowReads::default() };
            assert_eq!(locked_reads(ring(None)).unwrap(), [b"+read\r\n"; 2]);
            later_rounds.for_each(|round| assert_eq!(locked_reads(ring(Some(round))), Err(AGAIN), "round {round}"));
        }
    }
}
