//! Runs a script in a ring: either whole at one coordinator, or here with its keys locked at their coordinators.
//!
//! ```text
//!   closed with one routing hash, or open in a `together` database --> the coordinator gets the request, with the script's text
//!   all others, and any that the coordinator cannot execute now    --> runs here; each command goes to its key's coordinator
//! ```
//!
//! Either way, the other owners receive the effects, and never run the script.
//!
//! Lives here: this choice, and retries. Not here: the locks (`txn::script`), the coordinator's side (`cluster::txn::same_tag`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;

use super::super::Transactions;
use super::super::ring::{self, Holder, complete};
use super::{Allowance, Copies, Source, Stage, aborted};
use crate::call::batch::{Batch, NOT_SHARED};
use crate::call::scripts::Reach;
use crate::call::{Event, Fault, Protocol, Random};
use crate::command::Call;
use crate::key::KeyName;
use crate::runtime::core::Core;
use crate::txn::optimistic::Trouble;
use crate::txn::{self, Failure, Job, Nodes as _, Session};

/// The keys that a script has locked.
struct Held<'s, 'h, 't, 'e> {
    session: &'s mut Session<'h, Holder<'t, 'e>>,
    allowance: Allowance,
    /// All keys that the script has accessed.
    keys: BTreeSet<KeyName>,
    /// The events of the script's multi-key commands, which have run on copies.
    events: Vec<Event>,
}

/// Executes a command or a transaction that names these keys, and may access others. Returns its reply.
pub fn execute(
    transactions: &mut Transactions,
    keys: &BTreeMap<KeyName, usize>,
    batch: &Batch,
    watched: &[(KeyName, u64)],
    transaction: Option<Protocol>,
    reach: Reach,
) -> Vec<u8> {
    if transactions.cross_node.is_disabled && ring::is_cross_node(transactions, keys.keys()) {
        return ring::REFUSED.to_vec();
    }
    let registry = transactions.registry;
    let batch = transactions.cores.shared.services.scripts.with_texts(registry, batch);
    let job = Job { watched, ..Job::new(registry, &batch, transaction) };
    let mut holder = Holder::new(transactions, None);
    let whole = complete(txn::as_whole(&mut holder, job, reach));
    let result = whole.and_then(|answer| answer.map_or_else(|| command_by_command(&mut holder, job, keys, reach), Ok));
    result.unwrap_or_else(|failure| holder.fail(failure))
}

/// Runs the job on this node. Retries it while it conflicts with other holders before its first write.
fn command_by_command(
    holder: &mut Holder<'_, '_>,
    job: Job<'_>,
    keys: &BTreeMap<KeyName, usize>,
    reach: Reach,
) -> Result<Vec<u8>, Failure> {
    if (reach != Reach::Closed || !keys.is_empty()) && has_older_node(holder.transactions) {
        return Err(Failure::Refused(format!("-{NOT_SHARED}\r\n").into_bytes()));
    }
    for _ in 0..txn::ATTEMPTS_MAX {
        let mut session = Session::new(holder, job.registry);
        let attempted = attempt(&mut session, job, keys, reach);
        match complete(session.finish()) {
            Ok(()) => {
                let (answer, mut events) = attempted?;
                holder.transactions.events.append(&mut events);
                return Ok(answer);
            }
            Err(Failure::Trouble(Trouble::Changed)) if holder.elapsed_ms() < txn::TIMEOUT_MS => {}
            Err(failure) => return Err(failure),
        }
    }
    Err(Trouble::Changed.into())
}

