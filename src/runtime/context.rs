//! The state that the connections of one core share: its shard, its mesh, the iteration's time, the way to the control plane.
//!
//! Lives here: the context of a core. Not here: its queues to other cores (`mesh`), one client's conversation (`connection`), I/O
//! (`io::event_loop`).

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use crossbeam_channel::Sender;

use super::connection::peer::PeerSetup;
use super::mesh::{CoreSet, Mesh};
use super::os::clock::TICK_NS_MAX;
// Released under this path.
pub use super::shared::requests::{
    Carry, ChannelRequest, ControlRequest, MembersRequest, OwnedControl, OwnedQuestion, OwnedTogether, Pause,
};
use crate::arena::Arena;
use crate::call::words::{split_first, with_words};
use crate::call::{Event, Random};
use crate::cluster::view::PeerId;
use crate::cluster::{Cluster, Turn};
use crate::command::{Call, Command, Error, Value, Verb};
use crate::key::{Key, bucket_of};
use crate::latency::{self, Latency};
use crate::limits;
use crate::metrics::Counters;
use crate::observe::commands::Commands;
use crate::observe::slow::{SlowCall, SlowRequest, SlowRequests, Waited};
use crate::protocol::{self, Head};
use crate::routing::{Place, Ticket};
use crate::shard::Shard;
use crate::time::{Monotonic, Timestamp};

old_paths!(runtime::context);

/// The state that one core's connections share.
pub struct Context {
    /// The core's items and counters.
    pub shard: Shard,
    /// To and from the other cores.
    pub mesh: Mesh,
    /// The node's memory, for large values.
    pub arena: Arc<Arena>,
    /// The time of this turn.
    pub now: Timestamp,
    /// The same for deadlines and timeouts.
    pub at: Monotonic,
    /// The same in nanoseconds, when this turn began.
    pub ns: u64,
    /// How long requests take.
    pub latency: Latency,
    /// How often each command of Redis clients came: by the numbers of the registry, and after these those of the parser.
    pub commands: Commands,
    /// The last ones that took long.
    pub slow: SlowRequests,
    /// When the time of a command was last looked at.
    pub looked_ns: u64,
    /// Commands, and turns, since a command was last sampled for the keys that are asked for most.
    pub unsampled: u32,
    /// When the last of them was taken.
    pub sampled_ns: u64,
    /// How to speak with other nodes; `None` on a standalone node.
    pub peer_setup: Option<Arc<PeerSetup>>,
    /// The options of new sessions.
    pub protocol: protocol::Options,
    /// Requests to the control plane.
    pub control: Sender<ControlRequest>,
    /// Commands that concern several cores, to a thread of their own.
    pub together: Sender<ControlRequest>,
    /// Sends pub/sub requests to their own thread.
    pub channels: Sender<ControlRequest>,
    /// Questions about the ring, to its own thread; `None` where the ring is an explicit list, or none is possible.
    pub members: Option<Sender<MembersRequest>>,
    /// Questions of other nodes about this one; `None` where there can be no others.
    pub facts: Option<Sender<MembersRequest>>,
    /// Bytes that this core holds for its connections: long unparsed requests, and output that readers have not taken.
    pub held_bytes: Rc<Cell<usize>>,
    /// The part of `held_bytes`, and of the bytes held for other cores and nodes, that is charged to the memory of items.
    pub charged_bytes: usize,
    /// `CLIENT PAUSE`.
    pub pause: Pause,
    /// An HTTP client was here since the last time that deadlines were looked at.
    pub serves_http: bool,
}

/// The parts of a context with which its core executes requests on a borrowed engine.
pub(super) struct Executor<'a> {
    pub counters: &'a mut Counters,
    pub commands: &'a mut Commands,
    pub options: &'a protocol::Options,
    pub shared: &'a super::shared::Shared,
    pub channels: &'a Sender<ControlRequest>,
    pub now: Timestamp,
}

/// A request that was sent elsewhere.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sent {
    /// The kind of request, which selects its latency histogram.
    pub kind: latency::Kind,
    /// Upper half of its key's routing hash.
    pub hash: u32,
    /// When its turn began, in nanoseconds.
    pub ns: u64,
}

