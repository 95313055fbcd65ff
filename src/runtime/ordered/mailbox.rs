//! Requests from a core to the ordered thread, and answers back: one message a turn in each direction.
//!
//! Lives here: the batches. Not here: which requests they hold (`connection::ordered`), the thread's turn (`thread`).

use std::sync::atomic::Ordering::Relaxed;

use super::Ordered;
use crate::buffer::Buffer;
use crate::limits;
use crate::ordered::{Client, Keyspace, Wishes};
use crate::routing::Ticket;
use crate::runtime::core::Core;
use crate::runtime::mesh::record::ReplyBytes;

/// Byte strings one behind the other, each with a head.
pub(crate) struct Batch<Head> {
    heads: Vec<(Head, usize)>,
    bytes: Vec<u8>,
}

/// Each with its client and its group.
pub(crate) type Requests = Batch<(Client, u8, Wishes)>;
pub(super) type Answers = Batch<Ticket>;

impl<Head> Default for Batch<Head> {
    fn default() -> Self {
        Self { heads: Vec::new(), bytes: Vec::new() }
    }
}

impl<Head: Copy> Batch<Head> {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.heads.is_empty()
    }

    pub fn push(&mut self, head: Head, write: impl FnOnce(&mut Vec<u8>)) {
        let start = self.bytes.len();
        write(&mut self.bytes);
        self.heads.push((head, self.bytes.len() - start));
    }

    /// Leaves an empty batch with room for as much, within reason.
    pub fn take(&mut self) -> Self {
        let bytes = Vec::with_capacity(self.bytes.len().min(limits::OUTPUT_TURN_BYTES_MAX));
        std::mem::replace(self, Self { heads: Vec::with_capacity(self.heads.len()), bytes })
    }

    fn iter(&self) -> impl Iterator<Item = (Head, &[u8])> {
        let mut rest = &self.bytes[..];
        self.heads.iter().map(move |(head, length)| (*head, rest.split_off(..*length).unwrap_or_default()))
    }
}

impl Batch<(Client, u8, Wishes)> {
    /// Whether a further request must wait in its connection.
    pub fn is_full(&self, ordered: &Ordered) -> bool {
        self.bytes.len() > limits::HELD_BYTES_MAX || ordered.is_full()
    }

    /// Hands all of them to the thread.
    #[cold]
    pub fn post(&mut self, ordered: &Ordered) {
        let requests = self.take();
        ordered.posted_bytes.fetch_add(requests.bytes.len(), Relaxed);
        ordered.order(move |thread| {
            requests.submit(&mut thread.keyspace);
            thread.handle().posted_bytes.fetch_sub(requests.bytes.len(), Relaxed);
        });
    }

    fn submit(&self, keyspace: &mut Keyspace) {
        self.iter().for_each(|((client, group, wishes), body)| keyspace.submit(client, group, body, wishes));
    }
}

impl Batch<Ticket> {
    /// Puts each into the slot that waits for it.
    pub(super) fn place(&self, core: &mut Core) {
        for (ticket, bytes) in self.iter() {
            let bytes = match bytes.len() <= limits::INLINE_VALUE_BYTES_MAX {
                true => ReplyBytes::Inline(bytes),
                false => ReplyBytes::Carried(Box::new(Buffer { bytes: bytes.to_vec(), bodies: Vec::new() })),
            };
            core.place(ticket, bytes);
        }
    }
}
