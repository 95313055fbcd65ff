//! Passes a core's unsaved writes to the threads of their upstreams, and handles the outcomes.
//!
//! ```text
//!   end of a turn:  batches --> Upstreams::write --done, on its thread--> task in the core's Post --> the engine, waiting replies
//! ```
//!
//! Lives here: this traffic, the replies of a standalone node that wait for an upstream, and the reports on both for operators.
//! Not here: which writes are sent when (`engine::upstream::writes`, `cluster::upstream::writes`).

use std::collections::VecDeque;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::Core;
use super::late_replies::Recipient;
use crate::buffer::Buffer;
use crate::command::{Command, Reply};
use crate::engine::{Account, Awaited, Batch, Engine, Mode, Outcome, Policy, Receipt, Update, Verdict};
use crate::key::database_of;
use crate::limits;
use crate::observe::Client;
use crate::protocol::{self, Framing};
use crate::routing::{ShardId, Ticket};
use crate::runtime::context::Context;
use crate::runtime::shared::Shared;
use crate::runtime::upstream::Upstreams;
use crate::runtime::upstream::change::{Lease, QueuedChange};
use crate::sync::lock;
use crate::upstream::{Failure, OwnedChange, Rule, WriteMode, Written};

/// A core's mailbox: tasks (`Letter`) from other threads, and the statistics of its writes, which those threads read.
#[derive(Default)]
pub(crate) struct Post {
    letters: Mutex<Vec<Letter>>,
    has_letters: AtomicBool,
    accounts: Mutex<Vec<Account>>,
    kept_counts: Mutex<Vec<u64>>,
    refused: Mutex<VecDeque<RefusedWrite>>,
}

type Letter = Box<dyn FnOnce(&mut Core) + Send>;
type Then = Box<dyn FnOnce(&mut Core, Verdict)>;

/// A write that its upstream has refused.
#[derive(Clone)]
pub(crate) struct RefusedWrite {
    pub rule: usize,
    pub version: u64,
    /// The key, escaped and truncated.
    pub key: String,
    pub reason: String,
    /// The stored key of a write-behind. The write is listed as long as the engine keeps it for an operator.
    kept: Option<Arc<[u8]>>,
}

/// The replies and callbacks of one core that wait for upstream writes.
#[derive(Default)]
pub(crate) struct Saving {
    waits: Vec<(Receipt, Then)>,
    /// The engine's count of verdicts when `waits` was last checked.
    verdicts_count: u64,
    /// Replies that are sent at the end of `attend_saves`, when the log has all records of their writes.
    due: Vec<(Recipient, Buffer)>,
    accounts: Vec<Account>,
    /// The engine's count of refused writes that it no longer keeps, when the list of refused writes was last pruned.
    unkept_count: u64,
    /// The lease of new batches.
    lease: Lease,
}

/// A batch that is in flight to its upstream.
struct Flight {
    batch: Batch,
    lease: Lease,
}

/// The write policy of each of a node's upstreams, for the engines.
pub(crate) fn policies(upstreams: &Upstreams) -> Vec<Policy> {
    let policy = |(index, rule): (usize, &Rule)| Policy {
        prefix: rule.prefix.clone(),
        mode: match rule.write {
            WriteMode::No => None,
            WriteMode::Through => Some(Mode::Through),
            WriteMode::Behind => Some(Mode::Behind),
        },
        timeout_ms: rule.timeout_ms.into(),
        batch_max: upstreams.batch_max(index).clamp(1, rule.queue as usize),
        batches_max: rule.threads as usize,
    };
    upstreams.rules().iter().enumerate().map(policy).collect()
}

/// The write statistics of one upstream, summed over all cores.
pub(crate) fn account(shared: &Shared, rule: usize) -> Account {
    let of_cores = shared.cores.iter().filter_map(|core| lock(&core.board.post.accounts).get(rule).copied());
    of_cores.fold(Account::default(), Account::plus)
}