impl Context {
    /// Reads the clocks for the turn that begins.
    pub fn read_clocks(&mut self) {
        (self.now, self.ns) = self.mesh.shared.clock.read_ns();
        self.at = Monotonic::from_ms(self.ns / 1_000_000);
        let offset_ms = self.mesh.shared.clock.offset_for_expiry_ms();
        if !self.shard.engine.has_clock_offset(offset_ms) {
            self.follow_clock(offset_ms);
        }
    }

    #[cold]
    fn follow_clock(&mut self, offset_ms: i64) {
        // Another core may have noticed the step since this one read the time.
        self.now = self.mesh.shared.clock.now();
        self.shard.engine.follow_clock(offset_ms, self.now);
    }

    /// Reads the clock of deadlines anew.
    pub fn read_at(&mut self) {
        self.at = self.mesh.shared.clock.at();
    }

    /// Tells other threads what has happened to keys that somebody asked about, and passes the turn's ordered requests on.
    #[inline]
    pub fn tell_news(&mut self) {
        if !self.mesh.ordered.is_empty()
            && let Some(ordered) = self.mesh.shared.services.ordered.get()
        {
            ordered.post(self.mesh.ordered.take());
        }
        self.tell_changes();
    }

    /// The first half of `tell_news`.
    #[inline]
    pub(in crate::runtime) fn tell_changes(&mut self) {
        if self.shard.engine.has_news() {
            self.tell_all_news();
        }
    }

    #[cold]
    fn tell_all_news(&mut self) {
        let (cluster, numbers) = (self.shard.cluster.as_deref(), self.protocol.numbers);
        let tells_of = |event: &Event| {
            let key = Key::named(&event.key, numbers.place_of(event.database));
            cluster.zip(key).is_none_or(|(cluster, key)| teller_of(cluster, key.hash) == Some(cluster.view.me))
        };
        self.mesh.access.tell_own_news(&mut self.shard.engine, tells_of);
        // A batch may have stopped at a key whose waiters are served now.
        if self.mesh.sequencer.is_pending(self.shard.id) {
            self.shard.engine.leave_turn();
        }
    }

    /// The turn has ended, in which there was something to do.
    pub fn end_turn(&mut self) {
        self.mesh.sequencer.end_turn();
        let took_ns = self.mesh.shared.clock.ns() - self.ns;
        if took_ns >= self.slow.least_ns {
            let (kind, commands) = self.latency.turn_so_far();
            self.slow.note(SlowRequest { unix_ms: self.now.unix_ms, took_ns, kind, commands, waited: None });
        }
        let commands = self.latency.end_turn(took_ns);
        self.commands.end_turn(took_ns / u64::from(commands.max(1)));
        // Turns count too: what is executed for other nodes is a command of this core as well.
        self.unsampled += commands + 1;
        let has_paused = self.ns >= self.sampled_ns + limits::TOP_KEYS_PAUSE_NS;
        if self.unsampled >= limits::TOP_KEYS_SAMPLE || (has_paused && self.unsampled >= limits::TOP_KEYS_SAMPLE_MIN) {
            (self.shard.observer.sample_weight, self.sampled_ns) = (std::mem::take(&mut self.unsampled), self.ns);
            // Not always the first of a turn: a client that asks in a fixed order would show always the same key.
            // The clock's low bits are mixed, because it may count in even steps.
            let drawn = Random(self.ns + took_ns).number();
            self.shard.observer.sample((drawn % limits::TOP_KEYS_SKIP) as u8);
        }
    }

    /// An answer has come from elsewhere, for the client with this socket.
    #[inline]
    pub fn end_wait(&mut self, sent: Sent, descriptor: i32) {
        let took_ns = self.ns.saturating_sub(sent.ns);
        self.latency.waited(sent.kind, took_ns);
        if took_ns >= self.slow.least_ns {
            let (unix_ms, waited) = (self.now.unix_ms, Some(Waited { descriptor, hash: sent.hash }));
            self.slow.note(SlowRequest { unix_ms, took_ns, kind: Some(sent.kind), commands: 1, waited });
        }
    }

