//! One client's conversation: bytes in, commands out to their cores, replies in the order of the requests.
//!
//! ```text
//!   received bytes --> (input: what was cut) --> Session::step --> batch of up to 16 --> prepare --> execute
//!                                                                                     |
//!   replies:  | Ready | Waiting (core 1) | Ready | Ready |   <------------------------+
//!                ^ first slot                          only while something waits; else replies go straight to the output
//! ```
//!
//! Back-pressure: a conversation is *blocked* when its output is full, a link is full, no memory is free, or a control request is
//! under way. It then keeps its unparsed bytes, and whoever owns the socket stops reading and calls `receive` again later.
//!
//! Lives here: the conversation, without I/O. Not here: sockets (`pump`, `streams`), the links themselves (`core`).

use std::sync::atomic::Ordering::Relaxed;

use arrayvec::ArrayVec;

use super::client::Identity;
use super::context::{ChannelRequest, Context, ControlRequest, OwnedControl, Pause};
use super::listener::FULL;
use super::listening::Listening;
use super::mesh::record::ReplyBytes;
use super::peer_socket::Peer;
use super::receiving::Receiving;
use super::replies::{Replies, Sent};
use super::transaction::Transaction;
use crate::buffer::Buffer;
use crate::cluster::Origin;
use crate::command::{Call, Command, Control, Error, Reply, Together, Value, Verb};
use crate::key::Key;
use crate::latency::Kind;
use crate::limits;
use crate::metrics::Counters;
use crate::observe::Client;
use crate::peer::handshake::MAGIC;
use crate::protocol::http::GivenUp;
use crate::protocol::resp::Told;
use crate::protocol::{self, Framing, Head, Session, Step};
use crate::routing::Ticket;
use crate::routing::{Place, ShardId};
use crate::time::{Monotonic, Timestamp};
use crate::version::Version;

mod bodies;
mod crowding;
mod nodes;
pub mod redis;
mod state;
pub(crate) mod waiting;

pub use state::State;

/// The state of one client's conversation.
pub struct Connection {
    /// Tells this connection from earlier ones with the same index.
    pub generation: u32,
    /// Its socket's descriptor, by which operators know it; -1 without a socket.
    pub descriptor: i32,
    /// Output waits for the reader to take it. Told by who owns the socket.
    pub unsent: bool,
    session: Session,
    /// Bytes received and not yet parsed.
    input: Vec<u8>,
    /// Least length of `input` with which another step can be made.
    needed: usize,
    replies: Replies,
    receiving: Option<Box<Receiving>>,
    /// It speaks HTTP, or may do so: it has deadlines.
    http: bool,
    /// The client is in the middle of an HTTP request.
    midway: bool,
    /// Since when it is, or is not, in seconds of `Context::second`.
    since_s: u32,
    /// Length of the body that is dropped, as it was when the client came to be midway.
    swallowed_bytes: usize,
    /// What the client still sends is to be read and dropped before the socket is closed.
    lingers: bool,
    control_pending: bool,
    /// The command that may wait for a key, which may never come.
    key_wait: Option<waiting::KeyWait>,
    /// The waiters for the keys of the next command have had their turn.
    has_given_way: bool,
    /// It waits for the end of `CLIENT PAUSE`.
    paused: bool,
    /// Bytes that it was told unasked since its reader last took everything.
    unread_bytes: usize,
    /// It watches: nothing that it sends is looked at any more.
    watching: bool,
    /// It is being sent a long answer in pieces.
    dumping: bool,
    closing: bool,
    blocked: bool,
    /// The client closed its side; what is complete is still answered.
    ended: bool,
    /// Bytes of `input` that are counted in `Context::held_bytes`.
    held: usize,
    /// Since when a command waits for memory.
    starved_since: Option<Monotonic>,
    /// Nothing was received so far here.
    unread: bool,
    /// When its last commands were parsed.
    last_command: Timestamp,
    /// There are as many clients as may be: whoever this is must be a node.
    pub only_peers: bool,
    /// A node that calls from an address that no node of the table has, as far as is known.
    is_stranger: bool,
    /// The other side is a node.
    peer: Option<Box<Peer>>,
    /// What a Redis client has queued, or watches.
    transaction: Option<Box<Transaction>>,
    /// What it is called.
    pub identity: Identity,
    /// What it listens to.
    listening: Option<Box<Listening>>,
    /// The core that the last commands went to, if it is not this one, and how many in a row.
    steering: (ShardId, u32),
}

