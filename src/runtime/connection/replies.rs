//! Keeps a connection's replies in request order while an earlier reply is still to come from another core, node or thread.
//!
//! ```text
//!   slots:  | Ready | Waiting (core 1) | Ready | Waiting (core 2) | Ready |      stash: bytes of the ready ones
//!             ^ first                                               ^ end of the group: sent together, once none of it waits
//! ```
//!
//! Replies are sent in groups: one group answers one received batch. Sending the ready replies early would cost a second send, and
//! a client that follows each piece with its next requests would send ever smaller batches.
//!
//! Several replies may be parts of one (`DEL a b c`). They are combined in order, and the last part releases the sum.
//!
//! Lives here: order, grouping, and the bytes kept meanwhile. Not here: sending the requests (`dispatch`).

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

use arrayvec::ArrayVec;

use crate::buffer::Buffer;
use crate::command::Reply;
use crate::limits;
use crate::protocol::resp::{Gathered, Part};
use crate::protocol::{self, Framing};
use crate::runtime::context::Sent;
use crate::runtime::mesh::record::ReplyBytes;

thread_local! {
    /// Stashes that are too large to stay with an idle connection. The next waiting connections of this core reuse them.
    static SPARE_STASHES: RefCell<ArrayVec<Vec<u8>, 2>> = const { RefCell::new(ArrayVec::new_const()) };
    /// The sum of `LargeValues` over this core's connections.
    static LARGE_VALUES_BYTES: Cell<usize> = const { Cell::new(0) };
}

/// The capacity of a full stash, allowing for the growth of its vector.
const SPARE_STASH_BYTES_MAX: usize = 2 * limits::OUTPUT_TURN_BYTES_MAX;

/// Replies in the order of their requests, from the first one that has not arrived yet.
#[derive(Default)]
pub struct Replies {
    slots: VecDeque<Slot>,
    /// Number of the first slot.
    first: u32,
    /// The bytes of ready replies that wait for an earlier one. Holds no bodies.
    stash: Buffer,
    /// The number of waiting slots.
    waiting: u32,
    /// The number of waiting slots whose request is about keys.
    waiting_keys: u32,
    /// The last slots belong to a command whose other keys must arrive before any is executed. Meanwhile `are_enough` is false, and
    /// these slots hold back no other replies.
    pub(super) is_midway: bool,
    /// Number of the slot after the group that is sent next.
    group_end: u32,
    /// The number of waiting slots in that group.
    group_waiting: u32,
    /// The parts so far of a reply whose last part has not been reached.
    gathered: Gathered,
    /// Length of recent replies from other cores, in bytes: the larger of the last length and the decayed previous value.
    recent_bytes: usize,
    /// No request is accepted until all slots have been flushed.
    is_barred: bool,
    large_values: LargeValues,
    /// Number of the first slot that `awaits_unmarked` examines.
    mark: u32,
    /// A bit for the routing hash of each unanswered request. Bits of answered requests may remain set.
    awaited: [u64; 4],
}

/// The bytes of the large values that a connection's requests have brought since it last had no slot.
#[derive(Default)]
struct LargeValues(usize);

impl Drop for LargeValues {
    fn drop(&mut self) {
        if self.0 > 0 {
            LARGE_VALUES_BYTES.set(LARGE_VALUES_BYTES.get().saturating_sub(self.0));
        }
    }
}

/// A request on a key whose reply will come from elsewhere.
#[derive(Clone, Copy)]
pub(super) struct SentCommand {
    pub sent: Sent,
    /// The number under which its failure is counted. That of another protocol's request is beyond all commands.
    pub number: u16,
}

enum Slot {
    /// Waits for the reply to a request on a key or, without `Sent`, for the control plane.
    Waiting { sent: Option<Sent>, number: u16, part: Option<Part> },
    /// A range of `stash`.
    Ready { start: usize, end: usize, part: Option<Part> },
    /// A large reply, or one with bodies.
    Carried(Box<Buffer>),
}

impl Replies {
    /// Whether nothing waits: a reply may go straight to the output.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Whether some parts of a reply have arrived, but not all.
    pub fn are_gathering(&self) -> bool {
        !self.gathered.is_empty()
    }