/// The number of write-behinds that one upstream has refused and that wait for an operator.
pub(crate) fn kept_count(shared: &Shared, rule: usize) -> u64 {
    shared.cores.iter().filter_map(|core| lock(&core.board.post.kept_counts).get(rule).copied()).sum()
}

/// The last writes that one upstream has refused, oldest first. Write-behinds are listed only while the engine keeps them.
pub(crate) fn refused(shared: &Shared, rule: usize) -> Vec<RefusedWrite> {
    let of_cores = shared.cores.iter().flat_map(|core| lock(&core.board.post.refused).clone());
    let mut all: Vec<_> = of_cores.filter(|refused| refused.rule == rule).collect();
    all.sort_by_key(|refused| refused.version);
    all.split_off(all.len().saturating_sub(REFUSED_MAX))
}

/// Executes a command on a standalone node. `answer` gets the reply at the end of this turn, or when the upstream has decided.
/// Returns `Reply::Busy` or `Reply::Wait` if nothing was done.
#[cold]
pub(crate) fn execute(
    context: &mut Context,
    (command, framing): (&Command<'_>, &Framing<'_>),
    client: Client,
    answer: impl FnOnce(&mut Core, Buffer) + Send + 'static,
) -> Option<Reply<'static>> {
    let mut bytes = Buffer::default();
    context.shard.engine.open_receipt();
    let undone = match context.shard.execute(command, client, context.now) {
        Reply::Busy => Some(Reply::Busy),
        Reply::Wait(wait) => Some(Reply::Wait(wait)),
        reply => {
            protocol::encode(framing, command.key.bytes, &reply, &mut bytes);
            None
        }
    };
    let awaited = context.shard.engine.close_receipt().map(|receipt| awaited(receipt, command, framing));
    if undone.is_none() {
        context.mesh.own_state().board.post.put(Box::new(move |core| match awaited {
            None => answer(core, bytes),
            Some(awaited) => core.await_verdict(awaited.receipt, move |core, verdict| {
                answer(core, std::mem::take(awaited.judge(verdict, &mut bytes)));
            }),
        }));
    }
    undone
}

/// Executes a command with `execute`, and sends the reply to the client of `ticket` on core `asker`.
pub(crate) fn execute_for(
    context: &mut Context,
    (command, framing): (&Command<'_>, &Framing<'_>),
    asker: ShardId,
    ticket: Ticket,
) -> Option<Reply<'static>> {
    let client = Client { descriptor: ticket.descriptor, meta: framing.head.is_meta() };
    let undone = execute(context, (command, framing), client, move |core, reply| {
        core.saving.due.push((Recipient { core: asker, ticket }, reply))
    });
    if undone.is_none() {
        context.commands.count(context.number_of(&command.verb, &framing.head), false);
    }
    undone
}

fn awaited(receipt: Receipt, command: &Command<'_>, framing: &Framing<'_>) -> Awaited {
    Awaited::new(receipt, |reply, output| protocol::encode(framing, command.key.bytes, reply, output))
}

impl Core {
    /// Handles outcomes, sends new batches, and releases replies. Called once a turn, before connections are flushed.
    /// Returns whether an outcome has arrived or a reply was released.
    #[inline]
    pub(in crate::runtime) fn attend_saves(&mut self) -> bool {
        self.context.shard.engine.unsaved().is_some() && self.attend_upstreams()
    }

    /// Whether `attend_saves` has something to do at once.
    pub(in crate::runtime) fn has_letters(&self) -> bool {
        self.context.mesh.own_state().board.post.has_letters.load(SeqCst)
    }

    /// Whether `attend_saves` must be called periodically.
    pub(in crate::runtime) fn is_saving(&self) -> bool {
        self.context.shard.engine.is_saving()
    }

    /// Runs `then` when the writes of a receipt have their verdict.
    pub(crate) fn await_verdict(&mut self, receipt: Receipt, then: impl FnOnce(&mut Self, Verdict) + 'static) {
        match self.context.shard.engine.take_verdict(receipt) {
            Some(verdict) => then(self, verdict),
            None => self.saving.waits.push((receipt, Box::new(then))),
        }
    }

