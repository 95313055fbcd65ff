//! Drives the transactions, scripts, blocking commands and commands on several keys of this core's clients in a ring, many at once.
//!
//! ```text
//!   request --+-- `admission` --> queued behind the jobs that lock one of its keys --> running --> reply
//!             |                                                                        |    ^  |
//!             |                                               requests to coordinators +----+  +-- a pop that must wait, a script
//!             +-------------------------------> the transaction thread <-------------------------- that no coordinator takes
//! ```
//!
//! A *job* is one such request. Its steps are a future of `crate::txn`, which is polled when all its replies have come, so no core waits
//! for the network. Jobs on the same keys would only wait for each other's locks, until those expire. So they queue here instead.
//! A job on one hash tag needs no locks unless its coordinator rejects it. Only then does it queue, and begin again.
//!
//! A job on a key for which clients are blocked first waits until the thread has served those. Their attempts are jobs too.
//!
//! Lives here: the queue, and the transport of requests and results. Not here: which requests are jobs (`admission`), their steps
//! (`holder`), the locks (`cluster::txn`).

mod admission;
mod holder;

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::sync::atomic::Ordering::Relaxed;

use crossbeam_channel::{Receiver, Sender, TryRecvError, bounded};

use self::admission::{Form, Job};
use self::holder::{Ending, Steps};
use super::askers::Terms;
use super::{Core, blocking};
use crate::buffer::Buffer;
use crate::call::batch::{self, Batch};
use crate::call::words::with_words;
use crate::command::{Command, Value, Verb};
use crate::key::Key;
use crate::observe::slow::SlowCall;
use crate::protocol::{Head, resp};
use crate::routing::{Reader, Ticket};
use crate::runtime::connection::redis;
use crate::runtime::shared::broker::Served;
use crate::runtime::shared::requests::{ControlRequest, OwnedControl, OwnedTogether};
use crate::runtime::shared::waiters::{Client, Waiter, Yielding};
use crate::runtime::shared::watches::{REFUSED, Seen};
use crate::time::Timestamp;
use crate::txn::{Outcome, Request};
use crate::types::blocking::Blocking;

/// The jobs of one core.
#[derive(Default)]
pub(super) struct Jobs {
    running: Vec<Running>,
    /// Oldest first.
    queued: VecDeque<Job>,
    /// The jobs that give way to blocked clients, by their numbers.
    yielding: BTreeMap<u64, Job>,
    yielded_count: u64,
    /// The keys that running jobs may lock, by their whole hashes.
    locked: HashSet<u64, ahash::RandomState>,
    /// The cluster had no room for a request, or a job has gone back to the queue.
    has_unsent: bool,
}

/// The transaction thread's order for a blocked client's attempt.
pub(crate) struct ForWaiter {
    pub result: Sender<Attempted>,
    /// When the thread has seen that the client is connected. `None` if the client's own core makes the attempt, and looks itself.
    pub seen: Option<Timestamp>,
}

/// The result of a blocked client's attempt.
pub(crate) enum Attempted {
    Ran(Outcome),
    /// Only the transaction thread can execute the command.
    Declined,
    ClientGone,
}

struct Running {
    job: Job,
    steps: Steps,
    /// The requests of its current step that are not sent, and the replies to the others.
    unsent: VecDeque<Request>,
    awaited: VecDeque<Receiver<Vec<u8>>>,
    replies: Vec<Vec<u8>>,
    has_sent_write: bool,
}

impl Jobs {
    pub fn is_empty(&self) -> bool {
        self.running.is_empty() && self.queued.is_empty() && self.yielding.is_empty()
    }
}

impl Core {
    pub(super) fn has_news_for_jobs(&self) -> bool {
        !self.context.mesh.ring_jobs.is_empty() || (self.bridge.askers.has_replies && !self.jobs.is_empty())
    }

    /// Takes the new requests, and continues the jobs whose replies have come. False if there was nothing to do.
    #[inline]
    pub(super) fn advance_jobs(&mut self) -> bool {
        let has_work = self.has_news_for_jobs() || self.jobs.has_unsent;
        if has_work {
            self.run_jobs();
        }
        has_work
    }

