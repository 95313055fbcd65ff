//! The transaction thread: executes Redis commands that span several cores or nodes, and serves blocked clients.
//!
//! ```text
//!   core --request--> thread --lend(keys)--> the cores that own them      every other command on these keys waits
//!                            <--copies------
//!                     runs the commands on the copies
//!                            --take back----> the cores                   all changes become visible, or none
//!   core <--reply----        <--done---------
//! ```
//!
//! The thread executes one request at a time, so requests cannot deadlock. A standalone node's cores execute most requests themselves,
//! and leave it those that may have to wait. Cores never wait for this thread; only commands on lent keys do.
//!
//! `local` borrows the keys of a standalone node, through `engines`, and `ring` locks those of a ring. `blocking` serves blocked
//! clients, `scripts` runs scripts, `watches` implements `WATCH`, and `tracking` notes reads for `CLIENT TRACKING`. `mixed`
//! splits transactions that call the control plane, and `global` locks all keys. `cross_database` has `MOVE` and `COPY`, and
//! `pause` has `CLIENT PAUSE` and `SWAPDB`. `cold_keys` waits for values on flash.
//!
//! Lives here: the thread's loop, and the order of requests. Not here: the effects of commands (`types`), the locking protocol of
//! a ring (`crate::txn`).

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, MutexGuard};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};

use self::cross_database::Queued;
use self::ring::CrossNode;
use super::keyspace::Keyspace;
use super::restrictions::Restrictions;
use super::slow_calls;
use crate::arena::deferred;
use crate::call::batch::{self, Batch, Runner, reach};
use crate::call::images::Images;
use crate::call::upstream::{NOT_LOADED, each_needed};
use crate::call::words::with_words;
use crate::call::{Answer, Event, Keys as _, OUT_OF_MEMORY, Protocol, Random, Registry, monitor};
use crate::key::KeyName;
use crate::node::control::{Action, ControlHandle, Cores};
use crate::node::disk::Persistence;
use crate::node::options::Options;
use crate::node::ring::members::RingState;
use crate::node::start::{StartError, start_thread};
use crate::observe::slow::SlowCall;
use crate::routing::{Routes, ShardId, Ticket};
use crate::runtime::core::{Core, ToCore};
use crate::runtime::sequencer::GlobalLock;
use crate::runtime::shared::copies;
use crate::runtime::shared::core_set::CoreSet;
use crate::runtime::shared::requests::{ChannelRequest, ControlRequest, OwnedControl, OwnedTogether, Pause};
use crate::runtime::shared::waiters::{Client, POLL_PERIOD, Waiters};
use crate::runtime::shared::watches::Seen;
use crate::time::Timestamp;
use crate::txn::Outcome as Ran;

mod blocking;
mod cold_keys;
pub(super) mod cross_database;
mod engines;
mod global;
mod local;
mod mixed;
mod pause;
pub mod ring;
mod scripts;
mod tracking;
mod watches;

/// Starts the transaction thread. It ends with the last core.
///
/// # Errors
/// The thread cannot be started.
pub fn start(
    requests: Receiver<ControlRequest>,
    control: ControlHandle,
    registry: &'static Registry,
    published: Arc<RingState>,
    options: &Options,
) -> Result<Arc<CrossNode>, StartError> {
    start_with(requests, control, registry, published, options, Persistence::default())
}

/// Starts the transaction thread with the node's `persistence`, which must record `SWAPDB`.
pub(in crate::node) fn start_with(
    requests: Receiver<ControlRequest>,
    ControlHandle { cores, actions }: ControlHandle,
    registry: &'static Registry,
    published: Arc<RingState>,
    options: &Options,
    persistence: Persistence,
) -> Result<Arc<CrossNode>, StartError> {
    let cross_node = Arc::new(CrossNode { is_disabled: options.cross_node_disabled, ..CrossNode::default() });
    _ = cores.shared.services.multi_core.cross_node.set(cross_node.clone());
    let random = Random(ahash::RandomState::new().hash_one(0));
    let mut transactions = Transactions {
        cores,
        actions,
        cross_node: cross_node.clone(),
        registry,
        routes: Routes::new(options.cores, options.buckets),
        published,
        persistence,
        restrictions: Restrictions::of(options),
        global_lock: Default::default(),
        random,
        answer_bytes_max: deferred::answer_bytes_max((options.memory_mb as usize) << 20, options.item_bytes_max as usize),
        absent_watched: Vec::new(),
        has_joined: false,
        active_keys: Default::default(),
        rounds: Default::default(),
        refused: Default::default(),
        events: Vec::new(),
        channels: Default::default(),
        guesses: Default::default(),
        look_at: Instant::now(),
        asking: None,
        receipts: Default::default(),
        paused: None,
        postponed: Vec::new(),
    };
    start_thread("pbcache-together", move || transactions.run(&requests))?;
    Ok(cross_node)
}

