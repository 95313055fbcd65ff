//! The two ends of a lane: the queue into which a program's threads put requests, and the slot in which each finds its answer.
//!
//! ```text
//!   any thread --submit--> | requests | --swapped whole, once a turn--> the core --finish--> Slot --wakes--> the future
//! ```
//!
//! The sender allocates all that a request needs, the room for its answer too, and frees it. The core never waits for the queue's lock.
//! A request that is dropped fills its slot, so no future waits for a core that has ended.
//!
//! Lives here: the queue, its bound, the slot. Not here: what a core does with a request (`lane`), the bytes of commands (`embed`).

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::task::{Poll, Waker};

use crate::buffer::Buffer;
use crate::runtime::mesh::Shared;
use crate::runtime::near::Watch;
use crate::{arena, limits};

/// The requests of a program for one core.
pub(crate) struct Queue {
    waiting: Mutex<VecDeque<Request>>,
    has_requests: AtomicBool,
    /// A future was dropped, or the queue closed: commands that wait for a key may have to end.
    has_withdrawals: AtomicBool,
    /// Changed under the lock of `waiting`.
    is_closed: AtomicBool,
    /// Memory of the requests that have no answer yet.
    open_bytes: AtomicUsize,
    /// Room that recent answers needed.
    pub(super) answer_bytes: AtomicUsize,
    /// `None` once the core ends: a client that outlives its node keeps nothing of it.
    bell: RwLock<Option<Arc<Shared>>>,
    core: usize,
}

/// One command, from its sender to its answer.
pub(super) struct Request {
    pub command: Command,
    pub answer: Answer,
    /// The core has begun with it.
    pub is_started: bool,
    pub weight_bytes: usize,
    slot: Option<Arc<Slot>>,
}

/// A command in the bytes of its protocol.
pub(crate) struct Command {
    pub bytes: Vec<u8>,
    pub form: Form,
    /// Of the pinned database that its key belongs to by its prefix; else 0.
    pub place: u8,
    /// `Key::whole_hash` of the key by which it keeps its order.
    pub key_hash: Option<u64>,
    /// Of a near cache that wants to keep the answer.
    pub watch: Option<Box<Watch>>,
}

/// The protocol of a command, and what `CLIENT PAUSE` and its key's line must know of a meta command.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    MetaRead,
    /// A write that loads an absent key, as a read does.
    MetaTouch,
    /// A write whose effect does not depend on what is there.
    MetaWrite,
    /// One whose effect does.
    MetaChange,
    Resp,
}

/// An answer in the bytes of its protocol.
#[derive(Default)]
pub(crate) struct Answer {
    pub(super) output: Buffer,
    /// The bytes of the deferred bodies of `output`, in their order.
    pub(super) deferred: Vec<Vec<u8>>,
    /// The command's bytes, which return to the sender to be freed there.
    spent: Vec<u8>,
}

/// Why a request has no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    /// The queue was full; not executed.
    Full,
    /// The node has stopped; not executed.
    Stopped,
    /// The node has stopped, its disk has failed, or the answer broke off; perhaps executed.
    Unknown,
}

type Outcome = Result<Answer, Loss>;

/// Where a future finds its answer.
#[derive(Default)]
pub(crate) struct Slot {
    content: Mutex<(Option<Outcome>, Option<Waker>)>,
    is_abandoned: AtomicBool,
}

impl Queue {
    /// An empty queue for a core of this node.
    pub fn new(shared: &Arc<Shared>, core: usize) -> Arc<Self> {
        Arc::new(Self {
            waiting: Mutex::default(),
            has_requests: AtomicBool::new(false),
            has_withdrawals: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
            open_bytes: AtomicUsize::new(0),
            answer_bytes: AtomicUsize::new(ANSWER_BYTES_MIN),
            bell: RwLock::new(Some(shared.clone())),
            core,
        })
    }