    /// Takes back a part that was just written to `output` from `start` on. After the last part, writes the combined reply there.
    pub fn gather(&mut self, part: Part, start: usize, output: &mut Buffer) {
        self.gathered.take(part, start, output);
    }

    /// Drops the parts so far, for a reply that will get no last part. Returns the first error among them.
    pub(crate) fn take_gathered_error(&mut self) -> Option<Vec<u8>> {
        std::mem::take(&mut self.gathered).into_error()
    }

    /// Whether the connection must stop taking requests: both the number and the expected length of pending replies are bounded.
    #[inline]
    pub fn are_enough(&self) -> bool {
        let count = self.slots.len();
        let are_many = || {
            count >= limits::REPLIES_WAITING_MIN
                && (count >= limits::REPLIES_WAITING_MAX || count * self.recent_bytes >= limits::OUTPUT_TURN_BYTES_MAX)
        };
        count > 0
            && !self.is_midway
            && (self.is_barred || self.stash.bytes.len() >= limits::OUTPUT_TURN_BYTES_MAX || are_many())
    }

    /// Narrows the bound of `are_enough` on a node whose longest value on flash has so many bytes. Such a reply is a copy, and its
    /// length shows only when it has come. So the first replies count as that long, and later ones as a part of it.
    #[cold]
    pub(super) fn expect_cold(&mut self, longest_bytes: usize) {
        let part = if self.recent_bytes == 0 { 1 } else { limits::COLD_REPLIES_BYTES_MAX / limits::OUTPUT_TURN_BYTES_MAX };
        self.recent_bytes = self.recent_bytes.max(longest_bytes / part);
    }

    /// Whether a request is unanswered.
    #[inline]
    pub(crate) fn awaits_any(&self) -> bool {
        self.waiting > 0
    }

    /// The number of unanswered requests about keys.
    #[inline]
    pub(in crate::runtime) fn awaited_keys_count(&self) -> usize {
        self.waiting_keys as usize
    }

    /// False if no unanswered request has this routing hash.
    #[inline]
    pub(crate) fn may_await(&self, hash: u64) -> bool {
        let bit = usize::from((hash >> 32) as u8);
        self.awaited[bit / 64] & 1 << (bit % 64) != 0
    }

    /// Makes `are_enough` true until all pending replies have been flushed.
    pub(crate) fn bar(&mut self) {
        self.is_barred = !self.is_empty();
    }

    /// Counts the large value of the last request, if that is unanswered. While this core's connections have `bytes_max` of those,
    /// each waits for its replies. Their values would otherwise evict all items, and leave the links no memory for theirs.
    pub(super) fn note_large_value(&mut self, bytes: usize, bytes_max: usize) {
        if self.awaits_any() {
            self.large_values.0 += bytes;
            LARGE_VALUES_BYTES.set(LARGE_VALUES_BYTES.get() + bytes);
            self.is_barred |= LARGE_VALUES_BYTES.get() >= bytes_max;
        }
    }

    /// Whether a request that came after the last `mark` is unanswered. O(slots since then).
    pub(crate) fn awaits_unmarked(&self) -> bool {
        let marked = Some(self.mark.wrapping_sub(self.first) as usize).filter(|&count| count <= self.slots.len());
        self.slots.range(marked.unwrap_or(0)..).any(|slot| matches!(slot, Slot::Waiting { sent: Some(_), .. }))
    }

    pub(crate) fn mark(&mut self) {
        self.mark = self.next_slot();
    }

    /// Number that the next slot will have.
    #[inline]
    pub fn next_slot(&self) -> u32 {
        self.first.wrapping_add(self.slots.len() as u32)
    }

    /// Adds a slot for a reply that will come from elsewhere.
    #[inline(always)]
    pub fn push_waiting(&mut self, sent: Option<Sent>, part: Option<Part>) {
        self.push_numbered(sent, u16::MAX, part);
    }

    /// Adds such a slot for a command whose failure is to be counted.
    #[inline(always)]
    pub(super) fn push_command(&mut self, command: SentCommand, part: Option<Part>) {
        self.push_numbered(Some(command.sent), command.number, part);
    }