/// The state of the thread.
struct Transactions {
    cores: Cores,
    actions: Sender<Action>,
    cross_node: Arc<CrossNode>,
    registry: &'static Registry,
    routes: Routes,
    published: Arc<RingState>,
    persistence: Persistence,
    restrictions: Restrictions,
    /// Held from the first command that needs it to the end of its request.
    global_lock: std::cell::OnceCell<GlobalLock>,
    random: Random,
    /// See `Keys::answer_bytes_max`.
    answer_bytes_max: usize,
    /// The keys that were absent at the `WATCH` of the transaction that is executing.
    absent_watched: Vec<(KeyName, Seen)>,
    /// The events that commands have produced and that are not sent yet.
    events: Vec<Event>,
    /// The queue to the pub/sub thread. It is fetched at the first event or invalidation.
    channels: std::cell::OnceCell<Option<Sender<ControlRequest>>>,
    guesses: std::cell::RefCell<scripts::predicted_keys::Memory>,
    /// The thread has seen that the node is in a ring.
    has_joined: bool,
    active_keys: blocking::subscriptions::ActiveKeys,
    rounds: blocking::rounds::Rounds,
    refused: blocking::requeue::Refused,
    /// The time of the next poll of awaited keys.
    look_at: Instant,
    /// The client whose command is executing.
    asking: Option<Client>,
    /// The upstream writes that this client's reply waits for, each with its core.
    receipts: std::cell::RefCell<Vec<(usize, crate::engine::Receipt)>>,
    /// The current `CLIENT PAUSE`, and its deadline.
    paused: Option<(Pause, Instant)>,
    /// The requests whose values are being read from flash, oldest first.
    postponed: Vec<cold_keys::Postponed>,
}

/// The priority of a command over the clients that are blocked on its keys, and its treatment on a full node.
#[derive(Clone, Copy, PartialEq)]
enum Precedence {
    /// A new command: the waiters are served first.
    Newcomer,
    /// The command of the waiter that is being served. `target` is the other core of a move, whose earlier requests go first.
    Waiter { target: Option<usize> },
    /// A read of several streams: it runs before their waiters, but after the earlier requests of all their cores.
    Reader,
    /// A part of a transaction that was already ordered and granted memory as a whole.
    Admitted,
    /// A command that puts back undelivered elements: it runs before the waiters, and even on a full node.
    Undo,
}

impl Transactions {
    fn run(&mut self, requests: &Receiver<ControlRequest>) {
        loop {
            let ends = [blocking::prepare_to_sleep(self), self.paused.map(|(_, until)| until)];
            let next = ends.into_iter().flatten().chain(self.next_look()).chain(self.refused.next_try()).min();
            let timeout = next.map_or(SLEEP_MAX, |next| next.saturating_duration_since(Instant::now()).min(SLEEP_MAX));
            let received = self.rounds.receive(requests, if self.postponed.is_empty() { timeout } else { cold_keys::PAUSE });
            blocking::follow_cores(self);
            match received {
                Ok(request) => cold_keys::admit(self, request),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            blocking::rounds::advance(self);
            cold_keys::retry(self);
            blocking::end_overdue(self);
            blocking::requeue::retry(self);
            if self.paused.is_some_and(|(_, until)| until <= Instant::now()) {
                pause::end(self);
            }
            let start = Instant::now();
            if self.next_look().is_some_and(|at| at <= start) {
                blocking::look(self);
                // However many keys there are, requests get half of the time.
                self.look_at = Instant::now() + POLL_PERIOD.max(start.elapsed().min(RING_LOOK_MAX));
            }
        }
    }

    /// The time of the next poll, if awaited keys may change without a notification.
    fn next_look(&self) -> Option<Instant> {
        blocking::needs_looks(self).then_some(self.look_at)
    }

    /// Locks the table of blocked clients. The lock must end before anything waits for a core.
    fn waiters(&self) -> MutexGuard<'_, Waiters> {
        self.cores.shared.services.blocked.waiters()
    }

