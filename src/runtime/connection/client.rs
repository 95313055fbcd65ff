//! A conversation with a client: its state, and its replies in the order of the requests.
//!
//! ```text
//!   replies:  | Ready | Waiting (core 1) | Ready | Ready |      only while a reply is awaited; else replies go straight to the output
//! ```
//!
//! Lives here: the state, and the questions about it. Not here: the way of a request (`parse`, `dispatch`).

use super::State;
use super::http::Deadlines;
use super::input::Input;
use super::redis::long_request::LongRequest;
use super::redis::pushes::Pushes;
use super::redis::txn::postponed;
use super::redis::{blocking, pipeline_order};
use super::users::Gate;
use crate::buffer::Buffer;
use crate::command::Reply;
use crate::key::Key;
use crate::limits;
use crate::protocol::resp::Part;
use crate::protocol::{self, Framing, Head, Session, Step, fast_path};
use crate::routing::{ShardId, Ticket};
use crate::runtime::connection::large_value::Receiving;
use crate::runtime::connection::redis::identity::Identity;
use crate::runtime::connection::redis::pubsub::Listening;
use crate::runtime::connection::redis::txn::Transaction;
use crate::runtime::connection::replies::{Replies, SentCommand};
use crate::runtime::context::Context;
use crate::runtime::shared::disk_watermarks::Scope;
use crate::runtime::shared::requests::ChannelRequest;
use crate::time::Timestamp;

/// The state of a conversation with a client.
#[repr(C)] // See `Conversation`.
pub(super) struct ClientState {
    pub input: Input,
    pub session: Session,
    pub replies: Replies,
    /// A Redis client's requests on their way to the sequencer.
    pub staging: Option<Box<pipeline_order::Staging>>,
    pub earlier: pipeline_order::Earlier,
    /// A large value on its way in.
    pub receiving: Option<Box<Receiving>>,
    /// The memory for a long Redis request.
    pub long_request: Option<Box<LongRequest>>,
    /// When its last commands were parsed.
    pub last_command: Timestamp,
    /// The core that the last commands went to, if it is not this one, and how many in a row.
    pub steering: (ShardId, u32),
    pub http: Deadlines,
    pub gate: Gate,
    /// Nothing is parsed until the control plane has answered.
    pub control_pending: bool,
    /// After memcached's `watch`: the client gets log lines, and its input is ignored.
    pub watching: bool,
    /// The control plane sends a long answer in pieces.
    pub dumping: bool,
    /// The next command waits for the end of `CLIENT PAUSE`.
    pub paused: bool,
    /// The next command has let others go first: the waiters for its keys, or the messages for this client.
    pub has_given_way: bool,
    /// The slot of the last `UNSUBSCRIBE`'s reply, which waits until the earlier messages have come.
    pub unsubscribe_slot: Option<u32>,
    /// The command that may wait for a key, which may never come.
    pub key_wait: Option<blocking::KeyWait>,
    /// The state of `MULTI` and `WATCH`.
    pub transaction: Option<Box<Transaction>>,
    /// A transaction whose answer waits for its postponed commands.
    pub unfinished: Option<Box<postponed::Unfinished>>,
    /// The loads that the next request waits for.
    pub preload: Option<Box<super::redis::upstream::Preload>>,
    /// A Redis client's state for ordered databases.
    pub ordered: Option<Box<super::ordered::Memory>>,
    /// Its subscriptions.
    pub listening: Option<Box<Listening>>,
    /// The output that it has not asked for.
    pub pushes: Pushes,
    /// Scope and time of its last request to the control plane.
    pub control_request: (Scope, u64),
    /// The number of that request's command, if its time counts for `INFO commandstats`.
    pub timed_command: Option<u16>,
    /// `CLIENT REPLY` has turned the answer to that request off. Other threads do not look at that.
    pub is_control_quiet: bool,
}

/// The connection that a request came over: the parts of `Connection` that are lent to a client's code.
pub(super) struct Requester<'a> {
    /// Index among the core's connections.
    pub id: u32,
    pub generation: u32,
    pub descriptor: i32,
    pub identity: &'a mut Identity,
}