    /// Queues a command. An empty queue takes one of any size.
    pub fn submit(&self, command: Command) -> Result<Arc<Slot>, Loss> {
        let is_crowded = self.open_bytes.load(Relaxed) > CROWDED_BYTES;
        let room_bytes = if is_crowded { ANSWER_BYTES_MIN } else { self.answer_bytes.load(Relaxed) };
        let (slot, weight_bytes) = (Arc::<Slot>::default(), command.bytes.capacity() + room_bytes + REQUEST_BYTES);
        let answer = Answer { output: Buffer::with_capacity(room_bytes), ..Answer::default() };
        let request = Request { command, answer, is_started: false, weight_bytes, slot: Some(slot.clone()) };
        let mut waiting = lock(&self.waiting);
        if self.is_closed() {
            return Err(Loss::Stopped);
        }
        let open_bytes = self.open_bytes.load(Relaxed);
        if open_bytes > 0 && open_bytes + weight_bytes > limits::LANE_BYTES_MAX {
            return Err(Loss::Full);
        }
        self.open_bytes.fetch_add(weight_bytes, Relaxed);
        if waiting.is_empty() {
            waiting.shrink_to(KEPT_REQUESTS_MAX);
        }
        waiting.push_back(request);
        self.has_requests.store(true, Release);
        drop(waiting);
        self.ring();
        Ok(slot)
    }

    /// Nobody wants this answer any more: a command that waits for a key gives up its place.
    pub fn withdraw(&self, slot: &Slot) {
        slot.is_abandoned.store(true, Release);
        self.has_withdrawals.store(true, Release);
        self.ring();
    }

    /// Takes no more commands. Those that it has are still executed.
    pub fn close(&self) {
        let waiting = lock(&self.waiting);
        self.is_closed.store(true, Release);
        drop(waiting);
        self.has_withdrawals.store(true, Release);
        self.ring();
    }

    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Acquire)
    }

    /// Whether every command has its answer.
    pub fn is_idle(&self) -> bool {
        self.open_bytes.load(Acquire) == 0
    }

    fn ring(&self) {
        if let Some(shared) = &*self.bell.read().unwrap_or_else(PoisonError::into_inner) {
            shared.cores[self.core].ring_doorbell();
        }
    }

    pub(super) fn has_requests(&self) -> bool {
        self.has_requests.load(Acquire)
    }

    pub(super) fn has_withdrawals(&self) -> bool {
        self.has_withdrawals.load(Acquire)
    }

    pub(super) fn take_withdrawals(&self) -> bool {
        self.has_withdrawals() && self.has_withdrawals.swap(false, AcqRel)
    }

    /// Exchanges an empty queue for all waiting requests, unless a sender has the lock.
    pub(super) fn take(&self, empty: &mut VecDeque<Request>) {
        if self.has_requests()
            && let Ok(mut waiting) = self.waiting.try_lock()
        {
            std::mem::swap(&mut *waiting, empty);
            self.has_requests.store(false, Relaxed);
        }
    }

    /// Requests of this weight have their answers.
    pub(super) fn release(&self, weight_bytes: usize) {
        self.open_bytes.fetch_sub(weight_bytes, Release);
    }

    /// The core ends, with all requests that it has not answered.
    pub(super) fn end(&self) {
        *self.bell.write().unwrap_or_else(PoisonError::into_inner) = None;
        self.close();
        let lost = std::mem::take(&mut *lock(&self.waiting));
        self.open_bytes.store(0, Release);
        drop(lost);
    }
}

impl Request {
    /// Fills the slot. The caller wakes the future, once it has done so for a whole batch.
    pub fn finish(&mut self, result: Result<(), Loss>) -> Option<Waker> {
        let slot = self.slot.take()?;
        let answer = Answer { spent: std::mem::take(&mut self.command.bytes), ..std::mem::take(&mut self.answer) };
        let mut content = lock(&slot.content);
        content.0 = Some(result.map(|()| answer));
        content.1.take()
    }