    /// See `Images::saves_deletes`.
    fn saves_deletes(&self) -> bool {
        crate::node::control::upstream_writes::takes_writes(&self.cores) && self.is_ring()
    }

    /// The descriptor of the current client, by which engines identify the writer of a key.
    fn writer(&self) -> i32 {
        self.asking.map_or(-1, |client| client.ticket.descriptor)
    }

    fn is_ring(&self) -> bool {
        self.published.view().is_some()
    }

    /// The keys of a standalone node.
    fn keyspace(&self) -> Keyspace {
        Keyspace { cores: self.cores.clone(), published: self.published.clone(), caller: None, registry: self.registry }
    }

    fn handle(&mut self, ControlRequest { core, ticket, control, .. }: ControlRequest) {
        let client = Client { core, ticket };
        let OwnedControl::Together(request) = control else { return };
        self.asking = Some(client);
        self.receipts.get_mut().clear();
        let bytes = match request {
            OwnedTogether::Call { batch, may_wait: true } => return blocking::begin(self, client, batch),
            OwnedTogether::Call { batch, .. } => self.answer_call(client, &batch),
            OwnedTogether::Exec { batch, is_resp3, .. } => {
                self.answer_transaction(client, &batch, if is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 })
            }
            OwnedTogether::Watch { keys } => {
                let keys = keys.into_iter().map(|(database, name)| KeyName { database, name: name.into() });
                watches::add(self, client.reader(), keys.collect()).to_vec()
            }
            OwnedTogether::Unwatch => {
                watches::end(self, client.reader(), |_, _| {});
                if ticket.slot == GONE {
                    return self.cores.shared.services.multi_core.watches.finish_ending(core);
                }
                OK.to_vec()
            }
            OwnedTogether::Carry(carry) => cross_database::carry(self, &carry),
            OwnedTogether::Unblock { client, is_error } => {
                let is_found = blocking::unblock(self, client, is_error);
                if ticket == Ticket::NOBODY {
                    self.cores.shared.services.blocked.withdrawals_count.fetch_sub(1, Relaxed);
                }
                if let Some(ordered) =
                    self.cores.shared.services.ordered.get().filter(|_| !is_found && ticket != Ticket::NOBODY)
                {
                    return crate::runtime::connection::ordered::unblock(ordered, (core, ticket), client, is_error);
                }
                if is_found { b":1\r\n" } else { b":0\r\n" }.to_vec()
            }
            OwnedTogether::Pause { pause, patience_ms } => {
                pause::begin(self, pause, Duration::from_millis(patience_ms));
                OK.to_vec()
            }
            OwnedTogether::Swap(one, other) => pause::swap(self, one, other).err().unwrap_or_else(|| OK.to_vec()),
            OwnedTogether::Arrived { hashes } if self.is_ring() => return blocking::handle_wakeups(self, client, hashes),
            OwnedTogether::Arrived { hashes } => {
                blocking::handle_arrivals(self, client, hashes);
                Vec::new()
            }
        };
        self.tell_events();
        self.global_lock.take();
        if ticket != Ticket::NOBODY {
            blocking::serve_woken(self);
            self.answer_when_saved(client, bytes);
        }
    }

    /// Executes a command that cannot block, and returns its reply.
    fn answer_call(&mut self, Client { core, ticket }: Client, batch: &Batch) -> Vec<u8> {
        let began = Instant::now();
        let (Ran::Answered(bytes) | Ran::Waits(_, bytes)) = match mixed::asks_node(self, batch) {
            true => Ran::Answered(global::answer(self, batch)),
            false => self.execute(batch, &[], None, Precedence::Newcomer),
        };
        let words = batch::calls(&batch.bytes).flat_map(|(call, words)| with_words(words, call.is_line, SlowCall::kept));
        slow_calls::note(&self.cores, core, ticket, began, || words.collect());
        bytes
    }

    /// Executes a transaction, and returns its reply. The slow log gets the names of its commands.
    fn answer_transaction(&mut self, client: Client, batch: &Batch, protocol: Protocol) -> Vec<u8> {
        let began = Instant::now();
        let bytes = watches::end(self, client.reader(), |transactions, watched| match watched {
            Some(watched) => mixed::execute(transactions, batch, watched, protocol),
            None => watches::ABORTED.to_vec(),
        });
        let words = || SlowCall::of_transaction(batch::names(self.registry, &batch.bytes));
        slow_calls::note(&self.cores, client.core, client.ticket, began, words);
        bytes
    }

    /// Answers a command or a transaction with an error, and executes nothing.
    fn refuse(&mut self, &ControlRequest { core, ticket, ref control, .. }: &ControlRequest, line: &str) {
        if let OwnedControl::Together(OwnedTogether::Exec { .. }) = control {
            watches::end(self, Client { core, ticket }.reader(), |_, _| {});
        }
        self.cores.send(core.0.into(), ToCore::Answer { ticket, bytes: format!("-{line}\r\n").into_bytes(), close: false });
    }

    /// Sends the reply once the upstreams have confirmed or rejected its writes. The thread does not wait for that.
    fn answer_when_saved(&mut self, Client { core, ticket }: Client, bytes: Vec<u8>) {
        let answer = move |cores: &Cores, bytes| cores.send(core.0.into(), ToCore::Answer { ticket, bytes, close: false });
        let receipts = self.receipts.take();
        if receipts.is_empty() {
            return answer(&self.cores, bytes);
        }
        let cores = self.cores.clone();
        crate::node::control::upstream_writes::after_all(&self.cores, receipts, move |verdict| {
            answer(&cores, verdict.map_or_else(|line| format!("-{line}\r\n").into_bytes(), |()| bytes));
        });
    }

    /// Sends the events of the last commands to their subscribers. A standalone node does so while the keys are still locked,
    /// because a later command on them could otherwise send its events first.
    fn tell_events(&mut self) {
        self.tell_events_ahead_of(CoreSet::default());
    }

    /// The same for commands that have overtaken the pending batches of these cores.
    fn tell_events_ahead_of(&mut self, cores: CoreSet) {
        let (core, mut events) = (self.asking.map_or(ShardId(0), |client| client.core), std::mem::take(&mut self.events));
        // A monitor must get the client's own line first, which its core sends.
        let lines: Vec<Event> = events.extract_if(.., |event| monitor::is_line(event)).collect();
        if !lines.is_empty() {
            self.tell(core.0.into(), move |core| core.context.tell_events(lines));
        }
        if !events.is_empty() {
            self.tell_channels(core, cores, ChannelRequest::Events { events });
        }
    }

    /// Sends a request to the pub/sub thread on behalf of a core. This thread must not be visiting that core's engine.
    fn tell_channels(&self, core: ShardId, ahead_of: CoreSet, request: ChannelRequest) {
        let channels = self.channels.get_or_init(|| self.cores.ask_one(core.0.into(), |core| core.context.channels.clone()));
        if let Some(channels) = channels {
            let request = ControlRequest::internal(core, Ticket::NOBODY, OwnedControl::Channels(request));
            match self.global_lock.get() {
                Some(_) => self.cores.shared.tell_channels_locked(channels, request),
                None => self.cores.shared.tell_channels(channels, ahead_of, request),
            }
        }
    }

    /// Runs `order` on a core, without waiting for it.
    fn tell(&self, core: usize, order: impl FnOnce(&mut Core) + Send + 'static) {
        self.cores.send(core, ToCore::Run(Box::new(order)));
    }

    fn core_of(&self, name: &KeyName) -> usize {
        self.routes.core_of(name.routing_hash()).0.into()
    }

    /// Pairs a key with its core, as in the map that `keys_of` returns.
    fn with_core(&self, name: KeyName) -> (KeyName, usize) {
        let core = self.core_of(&name);
        (name, core)
    }

    /// The keys that the commands of a batch name, each once, with the core that owns it.
    fn keys_of(&self, batch: &Batch) -> BTreeMap<KeyName, usize> {
        let mut keys = BTreeMap::new();
        for (call, words) in batch::calls(&batch.bytes) {
            // A command whose keys cannot be determined returns its error when it runs.
            _ = batch::each_key(self.registry, call, words, |database, name| {
                keys.extend([self.with_core(KeyName { database, name: name.into() })]);
            });
        }
        keys.extend(Queued::all(self, batch).filter_map(Queued::target).map(|target| self.with_core(target)));
        keys
    }

    fn keys_with_watched(&self, batch: &Batch, watched: &[(KeyName, u64)]) -> BTreeMap<KeyName, usize> {
        let mut keys = self.keys_of(batch);
        keys.extend(watched.iter().map(|(name, _)| self.with_core(name.clone())));
        keys
    }

    /// Executes a command or a transaction. `transaction` is the protocol of a transaction's array of replies.
    fn execute(
        &mut self,
        batch: &Batch,
        watched: &[(KeyName, u64)],
        transaction: Option<Protocol>,
        precedence: Precedence,
    ) -> Ran {
        let reach = reach::of_batch(self.registry, &self.cores.shared.services.scripts, batch);
        if !self.is_ring() {
            return match reach {
                Some(reach) => Ran::Answered(scripts::local::execute(self, batch, watched, transaction, precedence, reach)),
                None => local::execute(self, &self.keys_with_watched(batch, watched), batch, watched, transaction, precedence),
            };
        }
        let keys = self.keys_with_watched(batch, watched);
        if precedence == Precedence::Newcomer {
            let awaited: Vec<KeyName> = keys.keys().filter(|key| self.waiters().awaits(key)).cloned().collect();
            blocking::serve(self, &awaited);
        }
        if let Some(client) = self.asking {
            super::tracking::watch_batch(&self.cores, self.registry, &self.routes, batch, client.reader());
        }
        match reach {
            Some(reach) => Ran::Answered(scripts::ring::execute(self, &keys, batch, watched, transaction, reach)),
            None => ring::execute(self, &keys, batch, watched, transaction),
        }
    }

    /// Returns the error reply if a command needs a key that is not loaded from its upstream.
    fn refusal_of_unknown(&self, images: &HashMap<u8, Images>, batch: &Batch) -> Option<Vec<u8>> {
        let (images, mut has_unknown) = (images.get(&0).filter(|images| !images.saved.is_empty())?, false);
        let note = |database, name: &[u8]| has_unknown |= database == 0 && images.is_unknown(name);
        each_needed(self.registry, batch::calls(&batch.bytes), note);
        has_unknown.then(|| format!("-{NOT_LOADED}\r\n").into_bytes())
    }

    /// Sets the context that every command needs on the copies of one database. `place` is the database's id.
    fn prepare(&self, images: &mut Images, place: u8, now: Timestamp) {
        self.cores.shared.prepare_copies(images, place, now, self.answer_bytes_max);
    }

    /// Runs commands on copies of their keys.
    fn run_on(
        &mut self,
        images: &mut HashMap<u8, Images>,
        batch: &Batch,
        watched: &[(KeyName, u64)],
        transaction: Option<Protocol>,
    ) -> Ran {
        if let Some(refusal) = self.refusal_of_unknown(images, batch) {
            return Ran::Answered(refusal);
        }
        let now = self.cores.shared.clock.now();
        self.cores.shared.prepare_request(images, batch, now, self.answer_bytes_max);
        images.values_mut().for_each(|images| images.saves_deletes = self.saves_deletes());
        if let Some(protocol) = transaction.filter(|_| watches::is_broken(self, images, watched)) {
            let mut answer = Vec::new();
            Answer::new(&mut answer, protocol).null_array();
            return Ran::Answered(answer);
        }
        let (registry, databases) = (self.registry, self.cores.shared.databases);
        let mut runner = Runner { registry, now, random: &mut self.random, events: Some(&mut self.events) };
        copies::run(&mut runner, images, batch, transaction, |call, words, images, runner| {
            Queued::of(registry, databases, call, words).map(|queued| queued.run(images, databases, runner))
        })
    }
}

/// The version of a key's copy; 0 for an absent key.
fn version_in(images: &HashMap<u8, Images>, name: &KeyName) -> u64 {
    images.get(&name.database).map_or(0, |images| images.version_of(&name.name))
}

/// Groups values by their core.
fn by_core<T>(things: impl Iterator<Item = (usize, T)>) -> BTreeMap<usize, Vec<T>> {
    let mut by_core: BTreeMap<usize, Vec<T>> = BTreeMap::new();
    things.for_each(|(core, thing)| by_core.entry(core).or_default().push(thing));
    by_core
}

/// The reply if there is no memory, and nothing was done.
fn out_of_memory() -> Vec<u8> {
    format!("-{OUT_OF_MEMORY}\r\n").into_bytes()
}

const OK: &[u8] = b"+OK\r\n";
/// Longest pause between two polls, after a slow one.
const RING_LOOK_MAX: Duration = Duration::from_millis(200);
/// Longest sleep of the thread, which applies when no deadline is pending.
const SLEEP_MAX: Duration = Duration::from_secs(3600);
/// The slot in the ticket of a closed connection: no reply is sent.
pub const GONE: u32 = u32::MAX;
