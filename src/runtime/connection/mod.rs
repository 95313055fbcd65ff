//! One connection without its socket: a conversation with a client, or with another node.
//!
//! ```text
//!   bytes --> Connection --+-- client --> parse, users --> dispatch --> shard, mesh, cluster or control plane --> replies, in order
//!      the first byte      |              bodies: large values    http: deadlines    redis: MULTI, channels    redis::blocking: BLPOP
//!      decides             +-- node   --> Peer: handshake, frames
//! ```
//!
//! Back-pressure: a conversation is *blocked* when its output is full, a queue is full, no memory is free, or a control request is
//! under way. It then keeps its unparsed bytes (`input`), and the owner of the socket stops reading and calls `receive` again later.
//! Only a client that has stopped reading is read on (`pipeline`): it may be waiting for the end of its own write.
//!
//! Lives here: the choice between client and node. Not here: the rules for either (`client`, `node`), sockets (`io::event_loop`).

mod bodies;
mod client;
mod direct;
pub(super) mod disk;
mod dispatch;
pub(super) mod embedded;
pub(super) mod fast_execute;
mod fast_path;
pub(super) mod flash;
mod http;
mod input;
pub(crate) mod large_value;
pub(crate) mod near_cache;
mod node;
pub(crate) mod ordered;
mod parse;
pub(crate) mod peer;
mod pins;
mod pipeline;
mod prefetch;
pub mod redis;
pub(crate) mod replies;
pub(super) mod upstream;
pub(crate) mod users;

use self::client::{ClientState, Requester};
use self::disk::Held;
use self::input::Input;
use self::large_value::Receiving;
use self::node::NodeState;
use self::peer::Peer;
use self::pipeline::Pipeline;
use self::redis::identity::Identity;
use super::context::Sent;
use crate::buffer::Buffer;
use crate::cluster::ReplySink;
use crate::key::Key;
use crate::limits;
use crate::metrics::Counters;
use crate::peer::handshake::MAGIC;
use crate::protocol::resp::Told;
use crate::protocol::{self, Session};
use crate::routing::ShardId;
use crate::runtime::context::Context;
use crate::runtime::mesh::record::ReplyBytes;
use crate::runtime::os::sys;
use crate::runtime::shared::disk_watermarks::Scope;
use crate::runtime::tls;
use crate::time::Timestamp;
use crate::users::UserId;

/// One connection of a core, without its socket.
pub struct Connection {
    /// Tells this connection from earlier ones with the same index.
    pub generation: u32,
    /// Its socket's descriptor, by which operators know it; -1 without a socket.
    pub descriptor: i32,
    /// Output waits for the reader to take it. Set by the owner of the socket.
    pub unsent: bool,
    /// The limit of clients is reached: this connection is refused unless it is a node's.
    pub only_peers: bool,
    /// Its number, and the names that a Redis client has given itself.
    pub identity: Identity,
    /// This core has received nothing so far: the other side may still prove to be a node.
    is_undecided: bool,
    /// Output that waits for the disk.
    pub(super) held: Option<Box<Held>>,
    /// Seconds in a row at which its output has waited for the reader.
    stalls_count: u8,
    /// Requests that were read ahead during a stall.
    pipeline: Option<Box<Pipeline>>,
    conversation: Conversation,
}

/// The other side of a connection.
///
/// The layout is fixed for speed alone: the tag is one byte, and both states begin with their `Input`, so `Connection::input` needs no branch.
#[repr(u8)]
#[allow(clippy::large_enum_variant)] // Nearly all are clients, and a box would cost each of their receives a load.
enum Conversation {
    Client(ClientState),
    Node(NodeState),
}

/// The next action that a connection needs from its socket after some bytes were handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    /// More bytes.
    Read,
    /// No more bytes for now; call `receive` again, with none, in a later turn.
    Blocked,
    /// Nothing more is read; close when `Connection::is_drained` and the output was sent.
    Closing,
}