impl ClientState {
    /// A client with no request under way, at this second of `Context::second`.
    pub fn new(session: Session, input: Input, now: Timestamp, second: u32) -> Self {
        Self {
            input,
            session,
            replies: Replies::default(),
            staging: None,
            earlier: pipeline_order::Earlier::default(),
            receiving: None,
            long_request: None,
            last_command: now,
            steering: (ShardId(0), 0),
            http: Deadlines::new(&session, second),
            gate: Gate::default(),
            control_pending: false,
            watching: false,
            dumping: false,
            paused: false,
            has_given_way: false,
            unsubscribe_slot: None,
            key_wait: None,
            transaction: None,
            unfinished: None,
            preload: None,
            ordered: None,
            listening: None,
            pushes: Pushes::default(),
            control_request: (Scope::Nothing, 0),
            timed_command: None,
            is_control_quiet: false,
        }
    }

    /// The state that operators are shown. `unsent`: output waits for the reader.
    pub fn state(&self, unsent: bool) -> State {
        match () {
            () if self.input.closing => State::Closing,
            () if unsent => State::Writing,
            () if self.watching || self.dumping => State::Watching,
            () if self.control_pending => State::Executing,
            () if self.receiving.is_some() => State::ReadingValue,
            () if !self.replies.is_empty() => State::Elsewhere,
            () if self.input.blocked => State::Pending,
            () if self.session.is_fresh() => State::Fresh,
            () if self.session.is_swallowing() => State::Swallowing,
            () if self.session.awaits_value(&self.input.bytes) => State::ReadingValue,
            () => State::Reading,
        }
    }

    /// Whether every request has been answered into the output.
    pub fn is_drained(&self) -> bool {
        self.replies.is_empty() && !self.control_pending && (self.unfinished.is_none() || self.input.closing)
    }

    /// Whether all answers from elsewhere have come.
    pub fn is_answered(&self) -> bool {
        !self.replies.awaits_any() && !self.control_pending
    }

    /// Whether its command has found nothing, and has a place among the waiters for its keys.
    pub fn is_parked(&self) -> bool {
        self.control_pending && self.key_wait.is_some_and(|wait| wait.is_parked)
    }

    /// Whether the client has a reason to be silent: it waits for log lines, messages or a key.
    pub fn may_idle(&self) -> bool {
        self.watching || self.listening.is_some() || (self.key_wait.is_some() && !self.input.closing)
    }

    /// The core that this conversation belongs to, if its last commands all went to one other core. Only at a request boundary
    /// with nothing pending.
    pub fn belongs_to(&self, identity: &Identity) -> Option<ShardId> {
        let (core, streak) = self.steering;
        (streak >= limits::STEERING_STREAK_MIN && self.is_movable(identity)).then_some(core)
    }

    /// Whether the conversation is at a request boundary, with no state that ties it to this core.
    pub fn is_movable(&self, identity: &Identity) -> bool {
        let movable = self.is_drained()
            && !self.replies.are_gathering()
            && self.receiving.is_none()
            && self.long_request.is_none()
            && !self.input.blocked
            && !self.input.closing;
        let is_known = identity.is_target || identity.tracking.is_some() || self.ordered.is_some();
        movable && self.transaction.is_none() && self.listening.is_none() && !is_known
    }

