//! The input side of a conversation: unparsed bytes, and whether more are wanted.
//!
//! Long input counts against the bytes that a core may hold for all its connections. That of unauthenticated clients has a
//! budget of its own, so that they cannot crowd out users.
//!
//! Lives here: the state that clients and nodes have in common, and that count. Not here: which request is refused (`parse`).

use std::cell::Cell;

use crate::limits;
use crate::runtime::context::Context;
use crate::time::Monotonic;

/// Unparsed bytes of a conversation, and its back-pressure.
#[derive(Default)]
pub(super) struct Input {
    /// Received and not yet parsed.
    pub bytes: Vec<u8>,
    /// Least length of `bytes` with which another step can be made.
    pub needed: usize,
    /// This conversation's share of `Context::held_bytes`, or of the budget of unauthenticated clients.
    pub held: usize,
    /// Since when the next request waits for memory.
    pub starved_since: Option<Monotonic>,
    /// The turn in which a client's last bytes came, by `Context::ns`.
    pub received_ns: u64,
    /// See `Flow::Blocked`.
    pub blocked: bool,
    /// The conversation is blocked until the ring's table of requests has room.
    pub waits_for_ring: bool,
    /// See `Flow::Closing`.
    pub closing: bool,
    /// The other side has closed its output; complete requests are still answered.
    pub ended: bool,
    /// The node ends the connection now, without its outstanding answers.
    pub is_dismissed: bool,
    /// `held` counts against the budget of unauthenticated clients.
    is_unauthenticated: bool,
}

impl Input {
    /// Begins with the bytes that another core has left unparsed.
    pub fn new(bytes: Vec<u8>) -> Self {
        Self { bytes, needed: 1, ..Self::default() }
    }

    /// Keeps bytes for a later turn, and blocks the conversation until then.
    pub fn keep(&mut self, bytes: &[u8]) {
        // Exactly: doubling would cost up to as much again, for every connection that waits.
        self.bytes.reserve_exact(bytes.len());
        self.bytes.extend_from_slice(bytes);
        self.blocked = true;
        self.needed = 0;
    }

    /// Notes the turn in which these bytes have come, if there are any.
    #[inline(always)]
    pub fn note_receipt(&mut self, bytes: &[u8], context: &Context) {
        if !bytes.is_empty() {
            self.received_ns = context.ns;
        }
    }

    /// No more bytes will come. A blocked conversation handles its kept bytes before it closes.
    pub fn end(&mut self) {
        self.ended = true;
        self.closing |= !self.blocked;
    }

    /// Whether a command has waited for memory for as long as it may.
    pub fn starved_too_long(&mut self, at: Monotonic) -> bool {
        let since = *self.starved_since.get_or_insert(at);
        at >= since + limits::STARVED_MS_MAX
    }

    /// Counts the input against the core's bound, with `other_bytes` of an unfinished request that lie elsewhere. An unauthenticated client beyond its
    /// budget loses its input, and is closing.
    #[inline]
    pub fn count_held(&mut self, other_bytes: usize, context: &Context) {
        if self.is_unauthenticated {
            return self.count_unauthenticated(context);
        }
        let bytes = self.bytes.len() + other_bytes;
        self.set_held(if bytes > limits::INPUT_KEPT_BYTES_MAX { bytes } else { 0 }, context);
    }

    /// Counts the whole buffer: an unauthenticated client could make it long, and leave one byte in it.
    #[cold]
    fn count_unauthenticated(&mut self, context: &Context) {
        let bytes = self.bytes.capacity();
        self.set_held(if bytes > limits::INPUT_KEPT_BYTES_MAX { bytes } else { 0 }, context);
        if self.held > 0 && UNAUTHENTICATED_BYTES.get() > UNAUTHENTICATED_BYTES_MAX {
            (self.bytes, self.closing) = (Vec::new(), true);
            self.release(context);
        }
    }

    /// Chooses the budget for the next `count_held`.
    pub fn set_unauthenticated(&mut self, is_unauthenticated: bool, context: &Context) {
        if is_unauthenticated != self.is_unauthenticated {
            self.release(context);
            self.is_unauthenticated = is_unauthenticated;
        }
    }

    /// Takes the input out of the core's count.
    pub fn release(&mut self, context: &Context) {
        self.set_held(0, context);
    }

    #[inline]
    fn set_held(&mut self, held: usize, context: &Context) {
        if held == self.held {
            return;
        }
        if self.is_unauthenticated {
            UNAUTHENTICATED_BYTES.set((UNAUTHENTICATED_BYTES.get() + held).saturating_sub(self.held));
        } else {
            context.held_bytes.update(|total| total + held - self.held);
            INPUT_BYTES.set((INPUT_BYTES.get() + held).saturating_sub(self.held));
        }
        self.held = held;
    }

    /// Whether this core holds more unparsed requests than a node without long values may.
    pub fn holds_much() -> bool {
        INPUT_BYTES.get() > limits::HELD_BYTES_MAX
    }

    /// Whether this core holds more unparsed requests than it may.
    pub fn is_crowded(context: &Context) -> bool {
        Self::holds_much()
            && !context.mesh.shared.services.refusals.has_room_for(INPUT_BYTES.get(), context.arena.excess_bytes())
    }
}

thread_local! {
    /// The unparsed requests among this core's `Context::held_bytes`. Not a field there: users may build a `Context` field by field.
    static INPUT_BYTES: Cell<usize> = const { Cell::new(0) };
    /// The unparsed requests of this core's unauthenticated clients. They are no part of `Context::held_bytes`, so they evict no items.
    static UNAUTHENTICATED_BYTES: Cell<usize> = const { Cell::new(0) };
}

/// Bytes of unparsed requests that a core holds for unauthenticated clients: a hundred of the longest. A login of up to 1 KiB does not count.
const UNAUTHENTICATED_BYTES_MAX: usize = 2 << 20;