/// The state of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// Nothing has come so far.
    Fresh,
    /// It waits for a request, or for the rest of its line.
    Reading,
    /// It waits for the rest of a value.
    ReadingValue,
    /// It waits for the rest of a value that was refused.
    Swallowing,
    /// It has requests that wait for memory, or for room on a link.
    Pending,
    /// It waits for another core or node.
    Elsewhere,
    /// The control plane works on its command.
    Executing,
    /// It takes lines as they come: it watches, or has asked for all keys.
    Watching,
    /// It waits for its reader.
    Writing,
    /// It ends.
    Closing,
    /// The other side is a node.
    Peer,
}

/// Events and questions for every connection.
impl Connection {
    /// A new connection. It counts as a client's until its first bytes say otherwise.
    pub fn new(generation: u32, options: protocol::Options, now: Timestamp) -> Self {
        let client = ClientState::new(Session::new(options), Input::new(Vec::new()), now, 0);
        Self {
            generation,
            descriptor: -1,
            unsent: false,
            only_peers: false,
            identity: Identity::default(),
            is_undecided: true,
            held: None,
            stalls_count: 0,
            pipeline: None,
            conversation: Conversation::Client(client),
        }
    }

    /// Handles `fresh` bytes behind the kept ones. Replies that are due go to `output`.
    pub fn receive(&mut self, id: u32, fresh: &[u8], context: &mut Context, output: &mut Buffer) -> Flow {
        if self.is_closing() || ((self.is_undecided || self.only_peers) && !self.admit(fresh, context, output)) {
            return Flow::Closing;
        }
        if self.pipeline.is_some() {
            return self.receive_behind_pipeline(id, fresh, context, output);
        }
        match &mut self.conversation {
            Conversation::Client(client) => {
                let requester = &mut Requester {
                    id,
                    generation: self.generation,
                    descriptor: self.descriptor,
                    identity: &mut self.identity,
                };
                parse::receive(client, requester, fresh, context, output)
            }
            Conversation::Node(node) => node.receive((id, self.generation), fresh, context, &mut |_, _| false),
        }
    }

    #[cold]
    fn receive_behind_pipeline(&mut self, id: u32, fresh: &[u8], context: &mut Context, output: &mut Buffer) -> Flow {
        let (Some(pipeline), Conversation::Client(client)) = (&mut self.pipeline, &mut self.conversation) else {
            return Flow::Closing;
        };
        let (generation, descriptor, identity) = (self.generation, self.descriptor, &mut self.identity);
        pipeline.push(fresh, context);
        let flow = pipeline.feed(client, &mut Requester { id, generation, descriptor, identity }, context, output);
        self.pipeline.take_if(|pipeline| pipeline.is_spent());
        flow
    }

    /// Once a second while its output waits for the reader. Returns whether its socket is to be read now, though it is blocked.
    pub(super) fn handle_stall(&mut self, context: &Context) -> bool {
        self.stalls_count = self.stalls_count.saturating_add(1);
        let Conversation::Client(client) = &mut self.conversation else { return false };
        // The first look may come just after the reader's last byte.
        if self.stalls_count < 2 || client.input.ended || client.watching || !Pipeline::is_allowed(client, context) {
            return false;
        }
        client.input.blocked = true;
        let pipeline = self.pipeline.get_or_insert_default();
        pipeline.handle_stall(context);
        pipeline.takes_input()
    }

    /// The reader has taken some output.
    pub(super) fn handle_progress(&mut self) {
        self.stalls_count = 0;
        self.pipeline.iter_mut().for_each(|pipeline| pipeline.handle_progress());
    }

