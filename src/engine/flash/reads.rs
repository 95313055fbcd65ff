//! The read table: the cold values that are being read, and those whose bytes are at hand for a moment.
//!
//! ```text
//!   queued --poll--> asked --handle--> ready or failed --> dropped by a tick, once nothing needs it
//!      '--------------'--the disk is hung--> timed out
//! ```
//!
//! A value has one entry, however many commands want it. The table is no cache: a value that is read again returns to memory.
//!
//! Lives here: the table, its bounds, and the check of the bytes. Not here: the commands that use it (`access`, `deferred`).

use std::collections::{HashMap, VecDeque};
use std::ops::Range;

use super::HUNG_MS;
use super::ask::{Action, Ask, Errno, Urgency};
use super::deferred::ColdRead;
use super::mistakes::FlashMistake;
use super::statistics::Statistics;
use super::stub::{Address, Stub};
use crate::arena::Blocks;
use crate::limits::DISK_BLOCK_BYTES;
use crate::time::Timestamp;

/// The reads of one shard.
pub(super) struct Reads {
    table: HashMap<Address, Read, ahash::RandomState>,
    /// By `Urgency`.
    queues: [VecDeque<Address>; 2],
    asked_count: usize,
    /// For how long reads have been in flight without one ending, in milliseconds.
    silent_ms: u64,
    /// The entries that are ready or have failed.
    pub ended: Vec<Address>,
    /// The entries whose waiters are to be answered.
    pub due: VecDeque<Address>,
    /// The memory of all entries and of their waiters' replies, and its bound.
    bytes: usize,
    bytes_max: usize,
    /// Buffers of `SPARE_BYTES`.
    spare: Vec<Blocks>,
    spare_waiters: Vec<VecDeque<ColdRead>>,
    /// Fingerprints of the values that were hit lately: see `is_second_hit`.
    recent: Box<[u32]>,
    /// When the waiters were last checked for timeouts.
    pub checked_at: Timestamp,
}

/// One value in the table.
pub(super) struct Read {
    pub stub: Stub,
    state: State,
    since: Timestamp,
    /// Its requests in flight. They keep the entry, and so the region, until they end.
    asked_count: u8,
    /// When a `Busy` command last asked for it. Its retry finds the entry for `HOLD_MS` from then.
    pub held_at: Option<Timestamp>,
    /// A command on several keys holds it, so the command of one key does not end the hold.
    pub is_shared: bool,
    /// The bytes have come from another node, because the disk has failed to give them.
    pub is_supplied: bool,
    /// A command has built a structure from the value.
    pub was_grown: bool,
    pub waiters: VecDeque<ColdRead>,
    pub sequel: Option<Sequel>,
}

enum State {
    Queued,
    Asked,
    Ready {
        blocks: Blocks,
        range: Range<usize>,
    },
    /// The disk has reported an error.
    Failed,
    /// The bytes do not match their checksum.
    Damaged,
    TimedOut,
}

/// The use of a value after its read, by the hash of its key in the index.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sequel {
    /// It returns to memory.
    Promote(u64),
    /// It returns to memory, and its expired fields are freed.
    Purge(u64),
    /// It is only compared with its checksum.
    Check(u64),
    /// It is copied to another region.
    Move(u64),
}

impl Read {
    /// The value, if it has been read.
    pub fn value(&self) -> Option<&[u8]> {
        if let State::Ready { blocks, range } = &self.state { Some(&blocks[range.clone()]) } else { None }
    }

    pub fn has_failed(&self) -> bool {
        matches!(self.state, State::Failed | State::Damaged | State::TimedOut)
    }

    pub fn is_damaged(&self) -> bool {
        matches!(self.state, State::Damaged)
    }

    /// Whether it has failed only because the disk is hung, which says nothing about the value.
    pub fn has_timed_out(&self) -> bool {
        matches!(self.state, State::TimedOut)
    }

    pub fn has_ended(&self) -> bool {
        !matches!(self.state, State::Queued | State::Asked)
    }

    fn is_needed(&self, now: Timestamp) -> bool {
        let is_held = self.held_at.is_some_and(|at| now.unix_ms.abs_diff(at.unix_ms) < HOLD_MS);
        let is_held = is_held && !(self.is_shared && FlashMistake::HoldIgnored.is_planted());
        is_held || !self.has_ended() || self.asked_count > 0 || !self.waiters.is_empty() || self.sequel.is_some()
    }
}

