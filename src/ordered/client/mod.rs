//! Queues the requests of this node's clients, one queue for each Raft group, and sends them to the leader until it replies.
//!
//! ```text
//!   floor --> | sent | sent | sent | not yet | not yet |        a new leader, or a new link, gets all of them again, from the first
//! ```
//!
//! So the requests of one connection to one group keep their order, and none takes effect twice (`state_machine::sessions`).
//! The node that sends a request is its *origin*. The *floor* is the number of the origin's oldest request without a reply.
//!
//! Submodules, in reading order: `tasks` runs commands that take several requests, `scan` walks over all keys of a database,
//! and `blocking` queues the clients of BLPOP and its relatives.
//!
//! Lives here: request numbers, retransmission and timeouts. Not here: request bodies (`state_machine::request`), which node
//! leads (`consensus::peers`).

mod blocking;
mod scan;
mod tasks;

use std::collections::VecDeque;

use self::blocking::Waiters;
pub(crate) use self::scan::Walk;
pub(crate) use self::tasks::{Confirmation, Notice, Task};
use self::tasks::{Outbox, Purpose, Tasks};
use super::consensus::group::Group;
use super::consensus::host::Host;
use super::consensus::wire::{Message, Request};
use super::places::groups_in;
use super::state_machine::request::{self, Outcome, scripts};
use crate::call::scripts::Texts;
use crate::routing::{ShardId, Ticket};
use crate::time::Monotonic;

/// The destination of a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Client {
    /// The core of the connection.
    pub core: ShardId,
    /// The slot for the reply on that core.
    pub ticket: Ticket,
}

impl Client {
    /// Returns a number that is equal for all requests of one connection.
    fn tag(self) -> u32 {
        u32::from(self.core.0) << 22 ^ self.ticket.connection
    }
}

/// The weaker guarantees that a client accepts. The default is linearizability.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Wishes {
    /// This node's replica may answer a read, however stale it is.
    pub may_be_stale: bool,
    /// A write is acknowledged once the leader has executed it, before a quorum has it.
    pub is_hasty: bool,
}

/// Replies for clients, stored back to back.
#[derive(Default)]
pub struct Answers {
    clients: Vec<(Client, usize)>,
    bytes: Vec<u8>,
    outbox: Outbox,
}

impl Answers {
    /// Adds the outcome of a client's command.
    pub(super) fn push(&mut self, client: Client, outcome: &[u8]) {
        let outcome = Outcome::read(outcome);
        self.clients.push((client, outcome.text().len()));
        self.bytes.extend_from_slice(outcome.text());
        if let Outcome::Published(events, _) = outcome {
            self.outbox.tell(client, Notice::Published(events));
        }
    }

    /// Takes the notices, which the cores must receive before the replies.
    pub(crate) fn take_notices(&mut self) -> Vec<(Client, Notice)> {
        std::mem::take(&mut self.outbox.notices)
    }

    /// Passes all replies to `take`, in order, and removes them.
    pub fn drain(&mut self, mut take: impl FnMut(Client, &[u8])) {
        let mut rest = &self.bytes[..];
        for (client, length) in self.clients.drain(..) {
            take(client, rest.split_off(..length).unwrap_or_default());
        }
        self.bytes.clear();
        self.bytes.shrink_to(KEPT_BYTES_MAX);
    }
}

pub(super) struct Outstanding {
    queues: Vec<Queue>,
    /// Groups whose queue may have something to send.
    unsent: u64,
    /// The total length of all queued bodies.
    pub bytes: usize,
    pub answers: Answers,
    /// Requests that have timed out since the start.
    pub failed_count: u64,
    tasks: Tasks,
    waiters: Waiters,
}

#[derive(Default)]
struct Queue {
    asked: VecDeque<Asked>,
    /// The number of requests that have left the queue. The first queued request has the next number.
    done_count: u64,
    /// The last floor that was sent to the leader.
    told_floor: u64,
    sent_count: usize,
    sent_bytes: usize,
    /// The time at which all requests are sent again, unless a reply arrives first.
    repeat_at: Monotonic,
    /// The time at which the group's leader, or the link to it, last changed.
    changed_at: Monotonic,
    /// The requests up to this number are sent with the texts of their scripts.
    last_with_texts: u64,
}

struct Asked {
    client: Client,
    purpose: Purpose,
    body: Box<[u8]>,
    is_hasty: bool,
    /// The scripts that the body names by their SHA, in case the leader lacks one.
    texts: Texts,
    deadline: Monotonic,
    was_sent: bool,
    /// The length of the body as it was last sent.
    sent_bytes: usize,
}