    /// Tells a node from a client by the first bytes. False if the connection is refused.
    #[cold]
    fn admit(&mut self, fresh: &[u8], context: &mut Context, output: &mut Buffer) -> bool {
        let Conversation::Client(client) = &mut self.conversation else { return true };
        if self.is_undecided && fresh.first() == Some(&MAGIC[0]) && (context.peer_setup.is_some() || fresh.starts_with(&MAGIC))
        {
            let Some(setup) = &context.peer_setup else { return false };
            if users::refuses_nodes(context) {
                output.put(users::NO_SECRET);
                client.input.closing = true;
                return false;
            }
            let caller = sys::peer_ip(self.descriptor);
            let is_stranger = caller.is_none_or(|caller| !setup.known.has(caller));
            let Ok(peer) = Peer::accepted(setup, context, caller).map(Box::new) else {
                client.input.closing = true;
                return false;
            };
            let (input, session, since) = (std::mem::take(&mut client.input), client.session, client.last_command);
            self.conversation = Conversation::Node(NodeState { input, peer, session, since, is_stranger });
            self.is_undecided = false;
            return true;
        }
        if self.is_undecided && client.input.bytes.is_empty() && tls::is_hello(fresh) {
            output.put(tls::NO_TLS_HERE);
            client.input.closing = true;
            return false;
        }
        self.is_undecided &= fresh.is_empty() && client.input.bytes.is_empty();
        if !self.is_undecided && context.mesh.shared.services.embedding.is_closed_to_clients {
            context.shard.counters.rejected_connections += 1;
            output.put(embedded::CLOSED);
            client.input.closing = true;
            return false;
        }
        if self.only_peers {
            context.shard.counters.rejected_connections += 1;
            output.put(context.mesh.shared.services.refusals.full_line(fresh));
            client.input.closing = true;
        }
        !self.only_peers
    }

    /// Keeps bytes for later, because the output of earlier ones is not out yet.
    pub fn buffer(&mut self, bytes: &[u8], context: &Context) {
        if let Some(pipeline) = &mut self.pipeline {
            return pipeline.push(bytes, context);
        }
        match &mut self.conversation {
            Conversation::Client(client) => client.buffer(bytes, context),
            Conversation::Node(node) => node.buffer(bytes, context),
        }
    }

    /// Moves the replies whose turn has come to the output.
    pub fn flush(&mut self, context: &mut Context, output: &mut Buffer) {
        match &mut self.conversation {
            Conversation::Client(client) => {
                client.flush(output);
                if client.long_request.is_some() {
                    redis::long_request::release(client);
                }
                if client.pushes.queued_bytes > 0 {
                    self.count_flushed_pushes(context);
                }
            }
            Conversation::Node(node) => node.flush(!self.unsent && self.held.is_none(), context, output),
        }
    }

    fn count_flushed_pushes(&mut self, context: &Context) {
        if let Some(client) = self.client_mut().filter(|client| client.replies.is_empty() || client.key_wait.is_some()) {
            client.pushes.queued_bytes = 0;
        }
        redis::bound_pushes(self, context);
    }

    /// The other side has closed its output. Complete requests are still answered, up to a command that may wait for a key.
    pub fn end_of_input(&mut self) {
        match &mut self.conversation {
            Conversation::Client(client) => match self.pipeline.as_mut().filter(|_| client.key_wait.is_none()) {
                Some(pipeline) => pipeline.has_ended = true,
                None => client.end_of_input(),
            },
            Conversation::Node(node) => node.input.end(),
        }
    }

    /// Ends the conversation without its outstanding answers.
    #[cold]
    pub(in crate::runtime) fn break_off(&mut self) {
        // From here on, any send fails.
        sys::shutdown(self.descriptor);
        self.held = None;
        self.end_of_input();
        match &mut self.conversation {
            Conversation::Client(client) => client.input.closing = true,
            Conversation::Node(node) => node.input.closing = true,
        }
    }

    /// Whether no more requests are taken, because much output waits for the disk, or a crash could keep them without the earlier ones.
    /// The connection is flushed when some of the output is durable.
    pub(super) fn waits_for_disk(&self, context: &Context) -> bool {
        self.held.as_ref().is_some_and(|held| {
            held.is_full(context) || (context.mesh.sequencer.epochs().lacks_series() && self.would_span_cores(context))
        })
    }