    #[inline(never)]
    fn attend_upstreams(&mut self) -> bool {
        let letters = if self.has_letters() { self.context.mesh.own_state().board.post.take() } else { Vec::new() };
        let has_come = !letters.is_empty();
        letters.into_iter().for_each(|letter| letter(self));
        let held = self.context.shard.engine.unsaved().map(|unsaved| std::mem::take(&mut unsaved.held));
        for ((asker, ticket), mut reply, awaited) in held.unwrap_or_default() {
            self.await_verdict(awaited.receipt, move |core, verdict| {
                core.saving.due.push((Recipient { core: asker, ticket }, std::mem::take(awaited.judge(verdict, &mut reply))));
            });
        }
        self.renew_lease();
        let batches = match self.context.turn() {
            Some(mut turn) => turn.poll_saves(),
            None => self.context.shard.engine.poll_saves(self.context.now),
        };
        batches.into_iter().for_each(|batch| self.send_batch(batch));
        self.publish_accounts();
        let count = self.context.shard.engine.verdicts_count();
        if std::mem::replace(&mut self.saving.verdicts_count, count) != count {
            for (receipt, then) in std::mem::take(&mut self.saving.waits) {
                match self.context.shard.engine.take_verdict(receipt) {
                    Some(verdict) => then(self, verdict),
                    None => self.saving.waits.push((receipt, then)),
                }
            }
        }
        let due = std::mem::take(&mut self.saving.due);
        let any = has_come || !due.is_empty();
        let position = self.unsynced_position();
        due.into_iter().for_each(|(recipient, reply)| self.deliver(recipient, reply, position));
        any
    }

    /// In a ring, extends the lease of queued batches to `PEER_LEASE_MS` after the start of this turn. After that, another node
    /// may have taken over their keys.
    fn renew_lease(&mut self) {
        if self.context.shard.cluster.is_none() || !self.context.shard.engine.is_saving() {
            return;
        }
        let now = Instant::now();
        let turn_ms = self.shared().clock.at() - self.context.at;
        let end = now + Duration::from_millis(limits::PEER_LEASE_MS.saturating_sub(turn_ms));
        if !self.saving.lease.renew(now, end) {
            self.saving.lease = Lease::until(end);
        }
    }

    /// Gives a batch to the threads of its upstream. The outcome comes back as a task in `Post`, even if they refuse the batch.
    fn send_batch(&self, batch: Batch) {
        let (shared, core, lease) = (self.shared(), self.id(), self.saving.lease.clone());
        let changes = batch.changes.iter().map(|change| owned(change, &self.context.shard.engine, &lease)).collect();
        let (flight, node) = (Arc::new(Flight { batch, lease }), Arc::downgrade(shared));
        let sent = flight.clone();
        let done = move |results| {
            if let Some(shared) = node.upgrade() {
                bring_back(&shared, core, sent, results);
            }
        };
        if shared.services.upstreams.write(flight.batch.rule, changes, done).is_err() {
            bring_back(shared, core, flight, Vec::new());
        }
    }

    /// Gives the outcomes of a batch to the engine, and lists the refused writes.
    fn land(&mut self, Flight { batch, lease }: &Flight, results: &[Result<Written, Failure>]) {
        let Context { shard, mesh, now, .. } = &mut self.context;
        shard.engine.handle_batch(batch, &results.iter().map(outcome_of).collect::<Vec<_>>(), *now);
        let Some(unsaved) = shard.engine.unsaved() else { return };
        if !results.is_empty() && lease.has_lapsed(Instant::now()) {
            unsaved.overlapped.extend(batch.changes.iter().map(|change| change.key.clone()));
        }
        if results.contains(&Err(Failure::ReadOnly)) {
            unsaved.note_read_only(batch.rule);
        }
        for (change, reason) in
            batch.changes.iter().zip(results).filter_map(|(change, result)| Some((change, reason_of(result)?)))
        {
            let kept = unsaved.is_kept(&change.key).then(|| change.key.clone());
            if kept.is_none() && matches!(unsaved.rule_of(&change.key), Some((_, Mode::Behind))) {
                continue;
            }
            let mut refused = lock(&mesh.own_state().board.post.refused);
            refused.retain(|other| kept.is_none() || other.kept != kept);
            if refused.len() == REFUSED_MAX {
                refused.pop_front();
            }
            let key = printable(database_of(&change.key).1);
            refused.push_back(RefusedWrite { rule: batch.rule, version: change.version.bits(), key, reason, kept });
        }
    }