    /// Notes a command that may take long in the slow log. Under the default threshold, it reads the exact clock only after a tick
    /// of the kernel, which every slow command includes.
    #[inline]
    pub fn note_heavy(&mut self, words: Value<'_>, is_line: bool, descriptor: i32) {
        self.note_long(descriptor, || with_words(&words.joined(), is_line, SlowCall::kept));
    }

    /// As `note_heavy`. `words` returns the words that the slow log keeps.
    #[inline]
    pub(super) fn note_long(&mut self, descriptor: i32, words: impl FnOnce() -> Vec<Box<[u8]>>) {
        let has_ticked = || self.mesh.shared.clock.coarse_ns() > self.looked_ns.max(self.ns);
        if !self.slow.is_exact() && (self.slow.least_ns < TICK_NS_MAX || has_ticked()) {
            self.look_at_clock(descriptor, words);
        }
    }

    /// A command was executed, not one that the node still works on; `request` begins with it. Where every command is measured, its time ends
    /// here.
    #[cold]
    pub fn note_exactly(&mut self, request: &[u8], descriptor: i32) {
        if !self.slow.is_exact() {
            return;
        }
        match request.strip_prefix(b"*").map(|rest| memchr::memchr(b'\n', rest).map_or(&b""[..], |end| &rest[end + 1..])) {
            Some(words) => {
                // The bytes after the last argument belong to other requests.
                let count = parse_count(request);
                let (mut end, mut left) = (words, count);
                while left > 0
                    && let Some((_, rest)) = split_first(end, false)
                {
                    (end, left) = (rest, left - 1);
                }
                self.look_at_clock(descriptor, || with_words(&words[..words.len() - end.len()], false, SlowCall::kept));
            }
            // A line, unless it is one of the keys of a command that was noted with its first.
            None if !request.starts_with(b"$") => {
                let line = request.split(|byte| *byte == b'\n').next().unwrap_or_default();
                self.look_at_clock(descriptor, || with_words(line, true, SlowCall::kept));
            }
            None => {}
        }
    }

    #[cold]
    fn look_at_clock(&mut self, descriptor: i32, words: impl FnOnce() -> Vec<Box<[u8]>>) {
        let now_ns = self.mesh.shared.clock.ns();
        let took_ns = now_ns.saturating_sub(self.looked_ns.max(self.ns));
        self.looked_ns = now_ns;
        if took_ns >= self.slow.least_ns {
            self.slow.note_call(SlowCall { unix_ms: self.now.unix_ms, took_ns, words: words(), descriptor });
        }
    }

    /// The number by which a command is counted; one that is too large for those of other protocols.
    #[inline]
    pub fn number_of(&self, verb: &Verb, head: &Head) -> usize {
        Self::number_in(&self.protocol, verb, head)
    }

    /// The same where the context is taken apart.
    #[inline]
    pub(super) fn number_in(protocol: &protocol::Options, verb: &Verb, head: &Head) -> usize {
        match verb {
            Verb::Call(call) if call.number != Call::EXEC => call.number.into(),
            _ => Self::number_of_head(protocol, head),
        }
    }

    /// The same for a request that is no call of the registry.
    #[inline]
    pub(super) fn number_of_head(protocol: &protocol::Options, head: &Head) -> usize {
        if let Head::Resp(head) = head { protocol.registry.specs().len() + head.command() } else { usize::MAX }
    }

    /// The second of `at`, for what need not be exact.
    pub fn second(&self) -> u32 {
        (self.at.ms() / 1000) as u32
    }