    /// Key of the request that `fresh` begins with, if it begins one that is all there. Changes nothing.
    #[inline]
    pub fn first_key<'a>(&self, fresh: &'a [u8]) -> Option<Key<'a>> {
        if !self.input.bytes.is_empty() || self.receiving.is_some() || self.input.closing || self.http.applies {
            return None;
        }
        let (mut session, mut batch) = (self.session, fast_path::Batch::new());
        fast_path::parse(&mut session, fresh, 1, &mut batch);
        if let Some(request) = batch.first() {
            return Key::named(request.name, session.database());
        }
        match session.step(fresh) {
            Step::Command { command, .. } => Some(command.key),
            _ => None,
        }
    }

    /// Keeps bytes for a later turn.
    pub fn buffer(&mut self, bytes: &[u8], context: &Context) {
        self.input.keep(bytes);
        self.input.note_receipt(bytes, context);
        self.count_held(context);
    }

    /// Counts the unfinished requests against the core's bound.
    pub fn count_held(&mut self, context: &Context) {
        if self.long_request.as_ref().is_some_and(|request| request.is_reserved()) {
            return self.input.release(context);
        }
        self.input.count_held(self.receiving.as_ref().map_or(0, |receiving| receiving.held_bytes()), context);
    }

    /// The address of the next slot in `replies`.
    #[inline]
    pub fn next_ticket(&self, requester: &Requester<'_>) -> Ticket {
        let &Requester { id, generation, descriptor, .. } = requester;
        Ticket { connection: id, generation, slot: self.replies.next_slot(), descriptor }
    }

    /// A request has gone to another thread: the next slot waits for its answer, and nothing is parsed meanwhile.
    pub fn await_thread(&mut self, head: &Head, scope: Scope, context: &mut Context) {
        if let Head::Resp(head) = head {
            context.commands.count(context.protocol.registry.specs().len() + head.command(), false);
        }
        self.replies.push_waiting(None, None);
        (self.control_pending, self.control_request, self.input.starved_since) = (true, (scope, context.ns), None);
        self.is_control_quiet = head.is_muted();
    }

    /// A request has gone to another core: the next slot waits for its reply.
    #[inline]
    pub fn await_core(&mut self, core: ShardId, sent: SentCommand, part: Option<Part>) {
        self.replies.push_command(sent, part);
        self.note_core(core);
    }

    /// A request was for a key of another core.
    #[inline]
    pub fn note_core(&mut self, core: ShardId) {
        self.steering = (core, if self.steering.0 == core { self.steering.1.saturating_add(1) } else { 1 });
    }

    /// Writes a reply to the output, or keeps it behind the replies that are awaited.
    pub fn answer(&mut self, framing: &Framing<'_>, key: &[u8], reply: &Reply<'_>, output: &mut Buffer) {
        if self.replies.is_empty() {
            let start = output.bytes.len();
            protocol::encode(framing, key, reply, output);
            if let Some(part) = framing.head.part() {
                self.replies.gather(part, start, output);
            }
        } else {
            self.replies.push(framing, key, reply);
        }
    }

    /// Moves the replies whose turn has come to the output.
    #[inline]
    pub fn flush(&mut self, output: &mut Buffer) {
        match self.control_pending {
            _ if self.unfinished.is_some() => postponed::abandon(self, output),
            true => self.replies.flush_ready(output),
            false => self.replies.flush(output),
        }
    }

    /// A piece of a long answer of the control plane, ahead of its end, which the first slot waits for.
    pub fn push_part(&mut self, bytes: Vec<u8>) {
        debug_assert!(self.control_pending);
        self.dumping = true;
        self.replies.push_part(if self.is_control_quiet { Vec::new() } else { bytes });
    }

    /// The control plane has answered: the barrier is lifted.
    pub fn control_answered(&mut self, close: bool) {
        (self.control_pending, self.dumping, self.key_wait, self.timed_command) = (false, false, None, None);
        self.input.closing |= close;
    }

    /// From here on it watches, and what it sends means nothing.
    pub fn start_watching(&mut self, context: &Context) {
        debug_assert!(self.control_pending);
        self.watching = true;
        self.input.bytes = Vec::new();
        self.count_held(context);
    }

    /// Lines that it has not been sent are dropped, and it waits for nobody.
    fn stop_watching(&mut self) {
        (self.watching, self.control_pending, self.input.blocked) = (false, false, false);
        self.replies = Replies::default();
    }

    /// No more requests will come: the client closed its side. What is complete is still answered, up to a command that may wait for a key.
    pub fn end_of_input(&mut self) {
        if self.watching {
            self.stop_watching();
        } else if self.key_wait.is_some() {
            blocking::abandon(self);
        }
        self.input.end();
    }

    /// Ends the client's `WATCH`, tracking and subscriptions on the threads that keep them.
    pub fn forget_others(&mut self, requester: &mut Requester<'_>, context: &Context) {
        if self.transaction.as_ref().is_some_and(|transaction| transaction.watches) {
            context.forget_watched(requester.id, requester.generation);
        }
        let ticket = self.next_ticket(requester);
        if requester.identity.tracking.take().is_some() {
            context.tell_channels(ticket, ChannelRequest::Untrack);
        }
        self.listening.iter_mut().for_each(|listening| listening.end(|request| context.tell_channels(ticket, request)));
    }
}