    /// Gives the last slot, which waits for another thread, the number of a command whose failure is to be counted.
    pub(super) fn number_last(&mut self, command: u16) {
        if let Some(Slot::Waiting { number, .. }) = self.slots.back_mut() {
            *number = command;
        }
    }

    /// The [`SentCommand::number`] of a waiting slot.
    pub(super) fn command_in(&self, slot: u32) -> Option<u16> {
        let Slot::Waiting { number, .. } = self.slots.get(slot.wrapping_sub(self.first) as usize)? else { return None };
        Some(*number)
    }

    #[inline(always)]
    fn push_numbered(&mut self, sent: Option<Sent>, number: u16, part: Option<Part>) {
        if self.waiting == 0 {
            self.awaited = [0; 4];
            if self.stash.bytes.capacity() == 0 {
                self.stash.bytes = SPARE_STASHES.with_borrow_mut(ArrayVec::pop).unwrap_or_default();
            }
        }
        note_awaited(&mut self.awaited, sent);
        self.slots.push_back(Slot::Waiting { sent, number, part });
        self.waiting += 1;
        self.waiting_keys += u32::from(sent.is_some());
    }

    /// Stores a reply that must wait for an earlier one.
    pub fn push(&mut self, framing: &Framing<'_>, key: &[u8], reply: &Reply<'_>) {
        let start = self.stash.bytes.len();
        let buffer = &mut self.stash;
        protocol::encode(framing, key, reply, buffer);
        let slot = if buffer.bodies.is_empty() {
            Slot::Ready { start, end: buffer.bytes.len(), part: framing.head.part() }
        } else {
            let bytes = buffer.bytes.split_off(start);
            buffer.bodies.iter_mut().for_each(|inset| inset.offset -= start);
            Slot::Carried(Box::new(Buffer { bytes, bodies: std::mem::take(&mut buffer.bodies) }))
        };
        self.slots.push_back(slot);
    }

