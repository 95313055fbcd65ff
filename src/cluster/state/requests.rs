//! Tracks the requests in flight to other nodes: the purpose of each, and the limits on their number and size.
//!
//! ```text
//!   send(PUT, purpose) --> | id 0: link 3, purpose | id 1: .. |     frame with the id --> output of the link
//!   response with id 0 --> its purpose, once                       link 3 lost --> the purposes of all its requests, in order
//! ```
//!
//! At most `PEER_WINDOW` commands are in flight over one link, fewer while it is congested, and `PEER_OUTSTANDING_BYTES_MAX` bytes over
//! all links. At that byte limit, this core executes nothing that must be replicated until half of the bytes are answered.
//!
//! Lives here: the table and the limits. Not here: the state of a link (`links`), the handling of responses
//! (`inbound::responses`).

use super::operations::{Attempt, OperationId};
use super::slots::Slots;
use crate::call::batch;
use crate::cluster::links::{self, LinkId, Links, SendBuffer};
use crate::cluster::view::PeerId;
use crate::command::{Call, Replica, Value};
use crate::limits;
use crate::peer::agreement::Agreement;
use crate::peer::frame::{self, Along, ExecuteFlags, Kind, OpenBatch, OpenCopies, Stamp};
use crate::time::Monotonic;
use crate::version::Version;

/// The reason why a request was sent.
#[derive(Debug)]
pub enum Purpose {
    /// A forwarded command.
    Forward(OperationId),
    /// A subscription to a wake-up for the key with this hash.
    Subscription(u64),
    /// A fetch of a node's version of the key.
    Read(Attempt, PeerId),
    /// A fetch of a node's version that is newer than the command's write.
    Refetch(Attempt, PeerId),
    /// A fetch of a key whose value cannot be read from flash.
    Unreadable(PeerId, Box<[u8]>),
    /// A replica of a command's write.
    Copy(Attempt, PeerId),
    /// Several such replicas in one frame.
    Copies(PeerId, Vec<Attempt>),
    /// A replica for a next owner of the key. No client waits for it.
    Pending(SentItem),
    /// A replica for a node that had an older version.
    Repair,
    /// A request of a near cache's session, by its number in `near_cache::subscriber`.
    Reader(u32),
    /// A request for a lease only.
    Sync,
    /// A probe of whether a node accepts an item of this length: see `mixed_versions`.
    Probe(PeerId, u32),
    /// A flush, by its number, and its round.
    Fence(u32, u8),
    /// The replay of a hint.
    Replay(SentItem),
    /// Items of dirty partitions.
    Stream(SentCopies),
    /// A part of a replica, or a delta between two parts: see `replication::send`.
    Part(u32),
    /// Digests of these partitions.
    Digests(PeerId, Box<[u32]>),
    /// Keys and versions: the value of a `Versions`.
    Versions(PeerId, Box<[u8]>),
    /// A report of used items to a node.
    Uses(PeerId, Box<[u8]>),
    /// A query about unsaved writes: the value of its `Versions`.
    Unsaved(LinkId, Box<[u8]>),
    /// Writes that this core has coordinated in the place of the core at the other end of this link.
    Runs(LinkId),
    /// The loser of a conflict with this serial number.
    Loser(u64),
    /// The announcement of dirty partitions.
    Begin(PeerId, u32),
    /// The announcement of keys that are missing on a node.
    Missing(PeerId, u32),
    /// The notice of partitions whose old items were purged here.
    Purged(PeerId, u32, Box<[u32]>),
}

/// An item in flight to a node that lacks it.
#[derive(Debug)]
pub struct SentItem {
    /// The node.
    pub node: PeerId,
    /// The key.
    pub key: Box<[u8]>,
    /// The version sent.
    pub version: Version,
    /// The generation of the handoff to the node when the item was sent. Items of a generation that was given up since are
    /// ignored.
    pub generation: u32,
}

/// Items of dirty partitions that are in flight, in one frame, to a node that lacks them.
#[derive(Debug)]
pub struct SentCopies {
    /// The node.
    pub node: PeerId,
    /// See `SentItem::generation`.
    pub generation: u32,
    /// The partition of each item.
    pub partitions: Box<[u32]>,
    /// A bit for each item that may not be evicted; the lowest bit is the first item's.
    pub precious: u64,
    /// The bytes of their keys and values.
    pub bytes: u64,
}

/// A request in flight.
pub(in crate::cluster) struct InFlight {
    pub(in crate::cluster) link: LinkId,
    /// When it was sent.
    pub(in crate::cluster) sent_at: Monotonic,
    /// The number of requests that were sent before it.
    number: u64,
    /// Its size.
    bytes: usize,
    /// The reason why it was sent.
    pub(in crate::cluster) purpose: Purpose,
}

