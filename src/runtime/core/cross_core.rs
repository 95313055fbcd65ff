//! Executes the requests of this node's other cores, receives their replies, and exposes this core's shard to them.
//!
//! ```text
//!   requests --> execute --> reply            replies --> the slots of this core's connections
//!                   +-- busy --> parked --> retried in each turn
//! ```
//!
//! Lives here: these steps, and when the shard is published for direct reads or may be borrowed. Not here: the queues (`mesh`),
//! the requests of this core's clients (`connection`).

use super::{Core, upstream_writes};
use crate::cluster::{OperationId, Origin};
use crate::command::{Call, Error, Reply, Verb};
use crate::engine::{Admission, Prefetch, UPSTREAM_AWAY};
use crate::key::{Key, KeyScratch};
use crate::limits;
use crate::observe::Client;
use crate::protocol::{self, Head, fast_path};
use crate::routing::{Place, ShardId, Ticket};
use crate::runtime::connection::redis::tracking;
use crate::runtime::connection::{flash, upstream};
use crate::runtime::mesh::record::{Received, ReplyBytes, Request, Writer};
use crate::runtime::mesh::{CorePeer, ENVELOPE};
use crate::time::Monotonic;
use crate::version::Version;

/// The outcome of a request that has come from another core, or from the sequencer.
pub(in crate::runtime) enum Served {
    /// Its reply is in `Core::scratch`.
    Answered,
    /// The cluster, an upstream or the flash tier has taken the request, and sends the reply later.
    Later,
    /// Nothing was done, and the request must be retried.
    Busy,
}

/// Access of other cores to the shard.
impl Core {
    /// Publishes this core's finished writes to direct readers. Must precede all output that may reveal a change in the ring.
    #[inline]
    pub(crate) fn publish_shard(&mut self) {
        if self.has_peers() && self.context.mesh.sequencer.locked_since.is_none() {
            let ring = self.context.turn().map(|mut turn| turn.ring_state());
            self.context.shard.engine.publish(ring);
        }
    }

    /// Runs a system call, during which other cores may borrow the engine.
    #[inline]
    pub(crate) fn offering<R>(&mut self, call: impl FnOnce() -> R) -> R {
        self.context.mesh.access.offering(&mut self.context.shard.engine, call)
    }

    /// Lends the engine to a core that waits for it. Between two connections.
    #[inline]
    pub(super) fn lend_if_asked(&mut self) {
        if self.context.mesh.access.is_asked() {
            self.context.tell_changes();
            self.offering(|| ());
        }
    }
}

/// Messages from other cores.
impl Core {
    /// Handles the messages of other cores: executes their commands, delivers their replies, and adopts their connections. The
    /// capacity of the queues bounds the work. Returns whether there was any.
    pub fn pull(&mut self) -> bool {
        self.pull_own_envelopes() | self.pull_queues() | self.attend_sequencer()
    }

    pub(super) fn pull_queues(&mut self) -> bool {
        let senders = self.context.mesh.senders();
        if senders.is_empty() && self.parked.is_empty() {
            return false;
        }
        self.context.shard.engine.count_uses(self.context.now);
        self.parked.is_in_ring = self.context.shard.cluster.is_some();
        let mut any = !self.parked.is_empty() && self.retry_parked();
        for index in senders.members() {
            let Some(mut peer) = self.context.mesh.take(index) else { continue };
            any |= self.pull_replies(ShardId(index as u16), &mut peer);
            any |= self.pull_requests(ShardId(index as u16), &mut peer);
            self.context.mesh.put_back(index, peer);
            self.context.shard.engine.publish_writes();
        }
        any
    }

    /// Whether requests of other cores, or messages for subscribers, were set aside for a later turn.
    pub(in crate::runtime) fn has_parked(&self) -> bool {
        !self.parked.is_empty() || !self.deliveries.is_empty() || self.has_waiting_batches()
    }

    fn pull_replies(&mut self, core: ShardId, peer: &mut CorePeer) -> bool {
        let mut any = false;
        while let Some(received) = peer.replies_in.oldest() {
            if let Received::Reply(mut record) = received {
                let is_unsynced = record.is_unsynced();
                let (ticket, bytes) = record.take();
                match bytes {
                    ReplyBytes::Inline(envelope) if ticket == ENVELOPE => self.receive_envelopes(envelope),
                    ReplyBytes::Carried(envelope) if ticket == ENVELOPE => self.receive_envelopes(&envelope.bytes),
                    _ if is_unsynced => self.place_unsynced(core, ticket, bytes),
                    _ => self.place(ticket, bytes),
                }
            }
            any = true;
        }
        any
    }