    /// Asks for the lines that the sender's CPU has just written, so that the core waits for those of a whole batch at once.
    pub fn prefetch(&self) {
        arena::prefetch(self.command.bytes.as_ptr());
        arena::prefetch(self.answer.output.bytes.as_ptr());
        if let Some(slot) = &self.slot {
            let start = Arc::as_ptr(slot).cast::<u8>();
            (0..size_of::<Slot>()).step_by(64).for_each(|offset| arena::prefetch(start.wrapping_add(offset)));
        }
    }

    pub fn is_abandoned(&self) -> bool {
        self.slot.as_ref().is_none_or(|slot| slot.is_abandoned.load(Acquire))
    }
}

impl Drop for Request {
    fn drop(&mut self) {
        let loss = if self.is_started { Loss::Unknown } else { Loss::Stopped };
        self.finish(Err(loss)).into_iter().for_each(wake);
    }
}

impl Answer {
    /// All bytes in one piece. Large values are copied here, on the sender's thread.
    pub fn into_bytes(self) -> Vec<u8> {
        let Self { output, deferred, spent } = self;
        drop(spent);
        if output.bodies.is_empty() {
            return output.bytes;
        }
        let mut bytes = Vec::with_capacity(output.total_bytes() + deferred.iter().map(Vec::len).sum::<usize>());
        let (mut deferred, mut from) = (deferred.into_iter(), 0);
        for inset in &output.bodies {
            bytes.extend_from_slice(&output.bytes[from..inset.offset]);
            from = inset.offset;
            match inset.body.is_deferred() {
                true => bytes.extend(deferred.next().unwrap_or_default()),
                false => inset.slices().for_each(|slice| bytes.extend_from_slice(slice)),
            }
        }
        bytes.extend_from_slice(&output.bytes[from..]);
        bytes
    }
}

impl Slot {
    /// The answer, once. No code of the waker runs under the lock, which the core takes too.
    pub fn poll(&self, waker: &Waker) -> Poll<Result<Answer, Loss>> {
        let mut fresh = None;
        loop {
            let mut content = lock(&self.content);
            if let Some(result) = content.0.take() {
                return Poll::Ready(result);
            }
            if fresh.is_some() {
                std::mem::swap(&mut content.1, &mut fresh);
                return Poll::Pending;
            }
            if content.1.as_ref().is_some_and(|known| known.will_wake(waker)) {
                return Poll::Pending;
            }
            drop(content);
            fresh = Some(waker.clone());
        }
    }
}

/// A request that needs no core: its slot is filled when it is given, or dropped.
pub(crate) struct Signal(Request);

impl Signal {
    pub fn new() -> (Self, Arc<Slot>) {
        let (slot, command) =
            (Arc::<Slot>::default(), Command { bytes: Vec::new(), form: Form::Resp, place: 0, key_hash: None, watch: None });
        (
            Self(Request { command, answer: Answer::default(), is_started: false, weight_bytes: 0, slot: Some(slot.clone()) }),
            slot,
        )
    }

    pub fn give(mut self) {
        self.0.finish(Ok(())).into_iter().for_each(wake);
    }
}

/// A waker is the program's code: its panic must not end a core.
pub(super) fn wake(waker: Waker) {
    _ = catch_unwind(AssertUnwindSafe(|| waker.wake()));
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Room for any answer without a value.
pub(super) const ANSWER_BYTES_MIN: usize = 64;
/// Memory of a request beside its bytes: its place in the queue, and its slot.
const REQUEST_BYTES: usize = size_of::<Request>() + size_of::<Slot>();
/// Behind so much memory of open requests, new ones get the least room for their answers.
const CROWDED_BYTES: usize = 8 << 20;
/// Places that an empty queue keeps after a burst.
const KEPT_REQUESTS_MAX: usize = 4096;