    #[inline(never)]
    fn run_jobs(&mut self) {
        self.bridge.askers.has_replies = false;
        let had_unsent = std::mem::take(&mut self.jobs.has_unsent);
        let counts = |jobs: &Jobs| [jobs.running.len(), jobs.queued.len()];
        let before = counts(&self.jobs);
        for request in std::mem::take(&mut self.context.mesh.ring_jobs) {
            match Job::admit(request, &self.context) {
                Ok(job) if job.awaited_hashes.is_empty() => self.jobs.queued.push_back(job),
                Ok(job) => self.give_way(job),
                Err(request) => self.leave_to_thread(*request),
            }
        }
        std::mem::take(&mut self.jobs.running).into_iter().for_each(|running| self.resume(running));
        if had_unsent || counts(&self.jobs) != before {
            self.start_queued();
        }
    }

    fn give_way(&mut self, mut job: Job) {
        self.jobs.yielded_count += 1;
        let (number, hashes) = (self.jobs.yielded_count, std::mem::take(&mut job.awaited_hashes));
        self.jobs.yielding.insert(number, job);
        self.shared().services.blocked.waiters().yielding.push(Yielding { core: self.id(), number, hashes });
        self.show_table_to_thread();
    }

    /// Lets a job go on whose blocked clients have had their turn.
    pub(crate) fn start_yielded_job(&mut self, number: u64) {
        self.jobs.queued.extend(self.jobs.yielding.remove(&number));
        self.start_queued();
    }

    /// Makes one more attempt at the command of a blocked client. The thread gets the result, and delivers it.
    pub(crate) fn attempt_for_waiter(&mut self, Client { core, ticket }: Client, batch: Batch, waiter: ForWaiter) {
        let control = OwnedControl::Together(OwnedTogether::Call { batch, may_wait: true });
        match Job::admit(ControlRequest::internal(core, ticket, control), &self.context) {
            Ok(job) => self.jobs.queued.push_back(Job { waiter: Some(waiter), ..job }),
            Err(_) => _ = waiter.result.send(Attempted::Declined),
        }
        self.start_queued();
    }

    fn show_table_to_thread(&self) {
        // No key has this hash, and an empty list would make the thread poll all.
        self.context.tell_together(Ticket::NOBODY, OwnedTogether::Arrived { hashes: vec![0] });
    }

    /// Starts the jobs that share no key with a running job, or with an older one.
    fn start_queued(&mut self) {
        let mut wanted = HashSet::<u64, ahash::RandomState>::default();
        for job in std::mem::take(&mut self.jobs.queued) {
            let is_taken = |hash: &u64| self.jobs.locked.contains(hash) || wanted.contains(hash);
            if self.jobs.running.len() >= RUNNING_COUNT_MAX || job.locked_hashes.iter().any(is_taken) {
                wanted.extend(&job.locked_hashes);
                self.jobs.queued.push_back(job);
            } else if !job.may_wait() || self.client_seen(&job).is_some() {
                self.jobs.locked.extend(job.exclusive_hashes());
                let (steps, (unsent, awaited, replies)) = (Steps::new(&job, &self.context), Default::default());
                self.resume(Running { job, steps, unsent, awaited, replies, has_sent_write: false });
            }
        }
    }

    /// Continues a job until it must wait for a reply, or has ended.
    fn resume(&mut self, mut running: Running) {
        while self.exchange_for(&mut running) {
            match running.steps.resume(std::mem::take(&mut running.replies)) {
                Ok(ending) => return self.finish(running, ending),
                Err(requests)
                    if running.job.is_optimistic
                        && !running.job.locked_hashes.is_empty()
                        && requests.iter().any(Request::takes_lock) =>
                {
                    self.jobs.has_unsent = true;
                    return self.jobs.queued.push_back(Job { is_optimistic: false, ..running.job });
                }
                Err(requests) => self.begin_step(&mut running, requests),
            }
        }
        self.jobs.running.push(running);
    }