/// What a conversation wants of its socket after some bytes were handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    /// More bytes.
    Read,
    /// No more bytes for now; call `receive` again, with none, in a later turn.
    Blocked,
    /// Nothing more is read; close when `Connection::is_drained` and the output was sent.
    Closing,
}

/// Why parsing stopped.
enum Stop {
    Incomplete(usize),
    Blocked,
    Body { head: usize, body: usize, tail: usize },
    Chunked { head: usize },
    Close,
}

impl Stop {
    /// Why parsing stops in front of what such a step tells; `None` for a step that is a request.
    fn before(step: &Step<'_>) -> Option<Self> {
        Some(match *step {
            Step::Incomplete { needed } => Self::Incomplete(needed),
            Step::Body { head, body, tail } => Self::Body { head, body, tail },
            Step::Chunked { head } => Self::Chunked { head },
            _ => return None,
        })
    }
}

/// What became of one command.
enum Outcome {
    Done,
    Blocked,
}

/// One step made ahead of execution.
struct Planned<'a> {
    before: protocol::Mark,
    offset_before: usize,
    step: Step<'a>,
}

impl Connection {
    /// A new conversation.
    pub fn new(generation: u32, options: protocol::Options, now: Timestamp) -> Self {
        Self {
            generation,
            descriptor: -1,
            unsent: false,
            session: Session::new(options),
            input: Vec::new(),
            needed: 1,
            replies: Replies::default(),
            receiving: None,
            http: false,
            midway: false,
            since_s: 0,
            swallowed_bytes: 0,
            lingers: false,
            control_pending: false,
            key_wait: None,
            has_given_way: false,
            paused: false,
            unread_bytes: 0,
            watching: false,
            dumping: false,
            closing: false,
            blocked: false,
            ended: false,
            held: 0,
            starved_since: None,
            unread: true,
            last_command: now,
            only_peers: false,
            is_stranger: false,
            peer: None,
            transaction: None,
            identity: Identity::default(),
            listening: None,
            steering: (ShardId(0), 0),
        }
    }

    /// Bytes that wait to be parsed.
    pub fn input_bytes(&self) -> usize {
        self.input.len()
    }

    /// Whether the socket of this blocked conversation is to be read on. A client that waits for a key is read, or its end would not be seen.
    pub(crate) fn takes_input(&self) -> bool {
        self.input.len() <= limits::INPUT_PAUSE_BYTES || (self.is_parked() && !self.unsent)
    }

    /// Whether the conversation cannot go on by itself.
    pub fn is_blocked(&self) -> bool {
        self.blocked
    }

    /// Whether it waits for the control plane's answer only: no use in trying again before.
    pub fn waits_for_control(&self) -> bool {
        self.control_pending
    }

    /// Whether every request has been answered into the output.
    pub fn is_drained(&self) -> bool {
        self.replies.is_empty() && !self.control_pending && self.peer.as_ref().is_none_or(|peer| peer.is_drained())
    }

    /// Whether another node closes it, because it was told that this one ends.
    pub fn is_closed_by_node(&self) -> bool {
        self.peer.as_ref().is_some_and(|peer| peer.is_ending())
    }

    /// Whether it ends when it is drained.
    pub fn is_closing(&self) -> bool {
        self.closing
    }

    /// No more requests will come: the client closed its side. What is complete is still answered, up to a command that may wait for a key.
    pub fn end_of_input(&mut self) {
        self.ended = true;
        if self.watching {
            self.stop_watching();
        } else if self.key_wait.is_some() {
            waiting::abandon(self);
        }
        self.closing |= !self.blocked;
    }

    /// From here on it watches, and what it sends means nothing.
    pub fn start_watching(&mut self, context: &Context) {
        debug_assert!(self.control_pending);
        self.watching = true;
        self.input = Vec::new();
        self.count_held(context);
    }

