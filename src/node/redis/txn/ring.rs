//! Executes the multi-key commands that the cores of a ring leave to this thread (`runtime::core::txn`): sends the requests of
//! `crate::txn` to the coordinators of their keys.
//!
//! ```text
//!   thread --request--> the core for the key's hash --> the key's coordinator, on any node --reply--> thread
//! ```
//!
//! Lives here: the transport of requests, and the client's errors. Not here: the choice of requests and the handling of replies
//! (`crate::txn`), keys of a standalone node (`local`).

use std::collections::{BTreeMap, HashMap};
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use crossbeam_channel::{Receiver, bounded};

use super::blocking::is_there;
use super::cross_database::Queued;
use super::{Ran, Transactions};
use crate::call::batch::Batch;
use crate::call::images::Images;
use crate::call::{Event, Protocol, Registry};
use crate::command::{Call, Command, Value, Verb};
use crate::key::{Key, KeyName};
use crate::node::control::{Cores, await_answer, upstream_writes};
use crate::protocol::{Head, resp};
use crate::runtime::core::Core;
use crate::runtime::core::askers::{LongReplies, Terms};
use crate::runtime::core::txn::CLIENT_GONE;
pub use crate::runtime::shared::copies::{CrossNode, have_one_owner};
use crate::runtime::shared::waiters::Client;
use crate::txn::optimistic::{Question, Several, Trouble};
use crate::txn::{self, Failure, Job, Nodes, Outcome, Request};
use crate::types::blocking::is_pop;

/// Whether these keys have several first owners.
pub(super) fn is_cross_node<'a>(transactions: &Transactions, keys: impl IntoIterator<Item = &'a KeyName>) -> bool {
    transactions.published.view().is_some_and(|view| !have_one_owner(&view, keys))
}

/// The reply to a command on keys of several nodes under `--disable_cross_node`.
pub const REFUSED: &[u8] =
    b"-CROSSSLOT Keys in request don't hash to the same slot; give them a common {tag}, or start the nodes without --disable_cross_node\r\n";

/// Executes a command or a transaction on these keys. `transaction` is the protocol of a transaction's array of replies.
pub(super) fn execute(
    transactions: &mut Transactions,
    keys: &BTreeMap<KeyName, usize>,
    batch: &Batch,
    watched: &[(KeyName, u64)],
    transaction: Option<Protocol>,
) -> Ran {
    let is_cross_node = is_cross_node(transactions, keys.keys());
    if is_cross_node && transactions.cross_node.is_disabled {
        return Ran::Answered(REFUSED.to_vec());
    }
    let copied: Vec<KeyName> = Queued::all(transactions, batch).flat_map(Queued::keys).collect();
    let job = Job { watched, copied: &copied, ..Job::new(transactions.registry, batch, transaction) };
    let client = transactions.asking.filter(|_| transaction.is_none() && is_pop(transactions.registry, batch));
    let holder = Holder { pop: client.map(|client| Pop { client, was_sent: false }), ..Holder::new(transactions, None) };
    match holder.execute(job) {
        Ok(Outcome::Answered(bytes)) => {
            transactions.cross_node.executed.fetch_add(is_cross_node.into(), Ordering::Relaxed);
            Ran::Answered(bytes)
        }
        Ok(Outcome::Waits(timeout_ms, nothing)) => Ran::Waits(timeout_ms, nothing),
        Err(line) => Ran::Answered(line),
    }
}

/// Locks keys, lets `edit` change their copies, and writes the copies back. Only the last call of `edit` takes effect.
///
/// # Errors
/// The reply for the client.
pub(super) fn edit(transactions: &mut Transactions, keys: &[KeyName], edit: Edit<'_>) -> Result<(), Vec<u8>> {
    let batch = Batch::default();
    let job = Job { copied: keys, ..Job::new(transactions.registry, &batch, None) };
    Holder::new(transactions, Some(edit)).execute(job).map(drop)
}

/// Reads the versions of keys for `WATCH`.
pub(super) fn versions_of(transactions: &mut Transactions, keys: &[KeyName]) -> Vec<u64> {
    let registry = transactions.registry;
    complete(txn::versions_of(&mut Holder::new(transactions, None), registry, keys))
}

/// Changes copies of keys, which are given by database.
type Edit<'a> = &'a mut dyn FnMut(&mut HashMap<u8, Images>);

/// The transaction thread as the lock holder of one job.
pub(super) struct Holder<'t, 'e> {
    pub transactions: &'t mut Transactions,
    edit: Option<Edit<'e>>,
    began: Instant,
    /// The number of events that were queued before the job.
    events_count: usize,
    pop: Option<Pop>,
    /// `None` for a script, which drops each reply before its next request.
    long_replies: Option<LongReplies>,
}

/// A job that is a blocking pop.
struct Pop {
    client: Client,
    was_sent: bool,
}

impl<'t, 'e> Holder<'t, 'e> {
    pub fn new(transactions: &'t mut Transactions, edit: Option<Edit<'e>>) -> Self {
        Self {
            events_count: transactions.events.len(),
            transactions,
            edit,
            began: Instant::now(),
            pop: None,
            long_replies: None,
        }
    }

    /// Whether a write may be sent: a pop needs its client. Only its first attempt carries the time, because a coordinator whose clock
    /// is ahead would reject them all. The next one locks the keys first.
    fn admit(&mut self, write: &mut Request) -> bool {
        let Some(pop) = &mut self.pop else { return true };
        if !std::mem::replace(&mut pop.was_sent, true) {
            write.set_client_seen(self.transactions.cores.shared.clock.now());
        }
        is_there(self.transactions, pop.client)
    }

