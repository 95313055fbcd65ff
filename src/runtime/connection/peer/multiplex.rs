//! Puts the frames of a connection to another node into envelopes, and takes them out, if both nodes have `Feature::Multiplexing`.
//!
//! Lives here: the steps between a `Peer` and its multiplexer. Not here: envelopes (`peer::multiplex`), the choice of a carrier
//! (`core::multiplex`).

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Peer, Side};
use crate::buffer::Buffer;
use crate::cluster::ReplySink;
use crate::cluster::links::LinkState;
use crate::peer::agreement::Feature;
use crate::peer::frame::FrameError;
use crate::peer::handshake::Identity;
use crate::peer::multiplex::{Address, Multiplexer, Unpacked};
use crate::routing::ShardId;
use crate::runtime::context::Context;

pub(super) struct Multiplexing {
    pub multiplexer: Multiplexer,
    route: Route,
}

/// The connections to one process that the same side has opened.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::runtime) struct Route {
    /// Stands for the other node's id and incarnation.
    process_hash: u64,
    /// Both nodes prefer the same one of their two routes, so that TCP's acknowledgements travel with data.
    pub is_preferred: bool,
}

impl Route {
    /// The route that the other side has opened.
    pub fn opposite(self) -> Self {
        Self { is_preferred: !self.is_preferred, ..self }
    }
}

impl Peer {
    /// Switches to envelopes at the end of the handshake, if both nodes have agreed on them.
    pub(super) fn begin_multiplexing(&mut self, other: &Identity, own: &Identity) {
        if self.stream.agreement().is_some_and(|agreement| agreement.has(Feature::Multiplexing)) {
            let process_hash = xxh3_64_with_seed(other.id.as_bytes(), other.incarnation);
            let route = Route { process_hash, is_preferred: self.is_inbound() == (other.id < own.id) };
            let multiplexing = self.multiplexing.insert(Box::new(Multiplexing { multiplexer: Multiplexer::default(), route }));
            self.stream.flush(&mut multiplexing.multiplexer.outgoing);
        }
    }

    /// Feeds the stream the content of its envelopes, and passes the other envelopes on. Returns whether the stream is blocked.
    pub(super) fn unpack(
        &mut self,
        multiplexer: &mut Multiplexer,
        at: (u32, u32),
        fresh: &[u8],
        context: &mut Context,
        clients: &mut ReplySink<'_>,
    ) -> Result<bool, FrameError> {
        let own = Address { core: context.shard.id.0, connection: at.0, generation: at.1 };
        // Until the first call, the stream has kept the bytes behind the handshake as they came.
        let kept = if multiplexer.own.replace(own).is_none() { self.stream.take_pending() } else { Vec::new() };
        let (now, mut is_blocked) = (context.at, None);
        let mut handle = |piece: Unpacked<'_>| {
            match piece {
                Unpacked::Own(bytes) => is_blocked = Some(self.feed(at, bytes, context, clients)?),
                Unpacked::Piggybacked { core, envelope } => context.mesh.pass_envelope(ShardId(core), envelope),
            }
            Ok(())
        };
        [&kept, fresh].into_iter().try_for_each(|input| multiplexer.unpack(input, now, &mut handle))?;
        match is_blocked {
            None if self.stream.has_pending() => self.feed(at, &[], context, clients),
            is_blocked => Ok(is_blocked == Some(true)),
        }
    }

    /// Moves the pending output to `carrier`, by way of the empty buffer `frames`. False if this connection must be flushed.
    pub(in crate::runtime) fn piggyback(&mut self, carrier: &mut Peer, context: &mut Context, frames: &mut Buffer) -> bool {
        let is_simple = !self.relay.is_active() && self.stream.output.bodies.is_empty();
        let Some(carrier) = carrier.multiplexer().filter(|_| is_simple && self.multiplexing.is_some()) else { return false };
        self.take_frames(context, frames);
        // The other node closes a connection that is ending, and must have read all its responses by then.
        let is_ending = self.is_ending;
        if let Some(multiplexer) = self.multiplexer().filter(|_| !frames.bytes.is_empty())
            && (is_ending || !multiplexer.piggyback(frames, carrier, context.at))
        {
            multiplexer.postpone(frames, context.at);
        }
        self.is_drained()
    }

    /// Whether this connection will stay open for the frames of others.
    pub(in crate::runtime) fn may_carry(&self, context: &Context) -> bool {
        match (&self.side, &context.shard.cluster) {
            (&Side::Outbound(link), Some(cluster)) => cluster.links.link(link).state == LinkState::Up,
            (Side::Inbound { elsewhere: None, .. }, _) => !self.is_ending,
            _ => false,
        }
    }

    /// Whether frames or envelopes wait for `flush`.
    pub(in crate::runtime) fn has_output(&self, context: &Context) -> bool {
        let cluster = context.shard.cluster.as_ref();
        !self.is_drained() || self.link().zip(cluster).is_some_and(|(link, cluster)| cluster.links.has_frames(link))
    }

    /// The route of a connection with `Feature::Multiplexing`.
    pub(in crate::runtime) fn route(&self) -> Option<Route> {
        Some(self.multiplexing.as_ref()?.route)
    }

    pub(in crate::runtime) fn multiplexer(&mut self) -> Option<&mut Multiplexer> {
        Some(&mut self.multiplexing.as_mut()?.multiplexer)
    }
}