    /// Whether it watches.
    pub fn is_watching(&self) -> bool {
        self.watching
    }

    /// Whether it watches, or waits for a key: nothing is owed to it when the node ends.
    pub fn is_owed_nothing(&self) -> bool {
        self.watching || self.paused || self.is_parked()
    }

    /// The number of the command with which it waits for a key, if it does.
    pub fn key_waiter(&self) -> Option<u16> {
        self.key_wait.filter(|_| self.control_pending).map(|wait| wait.number)
    }

    /// Whether its command has found nothing, and has a place among the waiters for its keys.
    pub(crate) fn is_parked(&self) -> bool {
        self.control_pending && self.key_wait.is_some_and(|wait| wait.is_parked)
    }

    /// Lines that it has not been sent are dropped, and it waits for nobody.
    fn stop_watching(&mut self) {
        (self.watching, self.control_pending, self.blocked) = (false, false, false);
        self.replies = Replies::default();
    }

    /// The core that this conversation belongs to, if its last commands all went to one other core. Only at a request boundary
    /// with nothing pending.
    pub fn belongs_to(&self) -> Option<ShardId> {
        if let Some(peer) = &self.peer {
            return peer.belongs_to();
        }
        let (core, streak) = self.steering;
        let settled = streak >= limits::STEERING_STREAK_MIN;
        let movable =
            self.is_drained() && !self.replies.are_gathering() && self.receiving.is_none() && !self.blocked && !self.closing;
        let is_known = self.identity.is_target || self.identity.tracking.is_some();
        let movable = movable && self.transaction.is_none() && self.listening.is_none() && !is_known;
        (settled && movable).then_some(core)
    }

    /// The parts that move to another core.
    pub fn into_parts(mut self) -> (Session, Vec<u8>, Option<Box<Peer>>) {
        (self.session, std::mem::take(&mut self.input), self.peer.take())
    }

    /// This conversation with what it had on another core, at this second of `Context::second`.
    pub fn with_parts(self, session: Session, input: Vec<u8>, peer: Option<Box<Peer>>, second: u32) -> Self {
        Self { http: session.is_http(), since_s: second, session, input, peer, ..self }
    }

    /// What it is at.
    pub fn state(&self) -> State {
        match () {
            () if self.peer.is_some() => State::Peer,
            () if self.closing => State::Closing,
            () if self.unsent => State::Writing,
            () if self.watching || self.dumping => State::Watching,
            () if self.control_pending => State::Executing,
            () if self.receiving.is_some() => State::ReadingValue,
            () if !self.replies.is_empty() => State::Elsewhere,
            () if self.blocked => State::Pending,
            () if self.session.is_fresh() => State::Fresh,
            () if self.session.is_swallowing() => State::Swallowing,
            () if self.session.awaits_value(&self.input) => State::ReadingValue,
            () => State::Reading,
        }
    }