    /// Whether a write on this core would now be a spanning one: see `core::disk::epochs`.
    pub(super) fn would_span_cores(&self, context: &Context) -> bool {
        self.client().is_some_and(|client| client.session.is_resp())
            && self.held.as_ref().is_some_and(|held| held.waits_for_other_core(context))
    }

    /// Gives up everything that the core and other threads keep for this connection, because it ends or moves.
    pub fn release(&mut self, id: u32, context: &Context) {
        match &mut self.conversation {
            Conversation::Client(client) => {
                let requester = &mut Requester {
                    id,
                    generation: self.generation,
                    descriptor: self.descriptor,
                    identity: &mut self.identity,
                };
                client.forget_others(requester, context);
                redis::blocking::withdraw(client, context);
                client.input.release(context);
                client.long_request = None;
                client.pushes.release(context);
                client.staging.take().into_iter().for_each(|mut staging| _ = staging.replace(None, context));
                self.pipeline.take().into_iter().for_each(|mut pipeline| pipeline.release(context));
            }
            Conversation::Node(node) => node.input.release(context),
        }
    }

    /// The other core that this connection should move to, if it can move now.
    pub fn belongs_to(&self) -> Option<ShardId> {
        match &self.conversation {
            Conversation::Client(client) => client.belongs_to(&self.identity).filter(|_| self.held.is_none()),
            Conversation::Node(node) => node.peer.belongs_to(),
        }
    }

    /// Whether this is a client between two requests, which any core could serve from now on.
    pub(super) fn is_movable(&self) -> bool {
        let Conversation::Client(client) = &self.conversation else { return false };
        client.is_movable(&self.identity) && self.held.is_none() && !client.http.midway && self.state() == State::Reading
    }

    /// The parts that move to another core.
    pub fn into_parts(self) -> (Session, Vec<u8>, Option<Box<Peer>>) {
        match self.conversation {
            Conversation::Client(client) => (client.session, client.input.bytes, None),
            Conversation::Node(node) => (node.session, node.input.bytes, Some(node.peer)),
        }
    }

    /// This new connection with the parts that came from another core, at this second of `Context::second`.
    pub fn with_parts(self, session: Session, input: Vec<u8>, peer: Option<Box<Peer>>, second: u32) -> Self {
        let (input, since) = (Input::new(input), self.last_command());
        // The rest of a refused value may begin with any byte, also with a node's.
        let is_undecided = peer.is_none() && !session.is_swallowing();
        let conversation = match peer {
            None => Conversation::Client(ClientState::new(session, input, since, second)),
            Some(peer) => Conversation::Node(NodeState { input, peer, session, since, is_stranger: false }),
        };
        Self { is_undecided, conversation, ..self }
    }

    /// The state that operators are shown.
    pub fn state(&self) -> State {
        match &self.conversation {
            Conversation::Client(client) => client.state(self.unsent),
            Conversation::Node(_) => State::Peer,
        }
    }

    /// When its last commands were parsed, or it was made.
    pub fn last_command(&self) -> Timestamp {
        match &self.conversation {
            Conversation::Client(client) => client.last_command,
            Conversation::Node(node) => node.since,
        }
    }

    /// After how many silent seconds it is closed, where clients are after `client_s`; 0 for never.
    pub fn patience_s(&self, client_s: u32) -> u32 {
        match &self.conversation {
            _ if self.held.is_some() => 0,
            Conversation::Client(client) if client.may_idle() => 0,
            Conversation::Client(_) if self.only_peers => limits::PEER_STALL_S_MAX,
            Conversation::Client(_) => client_s,
            Conversation::Node(node) => node.timeout_s(),
        }
    }

    /// Whether every request has been answered into the output.
    pub fn is_drained(&self) -> bool {
        match &self.conversation {
            _ if self.held.is_some() => false,
            Conversation::Client(client) => client.is_drained(),
            Conversation::Node(node) => node.peer.is_drained(),
        }
    }

    /// Whether the conversation cannot go on by itself.
    pub fn is_blocked(&self) -> bool {
        self.input().blocked
    }