    /// Returns the buffer for the next reply, which must have no bodies and not be a part. That is the output if nothing waits, or
    /// else the stash with the reply's offset. Call `push_written` afterwards.
    #[inline(always)]
    pub(crate) fn target<'a>(&'a mut self, output: &'a mut Buffer) -> (&'a mut Buffer, Option<usize>) {
        let start = self.stash.bytes.len();
        if self.is_empty() { (output, None) } else { (&mut self.stash, Some(start)) }
    }

    /// Registers a reply that was written to its `target`.
    #[inline(always)]
    pub(crate) fn push_written(&mut self, stash_start: Option<usize>) {
        let Some(start) = stash_start else { return };
        match self.slots.back_mut() {
            // Merge adjacent replies, so that one copy flushes them.
            Some(Slot::Ready { end, part: None, .. }) if *end == start => *end = self.stash.bytes.len(),
            _ => self.slots.push_back(Slot::Ready { start, end: self.stash.bytes.len(), part: None }),
        }
    }

    /// Adds bytes that answer no request, after the replies to all requests so far.
    pub fn push_bytes(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        let start = self.stash.bytes.len();
        write(&mut self.stash.bytes);
        self.slots.push_back(Slot::Ready { start, end: self.stash.bytes.len(), part: None });
    }

    /// Whether the slot with this number still lacks its reply.
    pub(super) fn is_waiting(&self, number: u32) -> bool {
        matches!(self.slots.get(number.wrapping_sub(self.first) as usize), Some(Slot::Waiting { .. }))
    }

    /// Adds bytes that answer no request, before the first waiting slot.
    pub fn push_ahead(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        let start = self.stash.bytes.len();
        write(&mut self.stash.bytes);
        let at = self.slots.iter().position(|slot| matches!(slot, Slot::Waiting { .. })).unwrap_or(self.slots.len());
        // This renumbers only the ready slots in front, and nothing uses their numbers.
        self.first = self.first.wrapping_sub(1);
        self.slots.insert(at, Slot::Ready { start, end: self.stash.bytes.len(), part: None });
    }

    /// Inserts a piece of a long reply before the first slot, which waits for the end of that reply.
    pub fn push_part(&mut self, bytes: Vec<u8>) {
        self.push_front(Slot::Carried(Box::new(Buffer { bytes, bodies: Vec::new() })));
    }

    fn push_front(&mut self, slot: Slot) {
        self.first = self.first.wrapping_sub(1);
        self.slots.push_front(slot);
    }

    /// Puts a reply from elsewhere into its slot, from which `flush` moves it on. Returns the `Sent` of the slot.
    #[inline(always)]
    pub fn fill(&mut self, number: u32, reply: ReplyBytes<'_>) -> Option<Sent> {
        let index = number.wrapping_sub(self.first) as usize;
        let Some(slot) = self.slots.get_mut(index) else {
            debug_assert!(false, "a reply for a slot that is not there");
            return None;
        };
        let Slot::Waiting { sent, part, .. } = *slot else {
            debug_assert!(false, "a reply that nobody waits for");
            return None;
        };
        let length = match &reply {
            ReplyBytes::Inline(bytes) => bytes.len(),
            ReplyBytes::Carried(buffer) => buffer.total_bytes(),
        };
        self.recent_bytes = length.max(self.recent_bytes - self.recent_bytes / 8);
        *slot = match reply {
            ReplyBytes::Inline(bytes) => {
                let start = self.stash.bytes.len();
                self.stash.bytes.extend_from_slice(bytes);
                Slot::Ready { start, end: self.stash.bytes.len(), part }
            }
            // A part is a number or a line.
            ReplyBytes::Carried(buffer) if part.is_some() => {
                let start = self.stash.bytes.len();
                self.stash.bytes.extend_from_slice(&buffer.bytes);
                Slot::Ready { start, end: self.stash.bytes.len(), part }
            }
            ReplyBytes::Carried(buffer) => Slot::Carried(buffer),
        };
        self.waiting -= 1;
        self.waiting_keys -= u32::from(sent.is_some());
        // Wrapping: numbers before the end of the group are "negative".
        if (number.wrapping_sub(self.group_end) as i32) < 0 {
            self.group_waiting -= 1;
        }
        sent
    }

    /// Ends a received batch. If some of its replies are pending and its output so far is small, takes that output back from
    /// `output`, from `bytes_start` and `bodies_start` on.
    #[inline]
    pub fn close_batch(&mut self, output: &mut Buffer, bytes_start: usize, bodies_start: usize) {
        if self.waiting == 0 || self.group_waiting > 0 || self.is_midway {
            return;
        }
        let piece = output.bytes.len() - bytes_start;
        if piece > 0 && piece <= limits::REPLIES_GROUPED_BYTES_MAX && output.bodies.len() == bodies_start {
            let start = self.stash.bytes.len();
            self.stash.bytes.extend_from_slice(&output.bytes[bytes_start..]);
            output.bytes.truncate(bytes_start);
            self.push_front(Slot::Ready { start, end: self.stash.bytes.len(), part: None });
        }
        self.open_group();
    }

    /// Makes all current slots one group, which is sent together.
    fn open_group(&mut self) {
        self.group_end = self.next_slot();
        self.group_waiting = self.waiting;
    }

    /// Clears the bits of answered requests. Otherwise a client that always has requests in flight would soon have all bits set.
    fn forget_answered(&mut self) {
        self.awaited = [0; 4];
        for slot in &self.slots {
            if let Slot::Waiting { sent, .. } = slot {
                note_awaited(&mut self.awaited, *sent);
            }
        }
    }

    /// Moves the leading ready replies to the output, unless they should wait for the rest of their group.
    pub fn flush(&mut self, output: &mut Buffer) {
        if self.group_waiting > 0 && !self.is_midway && self.stash.bytes.len() <= limits::REPLIES_GROUPED_BYTES_MAX {
            return;
        }
        self.flush_ready(output);
    }

    /// Empties the slots, none of which may be waiting or a part. `slot` goes to `answer`, earlier slots to `before`, all others to
    /// `behind`.
    pub(super) fn divide(&mut self, slot: Option<u32>, before: &mut Buffer, answer: &mut Buffer, behind: &mut Buffer) {
        let index = slot.map(|slot| slot.wrapping_sub(self.first) as usize).filter(|index| *index < self.slots.len());
        let mut rest = self.slots.split_off(index.unwrap_or(0));
        let own = index.and_then(|_| rest.pop_front());
        let (stash, ahead) = (std::mem::take(&mut self.stash.bytes), std::mem::take(&mut self.slots));
        for (slots, output) in [(ahead, before), (own.into_iter().collect(), answer), (rest, behind)] {
            self.first = self.first.wrapping_add(slots.len() as u32);
            slots.into_iter().for_each(|slot| match slot {
                Slot::Ready { start, end, .. } => output.put(&stash[start..end]),
                Slot::Carried(mut buffer) => output.append(&mut buffer),
                Slot::Waiting { .. } => debug_assert!(false, "a reply has not come"),
            });
        }
        (self.is_barred, self.large_values) = Default::default();
    }

    /// Moves the leading ready replies to the output, even if their group is incomplete.
    pub fn flush_ready(&mut self, output: &mut Buffer) {
        let mut ready_count = 0;
        for slot in &mut self.slots {
            match slot {
                Slot::Waiting { .. } => break,
                &mut Slot::Ready { start, end, part: None } => output.put(&self.stash.bytes[start..end]),
                &mut Slot::Ready { start, end, part: Some(part) } => {
                    self.gathered.add(&self.stash.bytes[start..end]);
                    self.gathered.finish(part, output);
                }
                Slot::Carried(buffer) => output.append(buffer),
            }
            ready_count += 1;
        }
        self.first = self.first.wrapping_add(ready_count as u32);
        if ready_count < self.slots.len() {
            self.slots.drain(..ready_count);
            if self.group_waiting == 0 {
                self.open_group();
                self.forget_answered();
            }
            return;
        }
        self.slots.clear();
        (self.is_barred, self.large_values) = Default::default();
        // A command on many keys has had a slot for each.
        self.slots.shrink_to(2 * limits::REPLIES_WAITING_MAX);
        self.stash.bytes.clear();
        if self.stash.bytes.capacity() > limits::STASH_KEPT_BYTES_MAX {
            self.trim_stash();
        }
    }

    /// Passes the empty stash to the spares, or shrinks it to the size for an idle connection. Regrowing it took 6 % of the time of
    /// a pipelined load.
    fn trim_stash(&mut self) {
        let stash = &mut self.stash.bytes;
        SPARE_STASHES.with_borrow_mut(|spares| {
            if stash.capacity() <= SPARE_STASH_BYTES_MAX && !spares.is_full() {
                spares.push(std::mem::take(stash));
            } else {
                stash.shrink_to(limits::STASH_KEPT_BYTES_MAX);
            }
        });
    }
}