    fn pull_requests(&mut self, core: ShardId, peer: &mut CorePeer) -> bool {
        let (mut any, mut prepared) = (false, 0);
        while peer.replies_out.has_room() {
            if prepared == 0 {
                prepared = self.prepare(peer);
            }
            prepared = prepared.saturating_sub(1);
            if let Some(mut record) = peer.requests_in.oldest_plain() {
                let (ticket, request, key) = record.plain_request();
                if self.parked.holds_back(core, ticket, key.hash)
                    || !self.serve_plain(core, ticket, &request, &key, &mut peer.replies_out)
                {
                    let request = Request {
                        ticket,
                        repeated_since: Version::NONE,
                        command: request.command(key),
                        framing: request.framing,
                    };
                    if !self.serve_or_park(core, &request, &mut peer.replies_out, &mut peer.starved_since) {
                        record.leave();
                        break;
                    }
                }
                (any, peer.starved_since) = (true, None);
                continue;
            }
            match peer.requests_in.oldest() {
                Some(Received::Request(mut record)) => {
                    if !self.serve_or_park(core, &record.request(), &mut peer.replies_out, &mut peer.starved_since) {
                        record.leave();
                        break;
                    }
                }
                Some(Received::Handover(handover)) => self.adopted.push(*handover),
                Some(Received::Reply(_)) => debug_assert!(false, "replies have links of their own"),
                None => break,
            }
            any = true;
        }
        any
    }

    /// Executes or parks a request. Returns false if it must stay in its queue.
    fn serve_or_park(
        &mut self,
        core: ShardId,
        request: &Request<'_>,
        replies: &mut Writer,
        starved_since: &mut Option<Monotonic>,
    ) -> bool {
        let is_next = !self.parked.holds_back(core, request.ticket, request.command.key.hash);
        let is_taken =
            (is_next && self.serve(core, request, replies, starved_since)) || self.parked.park(core, request, *starved_since);
        if is_taken {
            *starved_since = None;
        }
        is_taken
    }

    /// Retries the parked requests. Returns whether any was served.
    #[cold]
    fn retry_parked(&mut self) -> bool {
        let mut any = false;
        for mut parked in self.parked.take() {
            let (core, mut starved_since, request) = (parked.core, parked.starved_since, parked.request());
            if !self.parked.holds_back(core, request.ticket, request.command.key.hash)
                && let Some(mut peer) = self.context.mesh.take(core.0.into())
            {
                let is_served =
                    peer.replies_out.has_room() && self.serve(core, &request, &mut peer.replies_out, &mut starved_since);
                self.context.mesh.put_back(core.0.into(), peer);
                if is_served {
                    any = true;
                    continue;
                }
            }
            self.context.shard.engine.read_ahead(&request.command);
            parked.starved_since = starved_since;
            self.parked.push(parked);
        }
        any
    }

    /// Executes a plain request of another core. Returns false if it needs the general path.
    #[inline(always)]
    fn serve_plain(
        &mut self,
        core: ShardId,
        ticket: Ticket,
        request: &fast_path::Request<'_>,
        key: &Key<'_>,
        replies: &mut Writer,
    ) -> bool {
        let is_served = (!self.may_follow_batches(&request.framing.head, || request.set.is_none())
            || self.run_batches_before(core, ticket, &request.command(*key)))
            && self.execute_plain(request, key);
        if is_served {
            self.send_reply(ticket, replies);
        }
        is_served
    }

    /// Executes a command of another core, or forwards it to its node. Returns false if it must wait.
    fn serve(
        &mut self,
        core: ShardId,
        request: &Request<'_>,
        replies: &mut Writer,
        starved_since: &mut Option<Monotonic>,
    ) -> bool {
        if self.may_follow_batches(&request.framing.head, || request.command.verb.effect().is_read())
            && !self.run_batches_before(core, request.ticket, &request.command)
        {
            return false;
        }
        let served = self.execute_request(core, request, starved_since);
        if let Served::Answered = served {
            self.send_reply(request.ticket, replies);
        }
        !matches!(served, Served::Busy)
    }

    /// Whether a request is a Redis client's, and batches of the sequencer are pending.
    #[inline(always)]
    fn may_follow_batches(&self, head: &Head, is_read: impl FnOnce() -> bool) -> bool {
        let sequencer = &self.context.mesh.sequencer;
        matches!(head, Head::Resp(_))
            && if is_read() { sequencer.is_pending(self.id()) } else { !sequencer.admits_write(self.id()) }
    }

    #[inline(always)]
    fn send_reply(&mut self, ticket: Ticket, replies: &mut Writer) {
        let is_unsynced = self.shows_unsynced();
        let written = replies.reply_marked(ticket, &mut self.scratch, is_unsynced);
        debug_assert!(written, "has_room was asked before");
    }