/// Makes one attempt. Its reply and events are valid only if the session finishes without an error.
fn attempt(
    session: &mut Session<'_, Holder<'_, '_>>,
    job: Job<'_>,
    keys: &BTreeMap<KeyName, usize>,
    reach: Reach,
) -> Result<(Vec<u8>, Vec<Event>), Failure> {
    match reach {
        Reach::Closed => complete(session.hold_in_order(keys.keys())),
        Reach::Open | Reach::Node => complete(session.take_turn()),
    }
    if complete(session.has_broken(job.watched)) || session.has_failed() {
        return Ok((aborted(job.transaction), Vec::new()));
    }
    // No other script has locks now. Without this, scripts that once left the fast path would keep each other off it.
    if let Some(key) = txn::together_key(job).filter(|_| reach == Reach::Open)
        && let Some(answer) = complete(session.reply_of_open_group(&key, job))?
    {
        return Ok((answer, Vec::new()));
    }
    let (random, mut events) = (Random(session.nodes.transactions.random.number()), Vec::new());
    let held = Held { session, allowance: Allowance::new(), keys: BTreeSet::new(), events: Vec::new() };
    let mut stage = Stage::new(held, Copies::default());
    let answer = stage.run(job.batch, job.transaction, random, &mut events);
    events.append(&mut stage.source.events);
    let transactions = stage.source.transactions();
    transactions.cross_node.executed.fetch_add(ring::is_cross_node(transactions, &stage.source.keys).into(), Relaxed);
    Ok((answer, events))
}

/// Whether a node that owns keys runs a release without scripts. It would reject a script's first command there, perhaps after
/// the script's first write.
fn has_older_node(transactions: &Transactions) -> bool {
    let question =
        |core: &mut Core| core.context.shard.cluster.as_ref().is_some_and(|cluster| cluster.has_owner_without("eval"));
    transactions.cores.ask_one(0, question) == Some(true)
}

impl Held<'_, '_, '_, '_> {
    /// Records an access to a key. Rejects a key beyond the allowance, or on another node under `--disable_cross_node`.
    fn reach(&mut self, key: KeyName) -> Result<(), Fault> {
        if self.keys.contains(&key) {
            return Ok(());
        }
        self.allowance.check()?;
        let transactions = self.transactions();
        if transactions.cross_node.is_disabled && ring::is_cross_node(transactions, self.keys.first().into_iter().chain([&key]))
        {
            return Err(Fault::Text(String::from_utf8_lossy(ring::REFUSED[1..].trim_ascii_end()).into()));
        }
        self.allowance.charge(Allowance::cost_of(&key.name, 0));
        self.keys.insert(key);
        Ok(())
    }

    fn go_on(&self) -> Result<(), Fault> {
        if self.session.has_failed() { Err(Fault::Busy) } else { Ok(()) }
    }
}

impl Source for Held<'_, '_, '_, '_> {
    fn transactions(&self) -> &Transactions {
        self.session.nodes.transactions
    }

    fn forward(&mut self, call: Call, words: &[&[u8]]) -> Result<Option<Vec<u8>>, Fault> {
        let Some(spec) = self.transactions().registry.spec(call.number) else { return Ok(None) };
        let mut reached = Ok(());
        let reach = |at: usize| {
            reached = reached.clone().and_then(|()| self.reach(KeyName { database: call.database, name: words[at].into() }));
        };
        _ = spec.each_key(words.len(), |at| words[at], reach);
        reached?;
        let answer = complete(self.session.execute(call, words));
        self.events.append(&mut self.session.nodes.take_events());
        self.go_on().map(|()| answer)
    }

    fn bring(&mut self, keys: Vec<KeyName>, copies: &mut Copies) -> Result<(), Fault> {
        self.allowance.check()?;
        keys.iter().try_for_each(|key| self.reach(key.clone()))?;
        let images = complete(self.session.copy(&keys));
        self.allowance.charge(Allowance::cost_of_all(&images));
        copies.add(keys.iter(), images);
        self.go_on()
    }

    /// Writes back changed copies and drops all copies, because the next command may change these keys at their coordinators.
    fn settle(&mut self, copies: &mut Copies) {
        let Copies { mut images, found } = std::mem::take(copies);
        for key in found.into_keys() {
            let image = images.get_mut(&key.database).and_then(|images| images.take_out(&key.name));
            if let Some(image) = image.filter(|image| image.is_changed) {
                complete(self.session.store(key, image));
            }
        }
    }
}