    /// Whether it ends when it is drained.
    pub fn is_closing(&self) -> bool {
        self.input().closing
    }

    /// Bytes that wait to be parsed.
    pub fn input_bytes(&self) -> usize {
        self.input().bytes.len()
    }

    /// Whether the socket of this blocked conversation is to be read on. A client that waits for a key is read, or its end would not be seen.
    pub(crate) fn takes_input(&self) -> bool {
        let is_short = self.input().bytes.len() <= limits::INPUT_PAUSE_BYTES;
        self.pipeline.as_ref().map_or(is_short, |pipeline| pipeline.takes_input()) || (self.is_parked() && !self.unsent)
    }

    #[inline]
    fn input(&self) -> &Input {
        match &self.conversation {
            Conversation::Client(client) => &client.input,
            Conversation::Node(node) => &node.input,
        }
    }
}

/// Events and questions for clients. A node's connection ignores the events, and answers `false` or `None`.
impl Connection {
    /// Key of the request that `fresh` begins with, if that request is complete. Changes nothing.
    pub fn first_key<'a>(&self, fresh: &'a [u8]) -> Option<Key<'a>> {
        self.client()?.first_key(fresh)
    }

    /// Whether the client is in the middle of a value that is longer than a receive buffer.
    pub(crate) fn awaits_long_value(&self) -> bool {
        let client = self.client().filter(|_| self.pipeline.is_none());
        client.is_some_and(|client| client.receiving.is_some() || client.input.needed > limits::RECEIVE_BUFFER_BYTES)
    }

    /// The large value that the next bytes of the socket belong to.
    pub(crate) fn receiving(&mut self) -> Option<&mut Receiving> {
        self.client_mut().filter(|client| client.input.bytes.is_empty())?.receiving.as_deref_mut()
    }

    /// Moves an unfinished request of at most `limits::INPUT_SHORT_BYTES` to the front of `target`, and returns its length. The caller hands
    /// it to `receive` again with the bytes behind it, which are then parsed where they lie.
    pub(crate) fn take_cut_request(&mut self, target: &mut [u8]) -> usize {
        match self.client_mut() {
            Some(client)
                if client.receiving.is_none()
                    && client.long_request.is_none()
                    && client.input.bytes.len() <= limits::INPUT_SHORT_BYTES =>
            {
                let bytes = std::mem::take(&mut client.input.bytes);
                target[..bytes.len()].copy_from_slice(&bytes);
                bytes.len()
            }
            _ => 0,
        }
    }

    /// Puts a reply from elsewhere into its slot. `flush` moves it on.
    /// Tells which request it answers, unless the control plane was asked.
    #[inline(always)]
    pub fn fill(&mut self, slot: u32, reply: ReplyBytes<'_>) -> Option<Sent> {
        self.client_mut()?.replies.fill(slot, reply)
    }

    /// Counts an error that is about to fill a slot: by its code, and as a failure of the slot's command.
    #[cold]
    pub(super) fn count_late_error(&self, slot: u32, line: &[u8], context: &mut Context) {
        context.commands.count_error(line);
        if let Some(number) = self.client().and_then(|client| client.replies.command_in(slot)) {
            context.commands.fail(number.into());
        }
    }

    /// Adds a piece of the control plane's long answer, ahead of its end.
    pub fn push_part(&mut self, bytes: Vec<u8>) {
        if let Some(client) = self.client_mut() {
            client.push_part(bytes);
        }
    }

    /// The control plane has answered: the next requests may be parsed.
    pub fn control_answered(&mut self, close: bool) {
        if let Some(client) = self.client_mut() {
            client.control_answered(close);
        }
    }

    /// Records the time of the command that another thread has just answered, and an error that will not reach its slot.
    pub(super) fn count_control(&self, slot: u32, answer: &Buffer, context: &mut Context) {
        let Some(client) = self.client() else { return };
        if let Some(number) = client.timed_command {
            context.commands.add_sample(number.into(), context.ns.saturating_sub(client.control_request.1));
        }
        if let (true, [b'-', line @ ..]) = (client.is_control_quiet, &answer.bytes[..]) {
            self.count_late_error(slot, line, context);
        }
    }

    /// As `control_answered`. Returns as much of the answer as the client wants, for its slot.
    pub(super) fn end_control(&mut self, answer: Buffer, close: bool) -> ReplyBytes<'static> {
        self.control_answered(close);
        let is_quiet = self.client().is_some_and(|client| client.is_control_quiet);
        ReplyBytes::Carried(Box::new(if is_quiet { Buffer::default() } else { answer }))
    }

    /// Begins memcached's `watch`: the client's input is ignored from here on.
    pub fn start_watching(&mut self, context: &Context) {
        if let Some(client) = self.client_mut() {
            client.start_watching(context);
        }
    }

    /// Ends the conversation with an overdue HTTP client: with an answer, if it is in the middle of a request.
    pub fn time_out(&mut self, counters: &mut Counters, output: &mut Buffer) {
        if let Some(client) = self.client_mut() {
            http::time_out(client, counters, output);
        }
    }

    /// Whether an HTTP client has been silent, or slow with its request, for too long.
    pub fn is_overdue(&self, second: u32) -> bool {
        !self.unsent && self.held.is_none() && self.client().is_some_and(|client| http::is_overdue(client, second))
    }

    /// Whether its socket is closed where its reader takes nothing for `limits::HTTP_IDLE_S_MAX`.
    pub fn is_http(&self) -> bool {
        self.client().is_some_and(|client| client.http.applies)
    }

    /// Whether what the client still sends is to be read and dropped before its socket is closed, or it might lose the answer.
    pub fn lingers(&self) -> bool {
        self.client().is_some_and(|client| client.http.lingers)
    }

    /// Whether it waits for the control plane's answer only: no use in trying again before.
    pub fn waits_for_control(&self) -> bool {
        self.client().is_some_and(|client| client.control_pending)
    }

    /// Whether it takes no request before replies from elsewhere have come, which have it flushed.
    pub(super) fn waits_for_replies(&self) -> bool {
        self.client().is_some_and(|client| client.replies.awaits_any() && client.replies.are_enough())
    }

    /// Whether a client's next command waits for room in the ring's table of requests.
    pub(super) fn waits_for_ring(&self) -> bool {
        self.input().waits_for_ring
    }

    /// Whether a client's next command has been `Busy` on this core.
    pub(super) fn is_starved(&self) -> bool {
        self.client().is_some_and(|client| client.input.starved_since.is_some())
    }

    /// Scope and time of its last request to the control plane.
    pub(super) fn control_request(&self) -> Option<(Scope, u64)> {
        Some(self.client()?.control_request)
    }

    /// Whether it watches.
    pub fn is_watching(&self) -> bool {
        self.client().is_some_and(|client| client.watching)
    }

    /// Whether it watches, or waits for a key: nothing is owed to it when the node ends.
    pub fn is_owed_nothing(&self) -> bool {
        self.held.is_none() && self.client().is_some_and(|client| client.watching || client.paused || client.is_parked())
    }

    /// Whether its command has a place among the waiters for a key.
    pub(crate) fn is_parked(&self) -> bool {
        self.client().is_some_and(ClientState::is_parked)
    }

    /// The number of the command with which it waits for a key, if it does.
    pub fn key_waiter(&self) -> Option<u16> {
        self.client().filter(|client| client.control_pending)?.key_wait.map(|wait| wait.number)
    }

    /// The name of a Redis client's last command.
    pub(crate) fn command_name(&self) -> Option<&'static str> {
        self.client()?.session.command_name()
    }

    /// The user that it is served as, once it has sent a request.
    pub(crate) fn user(&self) -> UserId {
        self.client().map_or(UserId::NOBODY, |client| client.session.login.user)
    }

    /// Its channels and patterns.
    pub(crate) fn subscriptions(&self) -> impl Iterator<Item = (crate::command::ChannelKind, &[u8])> {
        self.client().into_iter().flat_map(|client| &client.listening).flat_map(|listening| listening.names())
    }

    /// The state that other clients see, if the connection speaks RESP.
    pub fn told(&self) -> Option<Told> {
        self.client()?.session.told()
    }

    #[inline]
    fn client(&self) -> Option<&ClientState> {
        match &self.conversation {
            Conversation::Client(client) => Some(client),
            Conversation::Node(_) => None,
        }
    }

    #[inline]
    fn client_mut(&mut self) -> Option<&mut ClientState> {
        match &mut self.conversation {
            Conversation::Client(client) => Some(client),
            Conversation::Node(_) => None,
        }
    }
}