/// The memory of this core's spare stashes.
pub(in crate::runtime) fn spare_bytes() -> usize {
    SPARE_STASHES.with_borrow(|spares| spares.iter().map(Vec::capacity).sum())
}

/// Sets the bit of a request; all bits for one that has no single key.
#[inline]
fn note_awaited(awaited: &mut [u64; 4], sent: Option<Sent>) {
    match sent.map(|sent| usize::from(sent.hash as u8)) {
        Some(bit) => awaited[bit / 64] |= 1 << (bit % 64),
        None => *awaited = [u64::MAX; 4],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ready(bytes: &[u8]) -> ReplyBytes<'_> {
        ReplyBytes::Inline(bytes)
    }

    fn flushed(replies: &mut Replies) -> String {
        let mut output = Buffer::default();
        replies.flush(&mut output);
        String::from_utf8(output.flatten()).unwrap()
    }

    #[test]
    fn connections_beyond_the_spares_keep_a_stash_of_the_idle_size() {
        let mut connections: Vec<Replies> = (0..5).map(|_| Replies::default()).collect();
        for replies in &mut connections {
            replies.push_waiting(None, None);
            replies.fill(0, ready(&[b'a'; 2 * limits::STASH_KEPT_BYTES_MAX]));
        }
        let kept = connections.iter_mut().map(|replies| {
            assert_eq!(flushed(replies).len(), 2 * limits::STASH_KEPT_BYTES_MAX);
            replies.stash.bytes.capacity()
        });
        assert_eq!(kept.collect::<Vec<_>>(), [0, 0, 1, 1, 1].map(|count| count * limits::STASH_KEPT_BYTES_MAX));
    }

    #[test]
    fn a_batch_goes_out_together_once_none_of_it_waits() {
        let mut replies = Replies::default();
        let mut output = Buffer::default();
        output.put(b"before ");
        output.put(b"a ");
        let (b, c) = (replies.next_slot(), replies.next_slot() + 1);
        replies.push_waiting(None, None);
        replies.push_waiting(None, None);
        replies.close_batch(&mut output, 7, 0);
        assert_eq!(output.bytes, b"before ", "what others put there stays");
        // Numbers do not change when the piece that was taken back goes in front.
        replies.fill(c, ready(b"c "));
        assert_eq!(flushed(&mut replies), "");
        // The next batch is a group of its own, and does not delay the first.
        let d = replies.next_slot();
        replies.push_waiting(None, None);
        replies.close_batch(&mut Buffer::default(), 0, 0);
        replies.fill(b, ready(b"b "));
        assert_eq!(flushed(&mut replies), "a b c ");
        assert_eq!(flushed(&mut replies), "");
        replies.fill(d, ready(b"d "));
        assert_eq!(flushed(&mut replies), "d ");
        assert!(replies.is_empty());
    }

    #[test]
    fn a_large_piece_is_not_held_back() {
        let mut replies = Replies::default();
        let mut output = Buffer::default();
        output.put(&vec![b'x'; limits::REPLIES_GROUPED_BYTES_MAX + 1]);
        let (first, second) = (replies.next_slot(), replies.next_slot() + 1);
        replies.push_waiting(None, None);
        replies.push_waiting(None, None);
        replies.close_batch(&mut output, 0, 0);
        assert_eq!(output.bytes.len(), limits::REPLIES_GROUPED_BYTES_MAX + 1);
        replies.fill(first, ready(&vec![b'y'; limits::REPLIES_GROUPED_BYTES_MAX + 1]));
        assert_eq!(flushed(&mut replies).len(), limits::REPLIES_GROUPED_BYTES_MAX + 1);
        replies.fill(second, ready(b"z"));
        assert_eq!(flushed(&mut replies), "z");
    }

    #[test]
    fn parts_of_an_answer_go_out_as_one_whichever_comes_last() {
        let part = |last| Some(Part { sums: true, last });
        for error in [false, true] {
            let mut replies = Replies::default();
            let first = replies.next_slot();
            (0..3).for_each(|index| replies.push_waiting(None, part(index == 2)));
            replies.push_waiting(None, None);
            replies.close_batch(&mut Buffer::default(), 0, 0);
            replies.fill(first + 2, ready(b":1\r\n"));
            replies.fill(first, ready(if error { b"-ERR first\r\n" } else { b":1\r\n" }));
            replies.fill(first + 3, ready(b"next"));
            assert!(!replies.are_gathering());
            assert_eq!(flushed(&mut replies), "");
            replies.fill(first + 1, ready(if error { b"-ERR second\r\n" } else { b":1\r\n" }));
            assert_eq!(flushed(&mut replies), if error { "-ERR first\r\nnext" } else { ":3\r\nnext" });
            // Parts are combined at once if nothing waits.
            let mut output = Buffer::default();
            for (index, last) in [false, true].into_iter().enumerate() {
                assert_eq!(replies.are_gathering(), index > 0);
                output.put(b"+OK\r\n");
                replies.gather(Part { sums: false, last }, 0, &mut output);
            }
            assert_eq!(output.bytes, b"+OK\r\n");
        }
    }

    #[test]
    fn numbers_wrap() {
        let mut replies = Replies { first: u32::MAX - 1, group_end: u32::MAX - 1, ..Replies::default() };
        for round in 0..4 {
            let numbers: Vec<u32> = (0..3)
                .map(|_| {
                    let number = replies.next_slot();
                    replies.push_waiting(None, None);
                    number
                })
                .collect();
            replies.close_batch(&mut Buffer::default(), 0, 0);
            for (index, number) in numbers.iter().enumerate().rev() {
                assert_eq!(flushed(&mut replies), "", "round {round}");
                replies.fill(*number, ready(&[b'a' + index as u8]));
            }
            assert_eq!(flushed(&mut replies), "abc");
        }
    }
}