    /// This core's part of a ring at this turn; `None` on a standalone node.
    #[inline]
    pub fn turn(&mut self) -> Option<Turn<'_>> {
        self.shard.turn(self.now, self.at)
    }

    /// Where a command of a ring node is executed, if that can be at once.
    #[inline]
    pub fn place(&mut self, command: &Command<'_>) -> Option<Place> {
        self.turn()?.place(command)
    }

    /// Charges what this core holds for others beyond `limits::HELD_BYTES_FREE` to the memory of items, which make room for it.
    pub fn charge_held(&mut self) {
        let for_nodes = self.shard.cluster.as_ref().map_or(0, |cluster| cluster.held_bytes());
        let beyond = (self.held_bytes.get() + for_nodes + self.mesh.held_bytes).saturating_sub(limits::HELD_BYTES_FREE);
        self.shard.engine.charge_buffers(&mut self.mesh.charge, beyond);
        self.charged_bytes = self.mesh.charge.bytes();
    }

    /// The error of a command that has been `Busy` for as long as it may.
    #[cold]
    pub(super) fn starvation(&self) -> Error {
        // A long script on the thread of transactions has the command's key.
        if self.mesh.shared.services.scripts.runs.has_busy() {
            return Error::Line(crate::call::scripts::BUSY);
        }
        self.shard.engine.timeout_error()
    }

    /// Output that one connection may make in one turn: little, once slow readers hold much of what this core has for them.
    pub fn output_bytes_max(&self) -> usize {
        if self.held_bytes.get() < limits::HELD_BYTES_SOFT {
            limits::OUTPUT_TURN_BYTES_MAX
        } else {
            limits::OUTPUT_TIGHT_BYTES_MAX
        }
    }

    /// Tells the thread of channels something of a connection.
    pub fn tell_channels(&self, ticket: Ticket, request: ChannelRequest) {
        let listens = matches!(request, ChannelRequest::Listen { .. });
        let subscription = match &request {
            ChannelRequest::Listen { kind, name } | ChannelRequest::Ignore { kind, name } => Some((*kind, name.clone())),
            _ => None,
        };
        self.ask(ControlRequest::internal(self.shard.id, ticket, OwnedControl::Channels(request)));
        // The count follows the request: another core that sees a subscriber queues its message at once.
        if let Some((kind, name)) = subscription {
            self.mesh.shared.services.scripts.subscribers.change(kind, &name, listens);
        }
    }

    /// Tells those who listen what commands have done.
    pub fn tell_events(&self, events: Vec<Event>) {
        let ticket = Ticket::NOBODY;
        self.tell_channels(ticket, ChannelRequest::Events { events });
    }

    /// A connection that watched keys has ended.
    pub fn forget_watched(&self, connection: u32, generation: u32) {
        let ticket = Ticket { connection, generation, slot: u32::MAX, descriptor: -1 };
        self.mesh.shared.services.multi_core.watches.begin_ending(self.shard.id);
        self.tell_together(ticket, OwnedTogether::Unwatch);
    }

    /// Sends a request to the thread of commands on several cores.
    pub(crate) fn tell_together(&self, ticket: Ticket, request: OwnedTogether) {
        self.ask(ControlRequest::internal(self.shard.id, ticket, OwnedControl::Together(request)));
    }

    /// Makes that thread look at the table of blocked clients.
    pub(in crate::runtime) fn wake_together(&self) {
        self.tell_together(Ticket::NOBODY, OwnedTogether::Arrived { hashes: Vec::new() });
    }

    /// Sends a request to the control plane.
    pub fn ask(&self, request: ControlRequest) {
        let sender = match request.control {
            OwnedControl::Together(_) => &self.together,
            OwnedControl::Channels(_) => return self.mesh.shared.tell_channels(&self.channels, CoreSet::default(), request),
            _ => &self.control,
        };
        // The channel closes only when the node ends; the connection is then closed too.
        let _ = sender.send(request);
    }
}

/// The number of words of a framed request.
fn parse_count(request: &[u8]) -> usize {
    let digits = request.iter().skip(1).take_while(|byte| byte.is_ascii_digit());
    digits.fold(0, |count, digit| count * 10 + usize::from(digit - b'0'))
}

/// The one node that tells of a key which several have: the first of its ranking that is there.
pub(crate) fn teller_of(cluster: &Cluster, hash: u64) -> Option<PeerId> {
    let (view, buckets) = (&cluster.view, cluster.view.ring.buckets());
    view.ranking(bucket_of(hash, buckets)).find(|&peer| peer == view.me || !cluster.links.is_away(peer, hash, buckets))
}