    /// Executes a plain request, and writes its reply to `scratch`. Returns false if it needs the general path.
    #[inline(always)]
    pub(in crate::runtime) fn execute_plain(&mut self, request: &fast_path::Request<'_>, key: &Key<'_>) -> bool {
        let Self { context, scratch, .. } = self;
        let needs_ring = context.shard.cluster.is_some() && context.place(&request.command(*key)) != Some(Place::Here);
        if needs_ring || context.shard.observer.is_on() {
            return false;
        }
        scratch.clear();
        crate::runtime::connection::fast_execute::execute(request, &key.stored(&mut KeyScratch::new()), context, scratch)
            .is_ok()
    }

    /// Executes a request with `take_request`, and retries it if only the key locks of later pushes have blocked it.
    pub(in crate::runtime) fn execute_request(
        &mut self,
        core: ShardId,
        request: &Request<'_>,
        starved_since: &mut Option<Monotonic>,
    ) -> Served {
        loop {
            let served = self.take_request(core, request, starved_since);
            let waited_ms = starved_since.map_or(0, |since| self.context.at - since);
            if !matches!(served, Served::Busy) || !self.context.shard.engine.lift_later_holds(&request.command, waited_ms) {
                return served;
            }
        }
    }

    /// Executes the command of a client of `core`, or forwards it to its node.
    fn take_request(&mut self, core: ShardId, request: &Request<'_>, starved_since: &mut Option<Monotonic>) -> Served {
        let Request { ticket, repeated_since, command, framing } = request;
        let context = &mut self.context;
        if let Verb::Call(call @ Call { is_tracked: true, .. }) = command.verb {
            tracking::watch_call(context, call, command.value, (core, ticket.connection, ticket.generation));
        }
        let is_repeated = repeated_since.is_some();
        // A request that the cluster passes on between cores was counted when the cluster accepted it.
        let is_counted = OperationId::of_ticket(*ticket).is_some();
        if context.shard.cluster.is_some() && (is_repeated || context.place(command) != Some(Place::Here)) {
            let origin = if core == context.shard.id { Origin::Connection(*ticket) } else { Origin::Core(core, *ticket) };
            let Some(mut turn) = context.turn() else { return Served::Busy };
            let is_taken = turn.submit_repeated(origin, *repeated_since, command, framing.head, framing.words);
            if is_taken && !is_counted {
                context.commands.count(context.number_of(&command.verb, &framing.head), false);
            }
            self.note_ring_work();
            return if is_taken { Served::Later } else { Served::Busy };
        }
        let client = Client { descriptor: ticket.descriptor, meta: framing.head.is_meta() };
        if let Verb::Call(Call { is_tracked: true, .. }) = command.verb {
            context.shard.engine.set_reader((core, ticket.connection, ticket.generation));
        }
        let number = context.number_of(&command.verb, &framing.head);
        let admission = upstream::admit(context, (core, *ticket), command, framing);
        let mut reply = match admission {
            Admission::Now if context.shard.engine.may_await(command) => {
                let Some(reply) = upstream_writes::execute_for(context, (command, framing), core, *ticket) else {
                    *starved_since = None;
                    return Served::Later;
                };
                reply
            }
            Admission::Now => context.shard.execute(command, client, context.now),
            Admission::Kept => return Served::Later,
            Admission::Later => return Served::Busy,
            Admission::Refused => Reply::Error(Error::Line(UPSTREAM_AWAY)),
        };
        if let Reply::Busy = reply {
            if flash::defer(context, core, *ticket, command, framing) {
                if !is_counted {
                    context.commands.count(number, false);
                }
                *starved_since = None;
                return Served::Later;
            }
            let since = *starved_since.get_or_insert(context.at);
            if context.at < since + limits::STARVED_MS_MAX {
                return Served::Busy;
            }
            reply = Reply::Error(context.starvation());
        }
        *starved_since = None;
        if !is_counted {
            // The client's core counts a failure, when it places the reply.
            context.commands.count(number, false);
        }
        self.scratch.clear();
        protocol::encode(framing, command.key.bytes, &reply, &mut self.scratch);
        if let Verb::Call(Call { is_heavy: true, is_line, .. }) = command.verb {
            context.note_heavy(command.value, is_line, ticket.descriptor);
        }
        Served::Answered
    }

    /// Prefetches the index lines and items for another core's next commands. Returns the number of these commands.
    fn prepare(&mut self, peer: &mut CorePeer) -> usize {
        let (engine, mut prefetch, mut count) = (&self.context.shard.engine, Prefetch::default(), 0);
        for key in peer.requests_in.keys_ahead().take(limits::BATCH_COMMANDS_MAX) {
            engine.prefetch_line(&key, &mut prefetch);
            count += 1;
        }
        engine.prefetch_items(&mut prefetch);
        count
    }
}