/// A request to send, without its meta.
pub(in crate::cluster) struct Request<'a> {
    link: LinkId,
    kind: Kind,
    flags: u8,
    hops: u8,
    value: Value<'a>,
    purpose: Purpose,
}

impl Request<'_> {
    /// A request without a value.
    pub(in crate::cluster) fn new(link: LinkId, kind: Kind, purpose: Purpose) -> Self {
        Self { link, kind, flags: 0, hops: 0, value: Value::EMPTY, purpose }
    }
}

impl<'a> Request<'a> {
    /// A request with a value.
    pub(in crate::cluster) fn with_value(link: LinkId, kind: Kind, value: Value<'a>, purpose: Purpose) -> Self {
        Self { link, kind, flags: 0, hops: 0, value, purpose }
    }

    /// Marks the request as the replay of an item that the node lacks, rather than a new write.
    pub(in crate::cluster) fn replayed(self) -> Self {
        self.replayed_if(true)
    }

    pub(in crate::cluster) fn replayed_if(self, is_replayed: bool) -> Self {
        self.with_hops(if is_replayed { frame::HOPS_REPLAYED } else { 0 })
    }

    /// Sets the frame's hop count.
    pub(in crate::cluster) fn with_hops(self, hops: u8) -> Self {
        Self { hops, ..self }
    }

    /// Sets the frame's flags.
    pub(in crate::cluster) fn with_flags(self, flags: u8) -> Self {
        Self { flags, ..self }
    }
}

/// The stamp that a frame carries, and the time at which it is sent.
#[derive(Clone, Copy)]
pub(in crate::cluster) struct Moment {
    pub(in crate::cluster) stamp: Stamp,
    pub(in crate::cluster) at: Monotonic,
}

/// A command on its way to the node that executes it.
#[derive(Clone, Copy, Debug)]
pub(in crate::cluster) struct Forward<'a> {
    /// The number of nodes that it has passed, this one included.
    pub(in crate::cluster) hops: u8,
    /// Other commands on its key are in flight over the same link.
    pub(in crate::cluster) follows: bool,
    /// The time for which it may be executed.
    pub(in crate::cluster) life_ms: u64,
    /// The time that its value may take to arrive, beside its life.
    pub(in crate::cluster) transfer_ms: u64,
    /// See `Operation::repeated_since`.
    pub(in crate::cluster) repeated_since: Version,
    /// The hash of the id of the node that it came from, if that is another node.
    pub(in crate::cluster) passed_on: Option<u64>,
    /// The value lacks the texts of its scripts.
    pub(in crate::cluster) is_abridged: bool,
    /// The meta of its `Execute`.
    pub(in crate::cluster) meta: &'a [u8],
    /// The command's value.
    pub(in crate::cluster) value: Value<'a>,
}

/// The replica of a write that a client waits for.
#[derive(Clone, Copy)]
pub(in crate::cluster) struct NewCopy<'a> {
    pub(in crate::cluster) link: LinkId,
    pub(in crate::cluster) attempt: Attempt,
    pub(in crate::cluster) replica: &'a Replica<'a>,
    pub(in crate::cluster) along: Along<'a>,
}

/// All unanswered requests of a core to other nodes.
#[derive(Default)]
pub struct Requests {
    in_flight: Slots<InFlight>,
    /// The bytes of these requests. `is_full` is set when they reach the limit, and cleared below half of it.
    bytes: usize,
    is_full: bool,
    /// Empty lists for `Purpose::Copies`, kept for reuse.
    spare_lists: Vec<Vec<Attempt>>,
    /// Requests sent since start.
    pub sent: u64,
}

impl Requests {
    /// The number of requests in flight.
    pub(in crate::cluster) fn outstanding(&self) -> usize {
        self.in_flight.len()
    }

    /// The bytes of the requests in flight.
    pub(in crate::cluster) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether one more forwarded command may go over a link. The window paces those that were rejected as late: sent again all at
    /// once, they would be late again.
    #[inline]
    pub(in crate::cluster) fn takes_command(&self, links: &Links, link: LinkId, window: usize) -> bool {
        self.has_room(links, link) && links.commands_count(link) < window && !links.is_excluded(link)
    }

    /// Whether one more request may go over a link.
    #[inline]
    pub(in crate::cluster) fn has_room(&self, links: &Links, link: LinkId) -> bool {
        !self.is_full && links.link(link).outstanding < limits::PEER_WINDOW
    }

    /// Whether so many bytes are in flight that writes that need replicas should wait.
    pub(in crate::cluster) fn is_full(&self) -> bool {
        self.is_full
    }