impl Reads {
    pub fn new(share_bytes: usize) -> Self {
        Self {
            table: HashMap::default(),
            queues: Default::default(),
            asked_count: 0,
            silent_ms: 0,
            ended: Vec::new(),
            due: VecDeque::new(),
            bytes: 0,
            bytes_max: (share_bytes / TABLE_PART).clamp(TABLE_BYTES_MIN, TABLE_BYTES_MAX),
            spare: Vec::new(),
            spare_waiters: Vec::new(),
            recent: vec![0; (share_bytes / BYTES_PER_RECENT).max(1)].into(),
            checked_at: Timestamp::default(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    pub fn get(&self, address: Address) -> Option<&Read> {
        self.table.get(&address)
    }

    pub fn get_mut(&mut self, address: Address) -> Option<&mut Read> {
        self.table.get_mut(&address)
    }

    pub fn has_any(&self, is_meant: impl Fn(&Stub) -> bool) -> bool {
        self.table.values().any(|read| is_meant(&read.stub))
    }

    /// Whether another command may begin its reads. Background work leaves half of the table to clients.
    pub fn has_room(&self, urgency: Urgency) -> bool {
        match urgency {
            // A read of a hung disk times out at once, and takes no buffer.
            Urgency::Client => self.bytes < self.bytes_max || self.is_hung(),
            Urgency::Background => self.bytes < self.bytes_max / 2 && !self.is_hung(),
        }
    }

    pub fn is_hung(&self) -> bool {
        self.silent_ms >= HUNG_MS
    }

    /// Lets all reads time out once the disk is hung.
    pub fn pass_time(&mut self, elapsed_ms: u64) {
        if self.asked_count == 0 || self.is_hung() {
            return;
        }
        self.silent_ms += elapsed_ms;
        if self.is_hung() {
            self.queues.iter_mut().for_each(VecDeque::clear);
            for (address, read) in self.table.iter_mut().filter(|(_, read)| !read.has_ended()) {
                read.state = State::TimedOut;
                self.ended.push(*address);
                self.due.push_back(*address);
            }
        }
    }

    /// The most memory that the reads of one command may take, unless it has a single value.
    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Returns the entry of a value, and begins its read if there is none. `buffered` has its stored bytes if they are not written yet.
    pub fn begin(&mut self, stub: Stub, buffered: Option<&[u8]>, urgency: Urgency, now: Timestamp) -> &mut Read {
        let is_hung = self.is_hung();
        self.table.entry(stub.address).or_insert_with(|| {
            self.bytes += memory_bytes_of(&stub);
            let state = if let Some(stored) = buffered {
                self.ended.push(stub.address);
                let mut blocks = blocks_of(&mut self.spare, stored.len());
                blocks.copy_from_slice(stored);
                unpack(&stub, blocks, 0)
            } else if is_hung {
                self.ended.push(stub.address);
                State::TimedOut
            } else {
                self.queues[urgency as usize].push_back(stub.address);
                State::Queued
            };
            let waiters = self.spare_waiters.pop().unwrap_or_default();
            let (is_shared, is_supplied, was_grown) = (false, false, false);
            Read {
                stub,
                state,
                since: now,
                asked_count: 0,
                held_at: None,
                is_shared,
                is_supplied,
                was_grown,
                waiters,
                sequel: None,
            }
        })
    }

    /// Makes an entry ready with bytes from another node, and holds it for the retry of a command.
    pub fn supply(&mut self, stub: Stub, value: &[u8], now: Timestamp) {
        let mut blocks = blocks_of(&mut self.spare, value.len());
        blocks.copy_from_slice(value);
        let read = self.begin(stub, None, Urgency::Client, now);
        let had_ended = read.has_ended();
        (read.state, read.held_at) = (State::Ready { blocks, range: 0..value.len() }, Some(now));
        read.is_supplied = true;
        if !had_ended {
            self.ended.push(stub.address);
            self.due.push_back(stub.address);
        }
    }

    /// Adds a waiter to an entry. Its reply will be a copy of the value, so it counts against the bound too.
    pub fn join(&mut self, address: Address, waiter: ColdRead) {
        let Some(read) = self.table.get_mut(&address) else { return };
        self.bytes += read.stub.value_bytes as usize;
        read.waiters.push_back(waiter);
        if read.has_ended() {
            self.due.push_back(address);
        }
    }

    /// Takes the oldest waiter of an entry, if `is_due` says so.
    pub fn take_waiter(&mut self, address: Address, is_due: impl FnOnce(&Read, &ColdRead) -> bool) -> Option<ColdRead> {
        let read = self.table.get_mut(&address)?;
        read.waiters.front().filter(|waiter| is_due(read, waiter))?;
        self.bytes -= read.stub.value_bytes as usize;
        read.waiters.pop_front()
    }

    /// Makes all entries with waiters due, so that these can time out.
    pub fn check_waiters(&mut self) {
        self.due.extend(self.table.iter().filter(|(_, read)| !read.waiters.is_empty()).map(|(address, _)| *address));
    }

    /// Drops an entry whose read has not begun, unless a waiter or a sequel needs it.
    pub fn cancel(&mut self, address: Address) {
        let is_idle = |read: &Read| read.waiters.is_empty() && read.sequel.is_none() && !read.is_shared;
        if self.table.get(&address).is_some_and(|read| matches!(read.state, State::Queued) && is_idle(read)) {
            self.remove(address);
        }
    }

    /// Drops the entries that have ended and are no longer needed.
    pub fn sweep(&mut self, now: Timestamp) {
        let mut ended = std::mem::take(&mut self.ended);
        ended.retain(|address| {
            let is_needed = self.table.get(address).is_some_and(|read| read.is_needed(now));
            if !is_needed {
                self.remove(*address);
            }
            is_needed
        });
        self.ended = ended;
    }

    fn remove(&mut self, address: Address) {
        let Some(read) = self.table.remove(&address) else { return };
        self.bytes -= memory_bytes_of(&read.stub);
        if (1..=SPARE_WAITERS_MAX).contains(&read.waiters.capacity()) && self.spare_waiters.len() < ASKED_MAX {
            self.spare_waiters.push(read.waiters);
        }
        if let State::Ready { blocks, .. } = read.state
            && (SPARE_BYTES..=SPARE_BYTES + DISK_BLOCK_BYTES).contains(&blocks.capacity())
            && self.bytes + (self.spare.len() + 1) * (SPARE_BYTES + DISK_BLOCK_BYTES) <= self.bytes_max
        {
            self.spare.push(blocks);
        }
    }

    pub fn asked_count(&self) -> usize {
        self.asked_count
    }

    pub fn has_asked(&self) -> bool {
        self.asked_count > 0
    }

    pub fn has_news(&self) -> bool {
        self.asked_count < ASKED_MAX && self.queues.iter().any(|queue| !queue.is_empty())
    }

    pub fn poll(&mut self) -> Option<Ask> {
        while self.asked_count < ASKED_MAX {
            let urgency = if self.queues[Urgency::Client as usize].is_empty() { Urgency::Background } else { Urgency::Client };
            let address = self.queues[urgency as usize].pop_front()?;
            // The entry may have been cancelled, or read by a blocking call.
            if let Some(read) = self.table.get(&address).filter(|read| matches!(read.state, State::Queued)) {
                return Some(self.ask(read.stub, urgency));
            }
        }
        None
    }

    /// Makes the request for the value of an entry that has not ended. A blocking call may overtake an earlier request.
    pub fn ask(&mut self, stub: Stub, urgency: Urgency) -> Ask {
        self.table.entry(stub.address).and_modify(|read| (read.state, read.asked_count) = (State::Asked, read.asked_count + 1));
        self.asked_count += 1;
        let span = span_of(&stub);
        let blocks = blocks_of(&mut self.spare, (span.end - span.start) as usize);
        Ask {
            address: Address::new(stub.address.file(), span.start),
            action: Action::Read { value: stub.address, blocks, urgency },
        }
    }

    /// Takes the result of the read of the value at this address.
    pub fn handle(&mut self, address: Address, blocks: Blocks, result: Result<(), Errno>, statistics: &mut Statistics) {
        (self.asked_count, self.silent_ms) = (self.asked_count - 1, 0);
        statistics.reads_count += 1;
        statistics.read_bytes += blocks.len() as u64;
        let Some(read) = self.table.get_mut(&address) else { return };
        read.asked_count -= 1;
        // A blocking call has overtaken this request.
        if read.value().is_some() {
            return;
        }
        if !read.has_ended() {
            self.ended.push(address);
        }
        read.state = match result {
            Ok(()) => unpack(&read.stub, blocks, address.offset() as usize % DISK_BLOCK_BYTES),
            Err(errno) => {
                (statistics.read_errors_count, statistics.last_error) = (statistics.read_errors_count + 1, Some(errno));
                State::Failed
            }
        };
        statistics.checksum_errors_count += u64::from(result.is_ok() && read.has_failed());
        if !read.waiters.is_empty() {
            self.due.push_back(address);
        }
    }

    /// Notes a hit, and returns whether the value was hit shortly before. The window is a part of the values that memory holds:
    /// a value whose hits lie further apart would be spilled again before the next one, which only wears the disk.
    pub fn is_second_hit(&mut self, hash: u64) -> bool {
        let (place, fingerprint) = ((hash >> 32) as usize % self.recent.len(), hash as u32 | 1);
        std::mem::replace(&mut self.recent[place], fingerprint) == fingerprint
    }

    /// How long the oldest read has been under way. O(entries).
    pub fn waited_ms(&self, now: Timestamp) -> u64 {
        let pending = self.table.values().filter(|read| !read.has_ended());
        pending.map(|read| now.unix_ms.abs_diff(read.since.unix_ms)).max().unwrap_or(0)
    }

    /// The memory to charge.
    pub fn memory_bytes(&self) -> usize {
        self.bytes.max(self.bytes_max + self.bytes_max / 8) + size_of_val(&*self.recent)
    }
}

/// The memory that the entry of a value takes at most.
pub(super) fn memory_bytes_of(stub: &Stub) -> usize {
    let span = span_of(stub);
    let decompressed_bytes = if stub.is_compressed() { stub.value_bytes as usize } else { 0 };
    ((span.end - span.start) as usize).max(decompressed_bytes).max(SPARE_BYTES) + DISK_BLOCK_BYTES
}

/// The offsets of the whole blocks in which a value lies.
fn span_of(stub: &Stub) -> Range<u64> {
    let (offset, block_bytes) = (stub.address.offset(), DISK_BLOCK_BYTES as u64);
    offset / block_bytes * block_bytes..(offset + u64::from(stub.stored_bytes)).next_multiple_of(block_bytes)
}

fn blocks_of(spare: &mut Vec<Blocks>, bytes: usize) -> Blocks {
    let spare = if bytes <= SPARE_BYTES { spare.pop() } else { None };
    let mut blocks = spare.unwrap_or_else(|| Blocks::with_capacity(bytes.max(SPARE_BYTES)));
    blocks.resize(bytes);
    blocks
}

/// Checks and decompresses the stored bytes that begin at `start`.
fn unpack(stub: &Stub, mut blocks: Blocks, start: usize) -> State {
    let mut range = start..start + stub.stored_bytes as usize;
    if stub.is_compressed() {
        let mut plain = Blocks::zeroed(stub.value_bytes as usize);
        let Ok(bytes) = lz4_flex::block::decompress_into(&blocks[range], &mut plain) else { return State::Damaged };
        (blocks, range) = (plain, 0..bytes);
    }
    let is_sound = stub.matches(&blocks[range.clone()]) || FlashMistake::ChecksumIgnored.is_planted();
    if is_sound { State::Ready { blocks, range } } else { State::Damaged }
}

/// Reads in flight at once.
const ASKED_MAX: usize = 128;
/// The table may take one part in this many of a shard's memory, within these bounds.
const TABLE_PART: usize = 32;
const TABLE_BYTES_MIN: usize = 512 << 10;
const TABLE_BYTES_MAX: usize = 4 << 20;
/// Buffers of this size are reused: they take any value of up to one block.
const SPARE_BYTES: usize = 2 * DISK_BLOCK_BYTES;
/// Lists of waiters are reused up to this capacity.
const SPARE_WAITERS_MAX: usize = 4;
/// A shard remembers one recent hit for this many bytes of its memory.
const BYTES_PER_RECENT: usize = 16 << 10;
/// Milliseconds for which a value waits for the retry of a `Busy` command.
const HOLD_MS: u64 = 100;