impl Asked {
    fn new(client: Client, purpose: Purpose, body: Box<[u8]>, at: Monotonic) -> Self {
        let deadline = at + TIMEOUT_MS;
        Self { client, purpose, body, is_hasty: false, texts: Texts::default(), deadline, was_sent: false, sent_bytes: 0 }
    }
}

impl Outstanding {
    pub fn new(groups_count: u8) -> Self {
        let queues = (0..groups_count).map(|_| Queue { told_floor: 1, ..Queue::default() }).collect();
        let (answers, tasks, waiters) = Default::default();
        Self { queues, unsent: 0, bytes: 0, answers, failed_count: 0, tasks, waiters }
    }

    pub fn push(&mut self, group: &Group, client: Client, body: &[u8], is_hasty: bool, at: Monotonic) {
        let texts = scripts::texts_of(body, &group.machine.engine);
        self.enqueue(group.number, Asked { is_hasty, texts, ..Asked::new(client, Purpose::Client, body.into(), at) });
    }

    fn enqueue(&mut self, group: u8, asked: Asked) {
        self.bytes += asked.body.len();
        self.queues[usize::from(group)].asked.push_back(asked);
        self.unsent |= 1 << group;
    }

    pub fn begin(&mut self, client: Client, task: Task, host: &Host) {
        let outbox = &mut self.answers.outbox;
        match task {
            Task::Wait(home, command) => self.waiters.begin(client, home, command, (host.now, host.at), outbox),
            Task::Unblock { waiter, is_error } => self.waiters.unblock(waiter, (client, is_error), outbox),
            Task::PutBack(home, command) => blocking::put_back(client, home, &command, outbox),
            Task::Watch(home, names) => self.tasks.watch(client, home, names, outbox),
            Task::Walk(walk) => self.tasks.walk(client, walk, outbox),
            Task::Confirm(confirmation) => self.tasks.confirm(client, confirmation, outbox),
        }
    }

    /// Whether `send` has something to do.
    pub fn has_unsent(&self) -> bool {
        self.unsent != 0 || self.waiters.has_due() || !self.answers.outbox.requests.is_empty()
    }

    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Whether a connection waits for a reply from this group.
    pub fn has_from(&self, group: u8, client: Client) -> bool {
        self.queues[usize::from(group)].asked.iter().any(|asked| asked.client.tag() == client.tag())
    }

    /// Takes the reply to the first queued request. Any other reply is a duplicate, or will come again. The number 0 is a
    /// wake-up for an awaited key.
    pub fn handle_answer(&mut self, group: u8, number: u64, answer: &[u8], at: Monotonic) {
        let queue = &mut self.queues[usize::from(group)];
        if number == queue.done_count + 1 {
            // Replies to earlier requests arrive after an `Again`, and must not postpone its retransmission.
            if queue.repeat_at != Monotonic::LONG_AGO {
                queue.repeat_at = at + REPEAT_MS;
            }
            self.pop(group).into_iter().for_each(|asked| self.conclude(group, asked, answer));
        } else if let (0, Ok(hash)) = (number, answer.try_into().map(u64::from_le_bytes)) {
            self.waiters.wake(group, hash..=hash);
        }
    }

    fn conclude(&mut self, group: u8, Asked { client, purpose, body, .. }: Asked, outcome: &[u8]) {
        let (outbox, changed_at) = (&mut self.answers.outbox, self.queues[usize::from(group)].changed_at);
        match purpose {
            Purpose::Client => self.answers.push(client, outcome),
            Purpose::Task(id) => self.tasks.handle(id, (group, changed_at), &Outcome::read(outcome), outbox),
            Purpose::Try(turn) => self.waiters.handle_try(turn, &Outcome::read(outcome), outbox),
            Purpose::Look(line) => self.waiters.handle_look(&line, &Outcome::read(outcome), outbox),
            Purpose::PutBack(tries) => blocking::handle_put_back((client, group, body), tries, &Outcome::read(outcome), outbox),
        }
    }

    /// The leader has skipped requests: schedules their retransmission.
    pub fn handle_again(&mut self, group: u8) {
        self.queues[usize::from(group)].repeat_at = Monotonic::LONG_AGO;
    }

    /// The leader lacks a script. The later requests probably need it too, or others that it lacks.
    pub fn handle_needs_texts(&mut self, group: u8) {
        let queue = &mut self.queues[usize::from(group)];
        queue.last_with_texts = queue.done_count + queue.asked.len() as u64;
        self.repeat(group);
    }

    fn pop(&mut self, group: u8) -> Option<Asked> {
        let queue = &mut self.queues[usize::from(group)];
        let asked = queue.asked.pop_front()?;
        queue.done_count += 1;
        if queue.sent_count > 0 {
            queue.sent_count -= 1;
            queue.sent_bytes -= asked.sent_bytes;
        }
        self.bytes -= asked.body.len();
        self.unsent |= u64::from(queue.sent_count < queue.asked.len()) << group;
        Some(asked)
    }