    /// Sends a request, and connects the link if it is idle.
    pub(in crate::cluster) fn send(
        &mut self,
        links: &mut Links,
        request: Request<'_>,
        moment: Moment,
        meta: impl FnOnce(&mut Vec<u8>),
    ) {
        let Request { link, kind, flags, hops, value, purpose } = request;
        let (id, target) = self.expect(links, link, purpose, moment.at);
        let output = target.in_order();
        let before = output.bytes.len();
        frame::write(output, (kind, flags, hops, id), moment.stamp, value, meta);
        let bytes = output.bytes.len() - before;
        links.allow_transfer(link, links::transfer_ms(value), moment.at);
        self.charge(id, bytes);
    }

    /// Sends the small replica of a write, in one frame with those just before it. The link must accept batched replicas.
    #[inline]
    pub(in crate::cluster) fn copy(&mut self, links: &mut Links, copy: NewCopy<'_>, moment: Moment) {
        let NewCopy { link, attempt, replica, along } = copy;
        let (target, copy_bytes) = (links.outgoing(link), frame::copy_bytes_max(replica, along));
        let before = target.frames.bytes.len();
        if !target.copies.is_some_and(|open| open.takes(&target.frames, moment.stamp, copy_bytes)) {
            let attempts = self.spare_lists.pop().unwrap_or_else(|| Vec::with_capacity(frame::BATCH_COUNT_MAX));
            let purpose = Purpose::Copies(links.link(link).node, attempts);
            let (id, target) = self.expect(links, link, purpose, moment.at);
            target.copies = Some(OpenCopies::begin(&mut target.frames, id, moment.stamp));
        }
        let SendBuffer { frames, copies: Some(open), .. } = links.outgoing(link) else { return };
        open.push(frames, moment.stamp, replica, along);
        if let Some(InFlight { purpose: Purpose::Copies(_, attempts), .. }) = self.in_flight.get_mut(open.id as usize) {
            attempts.push(attempt);
        }
        self.charge(open.id, frames.bytes.len() - before);
    }

    /// Keeps the list of a `Purpose::Copies` for the next one.
    pub(in crate::cluster) fn recycle(&mut self, mut attempts: Vec<Attempt>) {
        if self.spare_lists.len() < SPARE_LISTS_MAX {
            attempts.clear();
            self.spare_lists.push(attempts);
        }
    }

    /// Sends a command, in one frame with the commands just before it that take the same route.
    #[inline(always)]
    pub(in crate::cluster) fn execute(
        &mut self,
        links: &mut Links,
        link: LinkId,
        request: OperationId,
        command: Forward<'_>,
        moment: Moment,
    ) {
        let Forward { hops, follows, life_ms, transfer_ms, repeated_since, passed_on, is_abridged, meta, value } = command;
        let translated = links.other_tables(link).and_then(|agreement| translate(agreement, meta, value));
        let (meta, value) = translated.as_ref().map_or((meta, value), |(meta, words)| (meta, Value::Bytes(words)));
        let is_plain = repeated_since.is_none() && passed_on.is_none() && !is_abridged;
        let heard_ms = links.heard_clock(link);
        links.on_command_sent(link);
        let (id, target) = self.expect(links, link, Purpose::Forward(request), moment.at);
        let life = (life_ms.min(limits::PEER_LEASE_MS) / frame::LIFE_UNIT_MS) as u8;
        let (heard_ms, life) = heard_ms.map_or((0, 0), |heard_ms| (heard_ms, life));
        let stamp = Stamp { heard_ms, life, ..moment.stamp };
        let before = target.frames.bytes.len() + target.commands.bytes.len();
        match value {
            Value::Bytes(value) if is_plain && frame::element_bytes(meta, value) <= BATCHED_BYTES_MAX => {
                let (element_bytes, output) = (frame::element_bytes(meta, value), &mut target.commands);
                let batch = match &mut target.batch {
                    Some(batch) if batch.takes(output, hops, stamp, element_bytes) => batch,
                    closed => closed.insert(OpenBatch::begin(output, hops, stamp)),
                };
                batch.push(output, (id, follows), stamp, meta, value);
            }
            _ => write_alone(target, id, stamp, Forward { meta, value, ..command }),
        }
        let bytes = target.frames.bytes.len() + target.commands.bytes.len() - before;
        links.allow_transfer(link, transfer_ms, moment.at);
        self.charge(id, bytes);
    }