/// The requests that a client has staged: see `redis::pipeline_order`.
impl Connection {
    pub(super) fn staging(&mut self) -> Option<&mut redis::pipeline_order::Staging> {
        self.client_mut()?.staging.as_deref_mut()
    }

    /// How many of them may be submitted.
    pub(super) fn ready_count(&self) -> usize {
        self.client().map_or(0, redis::pipeline_order::ready_count)
    }

    /// Gives up a command within which the client has ended. Returns whether there was one.
    pub(super) fn drop_cut_command(&mut self) -> bool {
        self.client_mut()
            .filter(|client| redis::pipeline_order::is_cut(client))
            .map(redis::pipeline_order::drop_cut_command)
            .is_some()
    }

    /// Whether it has sent the first keys of a command, and may still send the others.
    pub(super) fn may_go_on_with_command(&self) -> bool {
        self.client().is_some_and(|client| client.replies.is_midway && !client.input.closing)
    }

    /// Whether they wait for a claim or a disk.
    pub(super) fn is_delayed(&self) -> bool {
        self.client().and_then(|client| client.staging.as_ref()).is_some_and(|staging| staging.delayed_since.is_some())
    }

    pub(super) fn has_news_for_sequencer(&self) -> bool {
        let is_given_up = |client: &ClientState| {
            redis::pipeline_order::is_cut(client) || client.staging.as_ref().is_some_and(|staging| staging.is_emptied())
        };
        (self.ready_count() > 0 && !self.is_delayed()) || self.client().is_some_and(is_given_up)
    }
}