    /// A pop writes only while its client is there. Only its first attempt carries that time, because a coordinator whose clock is ahead
    /// would reject them all. The next one locks the keys first.
    fn begin_step(&mut self, running: &mut Running, mut requests: Vec<Request>) {
        let is_pop = matches!(running.job.form, Form::Pop);
        if let Some(write) = requests.iter_mut().find(|request| is_pop && request.call.writes) {
            let Some(seen) = self.client_seen(&running.job) else {
                running.replies = vec![CLIENT_GONE.to_vec(); requests.len()];
                return;
            };
            if !std::mem::replace(&mut running.has_sent_write, true) {
                write.set_client_seen(seen);
            }
        }
        running.unsent = requests.into();
    }

    /// The latest time at which the client of a blocking command was connected; `None` if it has gone.
    fn client_seen(&mut self, job: &Job) -> Option<Timestamp> {
        let seen = job.waiter.as_ref().and_then(|waiter| waiter.seen);
        seen.or_else(|| blocking::is_there(self, job.request.ticket).then(|| self.shared().clock.now()))
    }

    /// Sends the requests of a job's step, and takes their replies. Returns whether all have come; one that broke off is empty.
    fn exchange_for(&mut self, running: &mut Running) -> bool {
        while let Some(request) = running.unsent.front() {
            let terms = running.steps.terms(request, running.job.whole());
            let Some(reply) = self.send_for_job(request, terms) else {
                self.jobs.has_unsent = true;
                return false;
            };
            running.awaited.push_back(reply);
            running.unsent.pop_front();
        }
        while let Some(reply) = running.awaited.front().map(Receiver::try_recv) {
            if reply == Err(TryRecvError::Empty) {
                return false;
            }
            running.replies.push(reply.unwrap_or_default());
            running.awaited.pop_front();
        }
        true
    }

    /// `None` if the cluster has no room for the request.
    fn send_for_job(
        &mut self,
        Request { key, call, value, words }: &Request,
        terms: Option<Terms>,
    ) -> Option<Receiver<Vec<u8>>> {
        let (sender, receiver) = bounded(1);
        let Some((key, mut turn)) = Key::named(&key.name, key.database).zip(self.context.turn()) else { return Some(receiver) };
        let (origin, command) =
            (self.bridge.expect_on(sender, terms), Command { key, verb: Verb::Call(*call), value: Value::Bytes(value) });
        if turn.submit(origin, &command, Head::Resp(resp::Head::raw()), words) {
            return Some(receiver);
        }
        self.bridge.forget(origin);
        None
    }

    fn finish(&mut self, Running { job, steps, .. }: Running, ending: Ending) {
        job.exclusive_hashes().iter().for_each(|hash| _ = self.jobs.locked.remove(hash));
        let (ticket, cross_node, registry) = (job.request.ticket, &job.cross_node, self.context.protocol.registry);
        let mut answer = Buffer::default();
        answer.bytes = match ending {
            Ending::NotTaken => return self.leave_to_thread(job.request),
            Ending::Versions(versions) => self.add_watches(&job, versions).to_vec(),
            Ending::Failed(failure) => cross_node.fail(failure),
            Ending::Reader { command, timeout_ms, nothing } => return self.park(ticket, command, timeout_ms, nothing),
            Ending::Done(Outcome::Waits(timeout_ms, nothing)) if job.may_wait() => {
                return match &job.waiter {
                    Some(ForWaiter { result, .. }) => _ = result.send(Attempted::Ran(Outcome::Waits(timeout_ms, nothing))),
                    None => self.park(ticket, Blocking::new(registry, job.into_batch()), timeout_ms, nothing),
                };
            }
            Ending::InPieces(body) => {
                cross_node.executed.fetch_add(job.is_cross_node.into(), Relaxed);
                answer.put_body(body);
                Vec::new()
            }
            Ending::Done(Outcome::Answered(bytes) | Outcome::Waits(_, bytes)) => {
                cross_node.executed.fetch_add(job.is_cross_node.into(), Relaxed);
                steps.take_events().into_iter().for_each(|events| self.context.tell_events(events));
                bytes
            }
        };
        if job.ends_watch() {
            self.shared().services.multi_core.watches.take(self.reader_of(ticket));
        }
        if let Some(ForWaiter { result, .. }) = &job.waiter {
            _ = result.send(Attempted::Ran(Outcome::Answered(answer.bytes)));
            return;
        }
        if job.may_wait() {
            let command = Blocking::new(registry, job.into_batch());
            return blocking::deliver_or_undo(self, Served { ticket, command, bytes: answer.bytes });
        }
        self.note_if_slow(&job);
        self.answer_control(ticket, answer, false);
    }