    /// The name of a Redis client's last command.
    pub(crate) fn command_name(&self) -> Option<&'static str> {
        self.session.command_name()
    }

    /// What others are told of it, if it speaks RESP.
    pub fn told(&self) -> Option<Told> {
        self.session.told()
    }

    /// When its last commands were parsed, or it was made.
    pub fn last_command(&self) -> Timestamp {
        self.last_command
    }

    /// Whether a node has just called from an address that no node of the table has, as far as is known. Told once.
    pub fn take_stranger(&mut self) -> bool {
        std::mem::take(&mut self.is_stranger)
    }

    /// The node on the other side, if it is one.
    pub fn peer(&mut self) -> Option<&mut Peer> {
        self.peer.as_deref_mut()
    }

    /// Whether this is a conversation with a node.
    pub fn is_peer(&self) -> bool {
        self.peer.is_some()
    }

    /// After how many silent seconds it is closed, where clients are after `client_s`; 0 for never.
    pub fn patience_s(&self, client_s: u32) -> u32 {
        match &self.peer {
            None if self.watching || self.listening.is_some() || (self.key_wait.is_some() && !self.closing) => 0,
            None if self.only_peers => limits::PEER_STALL_S_MAX,
            None => client_s,
            Some(peer) if peer.is_midway() && !self.blocked => limits::PEER_STALL_S_MAX,
            Some(_) => 0,
        }
    }

    /// Whether what the client still sends is to be read and dropped before its socket is closed, or it might lose the answer.
    pub fn lingers(&self) -> bool {
        self.lingers
    }

    /// Whether an HTTP client has been silent, or slow with its request, for longer than it may.
    pub fn is_overdue(&self, second: u32) -> bool {
        if !self.http || self.closing || self.blocked || self.unsent || !self.session.is_http() || !self.is_drained() {
            return false;
        }
        let body_bytes = match &self.receiving {
            Some(receiving) => receiving.known_bytes(),
            None if self.session.awaits_value(&self.input) => self.needed,
            None => self.swallowed_bytes,
        };
        let patience_s = match self.midway {
            true => limits::HTTP_REQUEST_S_MAX.saturating_add((body_bytes / limits::HTTP_BODY_BYTES_PER_S) as u32),
            false => limits::HTTP_IDLE_S_MAX,
        };
        second > self.since_s.saturating_add(patience_s)
    }

    /// Ends the conversation with an HTTP client that is overdue: with words, if it is in the middle of a request.
    pub fn time_out(&mut self, counters: &mut Counters, output: &mut Buffer) {
        if self.midway {
            self.session.give_up(GivenUp::Late, output);
            self.lingers = true;
            counters.http_late += 1;
        } else {
            counters.idle_kicks += 1;
        }
        (self.receiving, self.input) = (None, Vec::new());
        self.closing = true;
    }

    /// Whether its socket is closed where its reader takes nothing for `limits::HTTP_IDLE_S_MAX`.
    pub fn is_http(&self) -> bool {
        self.http
    }

    /// Notes since when the client is in the middle of a request, or is not.
    #[cold]
    fn note_progress(&mut self, context: &mut Context) {
        context.serves_http = true;
        let is_midway = self.receiving.is_some() || !self.input.is_empty() || self.session.is_swallowing();
        if !is_midway || !self.midway || self.blocked {
            self.since_s = context.second();
            self.swallowed_bytes = self.session.swallowed_bytes() as usize;
        }
        self.midway = is_midway;
    }

    /// Keeps bytes for later, because the output of earlier ones is not out yet.
    pub fn buffer(&mut self, bytes: &[u8], context: &Context) {
        // Exactly: doubling would cost up to as much again, for every connection that waits.
        self.input.reserve_exact(bytes.len());
        self.input.extend_from_slice(bytes);
        self.blocked = true;
        self.needed = 0;
        self.count_held(context);
    }

    /// Counts the input against what the core may hold.
    fn count_held(&mut self, context: &Context) {
        let bytes = self.input.len() + self.receiving.as_ref().map_or(0, |receiving| receiving.held_bytes());
        let held = if bytes > limits::INPUT_KEPT_BYTES_MAX { bytes } else { 0 };
        if held != self.held {
            context.held_bytes.update(|total| total + held - self.held);
            crowding::count_input(self.held, held);
            self.held = held;
        }
    }

    /// Takes what this connection holds out of the count, because it ends or moves.
    pub fn release(&mut self, id: u32, context: &Context) {
        self.forget_others(id, context);
        waiting::withdraw(self, context);
        context.held_bytes.update(|total| total - self.held);
        crowding::count_input(self.held, 0);
        self.held = 0;
    }

    /// Nobody watches keys for it any more, and it listens to nothing.
    fn forget_others(&mut self, id: u32, context: &Context) {
        if self.transaction.as_ref().is_some_and(|transaction| transaction.watches) {
            context.forget_watched(id, self.generation);
        }
        let ticket = self.next_ticket(id);
        if self.identity.tracking.take().is_some() {
            context.tell_channels(ticket, ChannelRequest::Untrack);
        }
        self.listening.iter_mut().for_each(|listening| listening.end(|request| context.tell_channels(ticket, request)));
    }

    /// Key of the request that `fresh` begins with, if it begins one that is all there. Changes nothing.
    pub fn first_key<'a>(&self, fresh: &'a [u8]) -> Option<Key<'a>> {
        if !self.input.is_empty() || self.receiving.is_some() || self.closing || self.peer.is_some() || self.http {
            return None;
        }
        let mut session = self.session;
        match session.step(fresh) {
            Step::Command { command, .. } => Some(command.key),
            _ => None,
        }
    }

    /// Handles `fresh` bytes behind what is waiting. Replies that are due go to `output`.
    pub fn receive(&mut self, id: u32, fresh: &[u8], context: &mut Context, output: &mut Buffer) -> Flow {
        if self.closing {
            return Flow::Closing;
        }
        let is_of_node = |fresh: &[u8]| context.peer_setup.is_some() || fresh.starts_with(&MAGIC);
        if self.peer.is_some() || (self.unread && fresh.first() == Some(&MAGIC[0]) && is_of_node(fresh)) {
            return nodes::receive(self, id, fresh, context);
        }
        let first = self.unread && !(fresh.is_empty() && self.input.is_empty());
        self.unread &= !first;
        if self.only_peers {
            context.shard.counters.rejected_connections += 1;
            output.put(FULL);
            self.closing = true;
            return Flow::Closing;
        }
        if self.watching {
            return Flow::Blocked;
        }
        if self.control_pending {
            return self.receive_pending(fresh, context, output);
        }
        self.blocked = false;
        let undecided = self.session.is_fresh();
        if undecided || self.http {
            self.session.set_moment(context.now.seconds().0, context.mesh.shared.leaving.load(Relaxed));
        }
        let output_start = output.total_bytes();
        let (bytes_start, bodies_start) = (output.bytes.len(), output.bodies.len());
        if self.input.is_empty() {
            let consumed = self.advance(id, fresh, context, output, output_start);
            if self.closing {
                self.lingers |= self.session.is_http() && consumed < fresh.len();
            } else if consumed < fresh.len() {
                self.input.extend_from_slice(&fresh[consumed..]);
            }
        } else {
            self.input.extend_from_slice(fresh);
            if self.input.len() >= self.needed {
                let mut input = std::mem::take(&mut self.input);
                let consumed = self.advance(id, &input, context, output, output_start);
                input.drain(..consumed);
                self.lingers |= self.session.is_http() && self.closing && !input.is_empty();
                if input.capacity() > limits::INPUT_SHORT_BYTES && input.len() < input.capacity() / 4 {
                    input.shrink_to_fit();
                }
                if !input.is_empty() || input.capacity() <= limits::INPUT_KEPT_BYTES_MAX {
                    self.input = input;
                }
            }
        }
        if !self.control_pending {
            self.replies.close_batch(output, bytes_start, bodies_start);
        }
        self.http |= undecided && self.session.is_http();
        if self.http {
            self.note_progress(context);
        }
        if self.blocked {
            self.needed = 0;
            self.count_held(context);
            return Flow::Blocked;
        }
        if !self.closing {
            crowding::refuse_long_request(self, context, output);
        }
        self.closing |= self.ended;
        if self.closing { Flow::Closing } else { Flow::Read }
    }

    /// As `receive`, while the control plane has not answered.
    #[cold]
    fn receive_pending(&mut self, fresh: &[u8], context: &Context, output: &mut Buffer) -> Flow {
        self.buffer(fresh, context);
        waiting::bound_input(self, context, output);
        Flow::Blocked
    }

    /// Parses and executes from the front of `input`; returns how much was used up.
    fn advance(&mut self, id: u32, input: &[u8], context: &mut Context, output: &mut Buffer, output_start: usize) -> usize {
        let mut at = 0;
        loop {
            if self.receiving.is_some() {
                at += bodies::fill(self, &input[at..], context);
                match bodies::finish(self, id, context, output) {
                    Some(Outcome::Done) => {}
                    Some(Outcome::Blocked) => {
                        self.blocked = true;
                        return at;
                    }
                    // More words behind the value have come already.
                    None if at < input.len() => continue,
                    None => {
                        self.needed = 1;
                        return at;
                    }
                }
            }
            match self.parse(id, input, &mut at, context, output, output_start) {
                Stop::Incomplete(needed) => {
                    self.needed = needed;
                    return at;
                }
                Stop::Blocked => {
                    self.blocked = true;
                    return at;
                }
                Stop::Close => {
                    self.closing = true;
                    self.lingers = self.session.is_cut_short();
                    context.shard.counters.http_refused += u64::from(self.session.has_refused());
                    return at;
                }
                Stop::Body { head, body, tail } => {
                    self.receiving = Some(Box::new(Receiving::new(&input[at..at + head], body, tail)));
                    self.midway = false;
                    at += head;
                }
                Stop::Chunked { head } => {
                    let bytes_max = self.session.options().item_bytes_max as usize;
                    self.receiving = Some(Box::new(Receiving::chunked(&input[at..at + head], bytes_max)));
                    self.midway = false;
                    at += head;
                }
            }
        }
    }

    /// Steps over whole requests in batches: parse up to 16, let the engine prefetch, execute in order.
    fn parse(
        &mut self,
        id: u32,
        input: &[u8],
        at: &mut usize,
        context: &mut Context,
        output: &mut Buffer,
        output_start: usize,
    ) -> Stop {
        loop {
            let mut batch: ArrayVec<Planned<'_>, { limits::BATCH_COMMANDS_MAX }> = ArrayVec::new();
            let (mut stop, mut end) = (None, *at);
            while !batch.is_full() && stop.is_none() {
                // Made in its place: a step is long, and a move of it is a copy.
                batch.push(Planned { before: self.session.mark(), offset_before: end, step: self.session.step(&input[end..]) });
                let (consumed, is_request) = match &batch[batch.len() - 1].step {
                    Step::Command { consumed, .. } => (*consumed, true),
                    Step::Reply { consumed, close, .. } => {
                        stop = close.then_some(Stop::Close);
                        (*consumed, true)
                    }
                    Step::Control { consumed, .. } => {
                        stop = Some(Stop::Blocked);
                        (*consumed, true)
                    }
                    Step::Skip { consumed } => (*consumed, false),
                    step => {
                        stop = Stop::before(step);
                        (0, false)
                    }
                };
                end += consumed;
                batch.truncate(batch.len() - usize::from(!is_request));
            }
            self.last_command = if batch.is_empty() { self.last_command } else { context.now };
            self.midway &= batch.is_empty();
            if batch.len() > 1 {
                context.shard.prepare(batch.iter().filter_map(|planned| planned.step.key()));
            }
            let is_unusual = (context.pause != Pause::No || context.slow.is_exact()) && self.session.is_resp();
            for planned in &batch {
                let full = output.total_bytes() - output_start >= context.output_bytes_max();
                if full
                    || self.control_pending
                    || self.replies.are_enough()
                    || (is_unusual && redis::pause(self, &planned.step, context))
                    || matches!(self.take_step(id, &planned.step, context, output), Outcome::Blocked)
                {
                    self.session.return_to(planned.before);
                    *at = planned.offset_before;
                    return Stop::Blocked;
                }
                if is_unusual && !self.control_pending {
                    context.note_exactly(&input[planned.offset_before..], self.descriptor);
                }
            }
            *at = end;
            if self.control_pending {
                return Stop::Blocked;
            }
            // Behind a question that was answered at once, it goes on.
            if let Some(stop) = stop.filter(|stop| !matches!(stop, Stop::Blocked)) {
                return stop;
            }
        }
    }

    #[inline]
    fn take_step(&mut self, id: u32, step: &Step<'_>, context: &mut Context, output: &mut Buffer) -> Outcome {
        match step {
            Step::Command { command, framing, .. } => self.execute(id, command, framing, context, output),
            Step::Reply { reply, framing, .. } => {
                redis::count(reply, framing, context);
                self.answer(framing, b"", reply, output);
                Outcome::Done
            }
            Step::Control { control: Control::Together(Together::Exec { count, is_resp3, watches }), framing, .. } => {
                redis::execute_transaction(self, id, (*count, *is_resp3, *watches), framing, context, output)
            }
            Step::Control { control: Control::Server(question), framing, .. } => {
                redis::ask_server(self, id, question, framing, context, output)
            }
            Step::Control { control: Control::Channels(_), .. } if context.mesh.shared.services.channels.is_full() => {
                Outcome::Blocked
            }
            Step::Control { control: Control::Channels(channels), framing, .. } => {
                redis::count(&Reply::Ok, framing, context);
                redis::change_listening(self, id, *channels, context);
                self.replies.flush(output);
                Outcome::Done
            }
            Step::Control { control, framing, .. } => self.ask_control(id, control, framing, context),
            Step::Skip { .. } | Step::Incomplete { .. } | Step::Body { .. } | Step::Chunked { .. } => Outcome::Done,
        }
    }

    fn execute(
        &mut self,
        id: u32,
        command: &Command<'_>,
        framing: &Framing<'_>,
        context: &mut Context,
        output: &mut Buffer,
    ) -> Outcome {
        if let Verb::Call(call) = command.verb
            && call.is_unusual()
            && let Some(outcome) = redis::execute(self, id, call, command, framing, context, output)
        {
            return outcome;
        }
        let place = match context.shard.cluster.is_some() {
            false => context.shard.route(command.key.hash),
            true if waiting::gives_way(self, id, command, context) => return Outcome::Blocked,
            true => match context.place(command) {
                Some(place) => place,
                None => return self.submit(id, command, framing, context),
            },
        };
        match place {
            Place::Here => {
                self.steering.1 = 0;
                let client = Client { descriptor: self.descriptor, meta: framing.head.is_meta() };
                let number = context.number_of(&command.verb, &framing.head);
                let reply = context.shard.execute(command, client, context.now);
                let has_failed = reply.is_error() && redis::count_error(&reply, framing, &mut context.commands);
                if let Reply::Busy = reply {
                    if !self.starved_too_long(context.at) {
                        return self.retry_overtaken(id, command, framing, context, output);
                    }
                    self.answer(framing, command.key.bytes, &Reply::Error(Error::OutOfMemory), output);
                } else if matches!(reply, Reply::Wait(_))
                    // By reference: a copy of a reply just written stalls on its many small fields.
                    && let (&Verb::Call(call), Value::Bytes(words)) = (&command.verb, command.value)
                {
                    return waiting::begin(self, id, command, Together::Call { call, words }, framing, context);
                } else if self.replies.is_empty() {
                    let start = output.bytes.len();
                    protocol::encode(framing, command.key.bytes, &reply, output);
                    if let Some(part) = framing.head.part() {
                        self.replies.gather(part, start, output);
                    }
                } else {
                    self.replies.push(framing, command.key.bytes, &reply);
                }
                self.starved_since = None;
                context.commands.count(number, has_failed);
                if let Verb::Call(Call { is_heavy: true, is_line, .. }) = command.verb {
                    context.note_heavy(command.value, is_line, self.descriptor);
                }
                context.latency.count(Kind::of(framing.head.door(), &command.verb));
                Outcome::Done
            }
            Place::Core(core) => {
                let ticket = self.next_ticket(id);
                if !context.mesh.request(core, ticket, Version::NONE, command, framing) {
                    return Outcome::Blocked;
                }
                context.shard.counters.requests_crossed += 1;
                self.replies.push_waiting(Some(sent(command, framing, context)), framing.head.part());
                self.steering = if self.steering.0 == core { (core, self.steering.1 + 1) } else { (core, 1) };
                Outcome::Done
            }
        }
    }

    /// A command was `Busy`: it waits, unless only later pushes are in its way.
    #[cold]
    fn retry_overtaken(
        &mut self,
        id: u32,
        command: &Command<'_>,
        framing: &Framing<'_>,
        context: &mut Context,
        output: &mut Buffer,
    ) -> Outcome {
        let waited_ms = self.starved_since.map_or(0, |since| context.at - since);
        match context.shard.engine.lift_later_holds(command, waited_ms) {
            true => self.execute(id, command, framing, context, output),
            false => Outcome::Blocked,
        }
    }

    /// Hands a command over in which other nodes have a part.
    fn submit(&mut self, id: u32, command: &Command<'_>, framing: &Framing<'_>, context: &mut Context) -> Outcome {
        let origin = Origin::Connection(self.next_ticket(id));
        let Some(mut turn) = context.turn() else { return Outcome::Blocked };
        if !turn.submit(origin, command, framing.head, framing.words) {
            return Outcome::Blocked;
        }
        self.replies.push_waiting(Some(sent(command, framing, context)), framing.head.part());
        let number = context.number_of(&command.verb, &framing.head);
        context.commands.count(number, false);
        self.steering.1 = 0;
        Outcome::Done
    }

    /// Whether a command has waited for memory for as long as it may.
    fn starved_too_long(&mut self, at: Monotonic) -> bool {
        let since = *self.starved_since.get_or_insert(at);
        at >= since + limits::STARVED_MS_MAX
    }

    /// Control requests are barriers: nothing before is unanswered, nothing behind is parsed until the answer is there. So
    /// `flush_all` takes effect between its neighbours, on all cores.
    fn ask_control(&mut self, id: u32, control: &Control<'_>, framing: &Framing<'_>, context: &mut Context) -> Outcome {
        if !self.replies.is_empty() {
            return Outcome::Blocked;
        }
        match control {
            Control::Together(Together::Watch { .. }) => self.transaction.get_or_insert_default().watches = true,
            Control::Together(Together::Unwatch) => self.transaction = None,
            _ => {}
        }
        self.await_control(id, control.into(), framing, context)
    }

    /// Sends a request to the control plane, and waits.
    fn await_control(&mut self, id: u32, control: OwnedControl, framing: &Framing<'_>, context: &mut Context) -> Outcome {
        let ticket = self.next_ticket(id);
        if let Head::Resp(head) = framing.head {
            context.commands.count(context.protocol.registry.specs().len() + head.command(), false);
        }
        (self.key_wait, self.has_given_way) = (waiting::KeyWait::of(&control, ticket), false);
        self.starved_since = None;
        context.ask(ControlRequest { core: context.shard.id, ticket, control, framing: framing.head });
        self.replies.push_waiting(None, None);
        self.control_pending = true;
        Outcome::Done
    }

    fn next_ticket(&self, connection: u32) -> Ticket {
        Ticket { connection, generation: self.generation, slot: self.replies.next_slot(), descriptor: self.descriptor }
    }

    fn answer(&mut self, framing: &Framing<'_>, key: &[u8], reply: &Reply<'_>, output: &mut Buffer) {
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

    /// Puts a reply from elsewhere into its slot. `flush` moves it on.
    /// Tells which request it answers, unless the control plane was asked.
    pub fn fill(&mut self, slot: u32, reply: ReplyBytes<'_>) -> Option<Sent> {
        self.replies.fill(slot, reply)
    }

    /// A piece of a long answer of the control plane, ahead of its end, which the first slot waits for.
    pub fn push_part(&mut self, bytes: Vec<u8>) {
        debug_assert!(self.control_pending);
        self.dumping = true;
        self.replies.push_part(bytes);
    }

    /// The control plane has answered: the barrier is lifted.
    pub fn control_answered(&mut self, close: bool) {
        (self.control_pending, self.dumping, self.key_wait) = (false, false, None);
        self.closing |= close;
    }

    /// Moves the replies whose turn has come to the output.
    pub fn flush(&mut self, context: &mut Context, output: &mut Buffer) {
        if let Some(peer) = &mut self.peer {
            self.closing |= !peer.relay_long_answers(!self.unsent, context);
            return peer.flush(context, output);
        }
        match self.control_pending {
            true => self.replies.flush_ready(output),
            false => self.replies.flush(output),
        }
    }
}

/// What is remembered of a command that is sent elsewhere in this turn.
#[inline]
fn sent(command: &Command<'_>, framing: &Framing<'_>, context: &Context) -> Sent {
    let kind = Kind::of(framing.head.door(), &command.verb);
    Sent { kind, hash: (command.key.hash >> 32) as u32, ns: context.ns }
}