    /// Publishes the statistics and the list of refused writes to other threads, if they have changed.
    pub(crate) fn publish_accounts(&mut self) {
        let (engine, post) = (&mut self.context.shard.engine, &self.context.mesh.own_state().board.post);
        let has_new_accounts = !engine.accounts().eq(self.saving.accounts.iter().copied());
        let Some(unsaved) = engine.unsaved() else { return };
        let has_unkept = std::mem::replace(&mut self.saving.unkept_count, unsaved.unkept_count) != unsaved.unkept_count;
        if has_unkept {
            lock(&post.refused).retain(|write| write.kept.as_ref().is_none_or(|key| unsaved.is_kept(key)));
        }
        if has_new_accounts || has_unkept {
            let mut kept_counts = lock(&post.kept_counts);
            kept_counts.clear();
            kept_counts.extend(unsaved.kept_counts());
            self.saving.accounts = engine.accounts().collect();
            lock(&post.accounts).clone_from(&self.saving.accounts);
        }
    }
}

impl Post {
    fn put(&self, letter: Letter) {
        lock(&self.letters).push(letter);
        self.has_letters.store(true, SeqCst);
    }

    fn take(&self) -> Vec<Letter> {
        self.has_letters.store(false, SeqCst);
        std::mem::take(&mut *lock(&self.letters))
    }
}

fn bring_back(shared: &Shared, core: ShardId, flight: Arc<Flight>, results: Vec<Result<Written, Failure>>) {
    for (change, result) in flight.batch.changes.iter().zip(&results) {
        if let Some(reason) = reason_of(result) {
            let key = printable(database_of(&change.key).1);
            log::warn!("the upstream has refused a write of '{key}' ({reason}); see `stats upstream refused`");
        }
    }
    let state = &shared.cores[usize::from(core.0)];
    state.board.post.put(Box::new(move |core| core.land(&flight, &results)));
    state.ring_doorbell();
}

fn outcome_of(result: &Result<Written, Failure>) -> Outcome {
    match result {
        Ok(Written::Done) => Outcome::Done,
        Ok(Written::Refused(_)) | Err(Failure::ReadOnly) => Outcome::Refused,
        Err(Failure::Away(_) | Failure::Busy { .. } | Failure::Unusable(_)) => Outcome::Failed,
    }
}

/// Why the upstream has refused a write, if it has.
fn reason_of(result: &Result<Written, Failure>) -> Option<String> {
    match result {
        Ok(Written::Refused(reason)) => Some(printable(reason.as_bytes())),
        Err(failure @ Failure::ReadOnly) => Some(failure.to_string()),
        _ => None,
    }
}

fn owned(change: &Update, engine: &Engine, lease: &Lease) -> QueuedChange {
    let change = OwnedChange {
        key: database_of(&change.key).1.into(),
        value: change.value.as_deref().map(<[u8]>::to_vec),
        client_flags: change.client_flags,
        expires_unix_ms: engine.deadline_of(change),
        version: change.version.bits(),
    };
    QueuedChange { change, lease: lease.clone() }
}

/// Escapes and truncates a key or a reason for display.
pub(crate) fn printable(bytes: &[u8]) -> String {
    bytes[..bytes.len().min(limits::KEY_BYTES_MAX)].escape_ascii().to_string()
}

/// Most refused writes that are listed.
const REFUSED_MAX: usize = 1000;