    fn execute(mut self, job: Job<'_>) -> Result<Outcome, Vec<u8>> {
        self.long_replies = Some(LongReplies::default());
        complete(txn::execute(&mut self, job)).map_err(|failure| self.fail(failure))
    }

    /// Discards the events of a failed job, and returns the client's reply.
    pub fn fail(&mut self, failure: Failure) -> Vec<u8> {
        self.transactions.events.truncate(self.events_count);
        self.transactions.cross_node.fail(failure)
    }

    /// Takes the job's events so far, so that a further attempt does not discard them.
    pub fn take_events(&mut self) -> Vec<Event> {
        self.transactions.events.split_off(self.events_count)
    }
}

impl Nodes for Holder<'_, '_> {
    async fn ask(&mut self, mut requests: Vec<Request>) -> Vec<Vec<u8>> {
        if !requests.iter_mut().filter(|request| request.call.writes).all(|write| self.admit(write)) {
            return vec![CLIENT_GONE.to_vec(); requests.len()];
        }
        let long_replies = self.long_replies.clone().unwrap_or_default();
        let send = |request: Request| {
            let terms = long_replies.terms(&request);
            submit_on(&self.transactions.cores, self.transactions.core_of(&request.key), request, terms)
        };
        let (mut replies, mut requests) = (Vec::with_capacity(requests.len()), requests.into_iter().peekable());
        while requests.peek().is_some() {
            let asked: Vec<_> = requests.by_ref().take(UNDER_WAY_MAX).map(send).collect();
            replies.extend(asked.iter().map(|reply| await_answer(reply).unwrap_or_default()));
        }
        replies
    }

    fn run(&mut self, images: &mut HashMap<u8, Images>, batch: &Batch, transaction: Option<Protocol>) -> Outcome {
        images.get_mut(&0).into_iter().for_each(|images| upstream_writes::note_accepts(&self.transactions.cores, images));
        self.edit.iter_mut().for_each(|edit| edit(images));
        self.transactions.run_on(images, batch, &[], transaction)
    }

    fn begin_attempt(&mut self) -> u64 {
        self.transactions.events.truncate(self.events_count);
        self.transactions.random.number()
    }

    fn discard_replies(&mut self) {
        self.long_replies.iter().for_each(LongReplies::clear);
    }

    fn elapsed_ms(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }
}

/// Runs a future to completion. It may wait only in [`Holder::ask`], which blocks.
pub(super) fn complete<T>(steps: impl Future<Output = T>) -> T {
    match pin!(steps).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => unreachable!("a holder's requests block its thread"),
    }
}

/// Fetches copies of these keys, by database, without locking them.
pub fn take(
    cores: &Cores,
    registry: &Registry,
    keys: &BTreeMap<KeyName, usize>,
) -> Result<(Several, HashMap<u8, Images>), Trouble> {
    let mut several = Several::new(keys.keys().cloned());
    let images = several.take(&ask_all(cores, registry, keys, &several.look()))?;
    Ok((several, images))
}

/// Writes back the changed copies, if no key has changed since it was fetched.
pub fn keep(
    cores: &Cores,
    registry: &Registry,
    keys: &BTreeMap<KeyName, usize>,
    mut several: Several,
    images: &mut HashMap<u8, Images>,
) -> Result<(), Trouble> {
    several.give(images);
    if !several.is_sure() {
        several.compare(&ask_all(cores, registry, keys, &several.look()))?;
    }
    while let Some(write) = several.next_write() {
        let answers = ask_all(cores, registry, keys, &[write]);
        several.written(answers.first().map_or(b"", Vec::as_slice))?;
    }
    Ok(())
}

/// Sends requests in parallel, and returns their replies. A reply is empty if its core returns none.
fn ask_all(cores: &Cores, registry: &Registry, keys: &BTreeMap<KeyName, usize>, questions: &[Question]) -> Vec<Vec<u8>> {
    let ask = |question: &Question| ask(cores, registry, keys.get(&question.key).copied().unwrap_or(0), question);
    let asked: Vec<_> = questions.iter().map(ask).collect();
    asked.iter().map(|answer| await_answer(answer).unwrap_or_default()).collect()
}

/// Sends a request on one key through the key's core, which forwards it to the coordinator.
fn ask(cores: &Cores, registry: &Registry, core: usize, question: &Question) -> Receiver<Vec<u8>> {
    let (call, words) = question.call(registry);
    send(cores, core, &question.key, call, words)
}

/// Sends any command on one key, with framed arguments, through `core` to the key's coordinator.
pub fn send(cores: &Cores, core: usize, name: &KeyName, call: Call, words: Vec<u8>) -> Receiver<Vec<u8>> {
    submit(cores, core, Request { key: name.clone(), call, value: words, words: Vec::new() })
}

/// Sends a request through `core` to its key's coordinator.
pub(super) fn submit(cores: &Cores, core: usize, request: Request) -> Receiver<Vec<u8>> {
    submit_on(cores, core, request, None)
}

fn submit_on(cores: &Cores, core: usize, request: Request, terms: Option<Terms>) -> Receiver<Vec<u8>> {
    let Request { key: name, call, value, words } = request;
    let (sender, receiver) = bounded(1);
    let order = move |core: &mut Core| {
        let origin = core.bridge.expect_on(sender, terms);
        let Some(key) = Key::named(&name.name, name.database) else { return core.bridge.forget(origin) };
        let command = Command { key, verb: Verb::Call(call), value: Value::Bytes(&value) };
        let taken =
            core.context.turn().is_some_and(|mut turn| turn.submit(origin, &command, Head::Resp(resp::Head::raw()), &words));
        if !taken {
            core.bridge.forget(origin);
        }
    };
    cores.start(core, order);
    receiver
}

/// Maximum number of requests of one job in flight. They do not count against the window of a link.
const UNDER_WAY_MAX: usize = 256;