/// Questions for nodes. A client's connection answers `false` or `None`.
impl Connection {
    /// Whether this is a conversation with a node.
    pub fn is_peer(&self) -> bool {
        matches!(self.conversation, Conversation::Node(_))
    }

    /// Whether this is one of this core's links, or is to become one.
    #[inline]
    pub(super) fn is_link(&self) -> bool {
        matches!(&self.conversation, Conversation::Node(node) if node.peer.link().is_some())
    }

    /// As `receive`, for a link whose replies may go straight to `clients`.
    pub(super) fn receive_replies(
        &mut self,
        id: u32,
        fresh: &[u8],
        context: &mut Context,
        clients: &mut ReplySink<'_>,
    ) -> Flow {
        let is_closing = self.is_closing();
        match &mut self.conversation {
            Conversation::Node(node) if !is_closing => node.receive((id, self.generation), fresh, context, clients),
            _ => Flow::Closing,
        }
    }

    /// The node on the other side, if it is one.
    pub fn peer(&mut self) -> Option<&mut Peer> {
        match &mut self.conversation {
            Conversation::Client(_) => None,
            Conversation::Node(node) => Some(&mut node.peer),
        }
    }

    /// Whether a node has just called from an address that no node of the table has, as far as is known. Told once.
    pub fn take_stranger(&mut self) -> bool {
        match &mut self.conversation {
            Conversation::Client(_) => false,
            Conversation::Node(node) => std::mem::take(&mut node.is_stranger),
        }
    }

    /// Whether another node closes it, because it was told that this one ends.
    pub fn is_closed_by_node(&self) -> bool {
        matches!(&self.conversation, Conversation::Node(node) if node.peer.is_ending())
    }
}
