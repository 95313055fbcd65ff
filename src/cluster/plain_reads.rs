//! A client's get that is forwarded without an operation, because no other request on its key is under way here.
//!
//! ```text
//!   send --BATCH--> REPLIES --> its client's answer
//!          anything else: a second request on its key, another response, a lost link, a new view, a sweep --> promoted to an operation
//! ```
//!
//! An operation, its chain and its stored command take six cache lines, which are cold after each round trip. This record takes two.
//! A promoted read is as if it had been an operation from the start, so no other file has a rule for plain ones.
//!
//! Lives here: the table, and the promotion. Not here: the choice of the link (`coordinate`), the life of an operation (`forward`).

use arrayvec::ArrayVec;

use super::links::{LinkId, LinkState};
use super::operations::{NewOperation, OpState, Passage};
use super::requests::{Forward, Purpose};
use super::slots::Slots;
use super::{Cluster, Origin, Turn};
use crate::command::{Command, Effect, Value};
use crate::limits;
use crate::peer::frame;
use crate::protocol::Head;
use crate::routing::Ticket;
use crate::version::Version;

/// The plain reads of one core that are under way.
pub(super) struct PlainReads {
    slots: Slots<PlainRead>,
    /// The first read of each bucket, by the hash of the whole key.
    buckets: Box<[u16; COUNT_MAX]>,
    /// The meta of the read that is being sent.
    scratch: Vec<u8>,
}

struct PlainRead {
    ticket: Ticket,
    key_hash: u64,
    /// The id of its request.
    id: u32,
    next_in_bucket: u16,
    /// That of its `Execute`.
    meta: ArrayVec<u8, META_BYTES_MAX>,
}

impl PlainReads {
    pub fn len(&self) -> usize {
        self.slots.len()
    }

    /// Asks the cache for the memory that `answer` reads.
    #[inline]
    pub fn prefetch(&self, index: u16) {
        self.slots.prefetch(index.into());
    }

    /// The read of a key.
    #[inline]
    fn find(&self, key_hash: u64) -> Option<u16> {
        self.bucket(key_hash).find(|(_, read)| read.key_hash == key_hash).map(|(index, _)| index)
    }

    /// Whether a key may get a read. A client can compute the hashes of keys, and must not be able to fill one bucket.
    #[inline]
    fn has_room(&self, key_hash: u64) -> bool {
        let mut others = self.bucket(key_hash).enumerate();
        self.len() < COUNT_MAX && others.all(|(count, (_, read))| count + 1 < BUCKET_READS_MAX && read.key_hash != key_hash)
    }

    #[inline]
    fn bucket(&self, key_hash: u64) -> impl Iterator<Item = (u16, &PlainRead)> {
        let at = |index: u16| Some((index, self.slots.get(index.into())?));
        std::iter::successors(at(self.buckets[bucket_of(key_hash)]), move |(_, read)| at(read.next_in_bucket))
    }

    #[inline]
    fn remove(&mut self, index: u16) -> Option<PlainRead> {
        let read = self.slots.remove(index.into())?;
        let mut pointer = &mut self.buckets[bucket_of(read.key_hash)];
        while *pointer != index {
            let next = usize::from(*pointer);
            pointer = &mut self.slots[next].next_in_bucket;
        }
        *pointer = read.next_in_bucket;
        Some(read)
    }
}

impl Default for PlainReads {
    fn default() -> Self {
        Self { slots: Slots::default(), buckets: Box::new([NONE; COUNT_MAX]), scratch: Vec::new() }
    }
}

/// Forwards a get without options over a link. False if it must become an operation, and then nothing has happened.
#[inline]
pub(super) fn send(turn: &mut Turn<'_>, ticket: Ticket, command: &Command<'_>, framing: Head, link: LinkId) -> bool {
    let (moment, key_hash) = (turn.moment(), command.key.whole_hash());
    let Cluster { plain_reads, operations, links, requests, figures, .. } = &mut *turn.cluster;
    let is_open = links.link(link).state == LinkState::Up && requests.has_room(links, link) && !operations.has_stalled_on(link);
    if !is_open || operations.has(&command.key) || !plain_reads.has_room(key_hash) {
        return false;
    }
    let PlainReads { slots, buckets, scratch } = plain_reads;
    scratch.clear();
    frame::write_execute(command, framing.to_bytes(), b"", scratch);
    if scratch.len() > META_BYTES_MAX {
        return false;
    }
    let first = &mut buckets[bucket_of(key_hash)];
    let (index, read) =
        slots.insert_with(|| PlainRead { ticket, key_hash, id: 0, next_in_bucket: *first, meta: ArrayVec::new() });
    *first = index as u16;
    _ = read.meta.try_extend_from_slice(scratch);
    let forward = Forward {
        hops: 1,
        follows: false,
        life_ms: limits::PEER_LEASE_MS,
        repeated_since: Version::NONE,
        passed_on: None,
        meta: scratch,
        value: Value::EMPTY,
    };
    read.id = requests.execute(links, link, Purpose::PlainRead(*first), forward, moment);
    figures.forwarded += 1;
    true
}

/// A read has its reply, and its request has ended.
#[inline]
pub(super) fn answer(cluster: &mut Cluster, index: u16, reply: &[u8]) {
    if let Some(read) = cluster.plain_reads.remove(index) {
        cluster.outbox.put_bytes(Origin::Connection(read.ticket), reply);
    }
}

/// Promotes the read of a key that is about to get another request.
#[inline]
pub(super) fn promote_key(cluster: &mut Cluster, key_hash: u64) {
    if cluster.plain_reads.len() > 0
        && let Some(index) = cluster.plain_reads.find(key_hash)
    {
        promote(cluster, index);
    }
}

/// Promotes the read that a response answers, if it is one.
#[inline]
pub(super) fn promote_request(cluster: &mut Cluster, link: LinkId, id: u32) {
    if let Some(&Purpose::PlainRead(index)) = cluster.requests.purpose(link, id) {
        promote(cluster, index);
    }
}

/// O(reads that were ever under way at once).
pub(super) fn promote_all(cluster: &mut Cluster) {
    let mut index = 0;
    while cluster.plain_reads.len() > 0 {
        promote(cluster, index);
        index += 1;
    }
}

#[inline(never)]
fn promote(cluster: &mut Cluster, index: u16) {
    let Some(PlainRead { ticket, key_hash, id, meta, .. }) = cluster.plain_reads.remove(index) else { return };
    let Cluster { operations, requests, .. } = cluster;
    let Some(request) = requests.get_mut(id) else { return };
    let (mut stored, origin) = (operations.spare(), Origin::Connection(ticket));
    stored.keep_meta(&meta);
    let hash = stored.execute().map_or(0, |execute| execute.command.key.hash);
    let new = NewOperation {
        origin,
        passage: Passage::OWN,
        hash,
        key_hash,
        stored,
        effect: Effect::Pure,
        has_claim: false,
        is_first: false,
    };
    let operation = operations.insert(new, request.sent_at);
    operations.enter(operation, OpState::Forwarded { link: request.link });
    request.purpose = Purpose::Forward(operation);
}

#[inline]
fn bucket_of(key_hash: u64) -> usize {
    key_hash as usize % COUNT_MAX
}

/// Plain reads of one core, and buckets for them. Further ones are operations.
const COUNT_MAX: usize = 4096;
const BUCKET_READS_MAX: usize = 4;
/// A key of up to 68 bytes, so that a read takes two cache lines.
const META_BYTES_MAX: usize = 90;
const NONE: u16 = u16::MAX;