    /// Registers a request that is about to be written. Returns its id, and the buffer to write it to.
    #[inline(always)]
    fn expect<'l>(&mut self, links: &'l mut Links, link: LinkId, purpose: Purpose, at: Monotonic) -> (u32, &'l mut SendBuffer) {
        let (id, _) = self.in_flight.insert_with(|| InFlight { link, sent_at: at, number: self.sent, bytes: 0, purpose });
        self.sent += 1;
        (id, links.expect(link, at))
    }

    /// Counts the bytes that were just written for a request.
    #[inline]
    fn charge(&mut self, id: u32, bytes: usize) {
        let Some(in_flight) = self.in_flight.get_mut(id as usize) else { return };
        in_flight.bytes += bytes;
        self.bytes += bytes;
        self.is_full |= self.bytes >= limits::PEER_OUTSTANDING_BYTES_MAX;
    }

    /// Subtracts the bytes of a request that was answered or lost.
    fn discharge(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.is_full &= self.bytes >= limits::PEER_OUTSTANDING_BYTES_MAX / 2;
    }

    /// The purpose of a request that is in flight over this link.
    #[inline]
    pub(in crate::cluster) fn purpose(&self, link: LinkId, id: u32) -> Option<&Purpose> {
        self.in_flight.get(id as usize).filter(|in_flight| in_flight.link == link).map(|in_flight| &in_flight.purpose)
    }

    /// Removes and returns the request that a response answers. `None` if there is none, which a correct peer never causes.
    #[inline(always)]
    pub(in crate::cluster) fn answered(&mut self, links: &mut Links, link: LinkId, id: u32, at: Monotonic) -> Option<InFlight> {
        let in_flight = self.in_flight.get(id as usize).filter(|in_flight| in_flight.link == link)?;
        debug_assert!(in_flight.sent_at <= at);
        links.answered(link, at);
        if matches!(in_flight.purpose, Purpose::Forward(_)) {
            links.on_command_answered(link);
        }
        let in_flight = self.in_flight.remove(id as usize)?;
        self.discharge(in_flight.bytes);
        Some(in_flight)
    }

    /// Removes the requests in flight over a lost link that `which` selects. Returns their purposes in send order.
    pub(in crate::cluster) fn take_lost(&mut self, link: LinkId, which: impl Fn(&Purpose) -> bool) -> Vec<Purpose> {
        let of_link = self.in_flight.iter().filter(|(_, in_flight)| in_flight.link == link && which(&in_flight.purpose));
        let mut ids: Vec<(u64, usize)> = of_link.map(|(id, in_flight)| (in_flight.number, id)).collect();
        ids.sort_unstable();
        let mut lost = Vec::with_capacity(ids.len());
        for (_, id) in ids {
            let Some(in_flight) = self.in_flight.remove(id) else { continue };
            self.discharge(in_flight.bytes);
            lost.push(in_flight.purpose);
        }
        lost
    }

    /// The number of requests in flight over a link. O(requests in flight).
    pub(in crate::cluster) fn count_of(&self, link: LinkId) -> u32 {
        self.in_flight.iter().filter(|(_, in_flight)| in_flight.link == link).count() as u32
    }
}

/// Writes a command in a frame of its own.
#[inline(never)]
fn write_alone(target: &mut SendBuffer, id: u32, stamp: Stamp, command: Forward<'_>) {
    let Forward { hops, follows, transfer_ms, repeated_since, passed_on, is_abridged, meta, value, .. } = command;
    let flags = ExecuteFlags::FOLLOWS.when(follows).with_transfer(transfer_ms)
        | ExecuteFlags::REPEATED.when(repeated_since.is_some())
        | ExecuteFlags::PASSED_ON.when(passed_on.is_some())
        | ExecuteFlags::ABRIDGED.when(is_abridged);
    frame::write(target.in_order(), (Kind::Execute, flags.bits(), hops, id), stamp, value, |output| {
        if repeated_since.is_some() {
            frame::write_version(repeated_since, output);
        }
        if let Some(node) = passed_on {
            output.extend_from_slice(&node.to_le_bytes());
        }
        output.extend_from_slice(meta);
    });
}

/// Translates the meta and arguments of a Redis command to another node's command numbers; `mixed_versions::admit` has checked
/// that the node has them. `None` for other commands.
#[cold]
fn translate(agreement: &Agreement, meta: &[u8], value: Value<'_>) -> Option<(Vec<u8>, Vec<u8>)> {
    let (call, mut meta, mut words) = (frame::call_of(meta)?, meta.to_vec(), value.to_vec());
    match call.number {
        Call::EXEC => words = batch::renumbered(&words, |call, words| agreement.number_of(call, words))?.into_owned(),
        _ => frame::renumber_call(&mut meta, agreement.number_of(call, &words)?),
    }
    Some((meta, words))
}

/// Commands above this many bytes are sent in a frame of their own.
const BATCHED_BYTES_MAX: usize = 2 << 10;
/// Most lists of attempts that are kept for reuse. Each has 768 bytes.
const SPARE_LISTS_MAX: usize = 64;
