//! Keeps a group's replies until their origin has them, so that a request may be sent again and still takes effect once.
//!
//! The reply to a write is logged in an entry, even if nothing changed, so any later leader has it. The reply to a read stays
//! with the leader, unless a write of the same connection follows: a repeated read would then see that later write.
//!
//! Lives here: the table. Not here: its encoding in entries (`state_machine`), when requests are sent again (`client`).
//! The design follows Ongaro's dissertation, section 6.3.

use std::collections::{BTreeMap, VecDeque};

use arrayvec::ArrayVec;

use crate::time::Monotonic;

/// The sessions, by origin.
pub(in crate::ordered) type Sessions = BTreeMap<u64, Session>;

/// The requests of one origin.
#[derive(Default)]
pub(in crate::ordered) struct Session {
    /// The origin waits for no request below this number.
    pub floor: u64,
    /// The kept replies, in order of their request numbers.
    receipts: VecDeque<Receipt>,
    pub bytes: usize,
    unlogged_count: usize,
    /// Followers have this session too.
    pub is_logged: bool,
    /// Only on the leader: the number after the last accepted request, and the time at which the last request arrived.
    pub next: u64,
    pub heard_at: Monotonic,
    /// Only on the leader: the last request whose scripts were too slow for the ordered thread.
    pub slow_number: u64,
}

pub(in crate::ordered) struct Receipt {
    pub number: u64,
    pub answer: Answer,
    /// The connection that sent the request, while only the leader has the reply.
    pub unlogged: Option<u32>,
}

/// A kept reply. Most replies to writes are a word or a number, and need no allocation.
pub(in crate::ordered) enum Answer {
    Short(ArrayVec<u8, 20>),
    Long(Box<[u8]>),
}

impl Answer {
    pub fn new(bytes: impl AsRef<[u8]> + Into<Box<[u8]>>) -> Self {
        ArrayVec::try_from(bytes.as_ref()).map_or_else(|_| Self::Long(bytes.into()), Self::Short)
    }
}

impl std::ops::Deref for Answer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Short(bytes) => bytes,
            Self::Long(bytes) => bytes,
        }
    }
}

impl Session {
    pub fn raise_floor(&mut self, floor: u64) {
        self.floor = self.floor.max(floor);
        while self.receipts.front().is_some_and(|receipt| receipt.number < self.floor)
            && let Some(receipt) = self.receipts.pop_front()
        {
            self.bytes -= receipt.answer.len();
            self.unlogged_count -= usize::from(receipt.unlogged.is_some());
        }
    }

    pub fn answer(&self, number: u64) -> Option<&[u8]> {
        self.find(number).ok().map(|index| &*self.receipts[index].answer)
    }

    pub fn insert(&mut self, receipt: Receipt) {
        if let Err(index) = self.find(receipt.number) {
            self.bytes += receipt.answer.len();
            self.unlogged_count += usize::from(receipt.unlogged.is_some());
            self.receipts.insert(index, receipt);
        }
    }

    /// Passes to `log` the replies of a connection that followers lack, and marks them as logged.
    pub fn log_unlogged(&mut self, client: u32, mut log: impl FnMut(&Receipt)) {
        if self.unlogged_count == 0 {
            return;
        }
        for receipt in self.receipts.iter_mut().filter(|receipt| receipt.unlogged == Some(client)) {
            log(receipt);
            receipt.unlogged = None;
            self.unlogged_count -= 1;
        }
    }

    pub fn logged(&self) -> impl Iterator<Item = &Receipt> {
        self.receipts.iter().filter(|receipt| receipt.unlogged.is_none())
    }

    /// Drops the state that only a leader has.
    pub fn step_down(&mut self) {
        self.receipts.retain(|receipt| receipt.unlogged.is_none());
        self.bytes = self.receipts.iter().map(|receipt| receipt.answer.len()).sum();
        (self.unlogged_count, self.next) = (0, 0);
    }

    fn find(&self, number: u64) -> Result<usize, usize> {
        match self.receipts.back() {
            Some(last) if last.number < number => Err(self.receipts.len()),
            _ => self.receipts.binary_search_by_key(&number, |receipt| receipt.number),
        }
    }
}