    /// Adds the keys of a `WATCH` to the watch of its connection, and returns the reply. A key that is watched twice keeps its first version.
    fn add_watches(&mut self, job: &Job, versions: Vec<u64>) -> &'static [u8] {
        let reader = self.reader_of(job.request.ticket);
        if !matches!(job.form, Form::Watch) || self.connection_of(reader).is_none() {
            return OK;
        }
        let watches = &self.shared().services.multi_core.watches;
        let (mut watch, mut new) = (watches.take(reader), job.keys.clone());
        let is_admitted = watches.admit(&mut watch, &mut new);
        for (key, version) in job.keys.iter().zip(versions).filter(|_| is_admitted) {
            watch.keys.entry(key.clone()).or_insert(Seen { version, writes_count: None });
        }
        watches.put(reader, watch);
        if is_admitted { OK } else { REFUSED }
    }

    /// Lets the transaction thread begin the wait of a client whose first attempt has found nothing.
    fn park(&mut self, ticket: Ticket, command: Blocking, timeout_ms: Option<u64>, nothing: Vec<u8>) {
        let client = Client { core: self.id(), ticket };
        if blocking::is_there(self, ticket) {
            self.shared().services.blocked.waiters().newcomers.push(Waiter::new(client, command, timeout_ms, nothing));
            self.show_table_to_thread();
        }
    }

    /// The thread may have handled the end of the client already, so it gets no request that would leave a watch or a waiter behind.
    fn leave_to_thread(&mut self, request: ControlRequest) {
        let is_wanted = match request.control {
            OwnedControl::Together(OwnedTogether::Watch { .. }) => self.connection_of(self.reader_of(request.ticket)).is_some(),
            OwnedControl::Together(OwnedTogether::Call { may_wait: true, .. }) => blocking::is_there(self, request.ticket),
            _ => true,
        };
        if is_wanted {
            self.connection_of(self.reader_of(request.ticket)).into_iter().for_each(redis::blocking::note_left_to_thread);
            self.context.ask(request);
        }
    }

    fn note_if_slow(&mut self, job: &Job) {
        let (took_ns, context) = (self.context.ns.saturating_sub(job.began_ns), &mut self.context);
        let Some(Batch { bytes }) = job.batch().filter(|_| took_ns >= context.slow.least_ns) else { return };
        let words = match job.protocol() {
            Some(_) => SlowCall::of_transaction(batch::names(context.protocol.registry, bytes)),
            None => batch::calls(bytes).flat_map(|(call, words)| with_words(words, call.is_line, SlowCall::kept)).collect(),
        };
        let descriptor = job.request.ticket.descriptor;
        context.slow.note_call(SlowCall { unix_ms: context.now.unix_ms, took_ns, words, descriptor });
    }

    fn reader_of(&self, ticket: Ticket) -> Reader {
        Client { core: self.id(), ticket }.reader()
    }
}

/// The reply to a pop that was not sent. No client gets it.
pub(crate) const CLIENT_GONE: &[u8] = b"-ERR the client has disconnected\r\n";
const OK: &[u8] = b"+OK\r\n";
/// The most running jobs of a core. Their requests do not count against the window of a link.
const RUNNING_COUNT_MAX: usize = 256;
