//! Hands the cluster's replies to the askers within this node: the control plane, and the jobs of `crate::txn`.
//!
//! ```text
//!   reply --+-- short ------------------------------------------------> the asker
//!           +-- long --+-- to a whole job: stays in pieces -----------> the job's client
//!                      +-- collected, within the job's `bound::Room` --> the asker; beyond it, an error for each command
//! ```
//!
//! Lives here: the waiting askers, and the collection of long replies. Not here: sending requests (`txn`, `node::redis::txn::ring`),
//! the size of the room (`call::bound`).

use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crossbeam_channel::Sender;

use crate::arena::Body;
use crate::arena::deferred::{self, Deferred, Gaps, Progress, Spliced};
use crate::buffer::Buffer;
use crate::call::batch;
use crate::call::bound::{Access, Room};
use crate::cluster::{EncodedReply, Origin};
use crate::runtime::context::Context;
use crate::txn::{ReplyHead, Request};

/// The requests of one core's askers that wait for their replies.
#[derive(Default)]
pub(super) struct Askers {
    waiting: Vec<Asker>,
    last_number: u64,
    collecting: Vec<Collection>,
    /// A request has ended since the core's own jobs last looked.
    pub has_replies: bool,
}

/// The long replies of one attempt at a job. Its requests may go through several cores.
#[derive(Clone, Default)]
pub(crate) struct LongReplies(Arc<Mutex<Kept>>);

/// The rules for the reply to one request of a job.
pub(crate) struct Terms {
    replies: LongReplies,
    access: Access,
    /// At least the number of its commands.
    answers_count_max: usize,
    whole: Option<Whole>,
}

/// The kind of a job that one request executes whole.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Whole {
    Command,
    Transaction,
}

#[derive(Default)]
struct Kept {
    room: Room,
    /// The reply for the job's client.
    whole: Option<Arc<Body>>,
}

struct Asker {
    number: u64,
    sender: Sender<Vec<u8>>,
    terms: Option<Terms>,
}

/// A long reply of which `bytes` have come.
struct Collection {
    asker: Asker,
    deferred: Deferred,
    bytes: Vec<u8>,
}

impl Askers {
    pub fn expect(&mut self, sender: Sender<Vec<u8>>, terms: Option<Terms>) -> Origin {
        self.last_number += 1;
        self.waiting.push(Asker { number: self.last_number, sender, terms });
        Origin::Control(self.last_number)
    }

    pub fn forget(&mut self, origin: Origin) {
        self.waiting.retain(|asker| !matches!(origin, Origin::Control(number) if number == asker.number));
    }

    pub fn is_collecting(&self) -> bool {
        !self.collecting.is_empty()
    }

    /// Handles the reply to the request with this number.
    pub fn deliver(&mut self, number: u64, reply: EncodedReply<'_>, context: &Context) {
        let Some(index) = self.waiting.iter().position(|asker| asker.number == number) else { return };
        let asker = self.waiting.swap_remove(index);
        self.has_replies = true;
        let (bytes, carried) = reply.into_parts();
        if let Some(deferred) = carried.as_deref().and_then(Buffer::deferred).and_then(Body::take_deferred) {
            return self.collecting.push(Collection { asker, deferred, bytes: Vec::new() });
        }
        let bytes = carried.map_or_else(|| bytes.to_vec(), |buffer| buffer.flatten());
        if bytes.len() <= UNCOUNTED_BYTES_MAX || asker.admit(0..bytes.len(), context) {
            _ = asker.sender.send(bytes);
        } else {
            asker.refuse(&bytes);
        }
    }

    /// Takes the pieces that have come, and hands over the replies that are complete.
    pub fn collect(&mut self, context: &Context) {
        for collection in std::mem::take(&mut self.collecting) {
            match collection.advance(context) {
                Some(unfinished) => self.collecting.push(unfinished),
                None => self.has_replies = true,
            }
        }
    }
}

impl LongReplies {
    /// The terms for a request of this attempt. Only a lock holder's requests have any: the others name one value.
    pub(crate) fn terms(&self, request: &Request) -> Option<Terms> {
        self.terms_of_whole(request, None)
    }

    pub(super) fn terms_of_whole(&self, request: &Request, whole: Option<Whole>) -> Option<Terms> {
        let access = if request.call.writes { Access::Write } else { Access::Read };
        let answers_count_max = request.value.len() / batch::HEAD_BYTES;
        request.has_claim().then(|| Terms { replies: self.clone(), access, answers_count_max, whole })
    }

    /// Frees the room of all replies so far.
    pub(crate) fn clear(&self) {
        *self.kept() = Kept::default();
    }

    /// The reply for the job's client, if it stays in pieces. The request's own reply is empty then.
    pub(super) fn take_whole(&self) -> Option<Arc<Body>> {
        self.kept().whole.take()
    }

    fn kept(&self) -> MutexGuard<'_, Kept> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Asker {
    /// Whether the reply may grow by these bytes. They count until the job discards its replies.
    fn admit(&self, bytes: Range<usize>, context: &Context) -> bool {
        let bytes_max = deferred::answer_bytes_max(context.arena.limit_bytes(), context.protocol.item_bytes_max as usize);
        self.terms.as_ref().is_none_or(|terms| terms.replies.kept().room.take(terms.access, bytes, bytes_max))
    }

    /// Replaces a reply that begins with `start`. Its version stays, for the holder needs that to release the key's lock.
    fn refuse(self, start: &[u8]) {
        let Some(Terms { access, answers_count_max, .. }) = self.terms else { return };
        let Some(head) = ReplyHead::read(start) else { return };
        let errors = access.refusals(head.answers_count.min(answers_count_max));
        _ = self.sender.send([&start[..head.answers_at], errors.as_bytes()].concat());
    }
}

impl Collection {
    /// Takes the pieces that can be had now. Returns itself if more will come. The asker of a reply that broke off gets none.
    fn advance(mut self, context: &Context) -> Option<Self> {
        loop {
            let before = self.bytes.len();
            let progress = self.deferred.write(&mut self.bytes);
            if progress == Progress::More
                && let Some(terms) = &self.asker.terms
                && let Some(start) = terms.whole.and_then(|whole| whole.reply_at(&self.bytes))
            {
                terms.replies.kept().whole = Some(rest_of(self.bytes.split_off(start), self.deferred, context));
                return None;
            }
            if !self.asker.admit(before..self.bytes.len(), context) {
                self.asker.refuse(&self.bytes);
                return None;
            }
            match progress {
                Progress::More if self.bytes.len() > before => {}
                Progress::More => return Some(self),
                Progress::Broken => return None,
                Progress::Done => {
                    _ = self.asker.sender.send(self.bytes);
                    return None;
                }
            }
        }
    }
}

impl Whole {
    /// The offset of the client's reply in the coordinator's, once enough of that has come.
    fn reply_at(self, start: &[u8]) -> Option<usize> {
        ReplyHead::read(start).map(|head| if self == Self::Transaction { head.array_at } else { head.answers_at })
    }
}

/// A reply in pieces: these bytes, and then those that are still to come.
fn rest_of(bytes: Vec<u8>, deferred: Deferred, context: &Context) -> Arc<Body> {
    let gaps: Gaps = deferred.into_source().map(|source| (bytes.len(), source)).into_iter().collect();
    Body::defer(&context.arena, Spliced::new(bytes, gaps))
}

/// A reply up to this length is not counted, so that the usual job takes no lock.
const UNCOUNTED_BYTES_MAX: usize = 4 << 10;