    /// Handles a new leader, or a new link to the leader, of these groups. Sends all requests again, and wakes all waiters
    /// because the leader knows no awaited key.
    pub fn rewind(&mut self, groups: u64) {
        for group in groups_in(groups) {
            if let Some(queue) = self.queues.get_mut(usize::from(group)) {
                // `send` replaces this with the current time.
                queue.changed_at = Monotonic::NEVER;
                self.repeat(group);
                self.waiters.wake(group, 0..=u64::MAX);
            }
        }
    }

    fn repeat(&mut self, group: u8) {
        let queue = &mut self.queues[usize::from(group)];
        (queue.sent_count, queue.sent_bytes) = (0, 0);
        self.unsent |= 1 << group;
    }

    pub fn send(&mut self, groups: &[Group], host: &mut Host) {
        self.waiters.start_tries(&mut self.answers.outbox);
        for (client, group, purpose, body) in std::mem::take(&mut self.answers.outbox.requests) {
            self.enqueue(group, Asked::new(client, purpose, body, host.at));
        }
        for group in groups_in(std::mem::take(&mut self.unsent)) {
            self.give_up_overdue(group, host);
            let queue = &mut self.queues[usize::from(group)];
            queue.changed_at = host.at.min(queue.changed_at);
            queue.send(&groups[usize::from(group)], host);
        }
    }

    pub fn tick(&mut self, host: &mut Host) {
        self.waiters.tick(host.at, &mut self.answers.outbox);
        self.tasks.tick(host.at, &mut self.answers.outbox);
        for group in 0..self.queues.len() as u8 {
            self.give_up_overdue(group, host);
            let queue = &mut self.queues[usize::from(group)];
            let floor = queue.done_count + 1;
            if queue.told_floor < floor
                && let Some(leader) = host.peers.leader(group)
            {
                queue.told_floor = floor;
                host.peers.send(leader, group, &Message::Done { origin: host.options.origin, floor });
            }
            if queue.sent_count > 0 && queue.repeat_at <= host.at {
                self.repeat(group);
            }
        }
    }

    /// Fails the requests that have timed out. It also runs before each send: a process that was paused must not repeat a
    /// request whose session has expired.
    fn give_up_overdue(&mut self, group: u8, host: &mut Host) {
        while self.queues[usize::from(group)].asked.front().is_some_and(|asked| asked.deadline <= host.at)
            && let Some(asked) = self.pop(group)
        {
            self.failed_count += u64::from(!matches!(asked.purpose, Purpose::Look(_)));
            let outcome = request::give_up(&asked.body, asked.was_sent, &mut host.scratch);
            self.conclude(group, asked, &outcome);
        }
    }
}

impl Queue {
    /// Sends the requests that fit into the window, if the group has a leader.
    fn send(&mut self, group: &Group, host: &mut Host) {
        let Some(leader) = host.peers.leader(group.number) else { return };
        let (origin, floor) = (host.options.origin, self.done_count + 1);
        let asks_for_texts = host.peers.beacon(leader, host.at).is_some_and(|beacon| beacon.asks_for_texts);
        if self.sent_count == 0 {
            self.repeat_at = host.at + REPEAT_MS;
        }
        while self.sent_bytes < WINDOW_BYTES
            && let Some(asked) = self.asked.get_mut(self.sent_count)
        {
            let number = floor + self.sent_count as u64;
            let has_texts = !asked.texts.is_empty();
            let needs_texts = has_texts && (number <= self.last_with_texts || !asks_for_texts);
            let with_texts =
                needs_texts.then(|| scripts::with_texts(&asked.body, &asked.texts, &group.machine.engine)).flatten();
            let (body, can_add_texts) = (with_texts.as_deref().unwrap_or(&asked.body), has_texts && !needs_texts);
            let request =
                Request { origin, number, floor, client: asked.client.tag(), is_hasty: asked.is_hasty, body, can_add_texts };
            asked.was_sent |= host.peers.send(leader, group.number, &Message::Request(request));
            asked.sent_bytes = body.len();
            (self.sent_count, self.sent_bytes, self.told_floor) = (self.sent_count + 1, self.sent_bytes + body.len(), floor);
        }
    }
}

/// The timeout of a request that waits for a quorum, in milliseconds.
const TIMEOUT_MS: u64 = 5000;
/// Requests are sent again when the leader has not replied for this long, in milliseconds.
const REPEAT_MS: u64 = 1000;
/// The limit on unanswered bodies in flight to one group's leader, in bytes. Heartbeats share the link with them.
const WINDOW_BYTES: usize = 512 << 10;
/// Memory that is kept for the next replies, in bytes.
const KEPT_BYTES_MAX: usize = 256 << 10;
