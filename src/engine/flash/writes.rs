//! Collects spilled values in write buffers, and appends these to the open regions.
//!
//! ```text
//!   open --full--> sealed --poll--> asked --written--> its memory serves the next buffer
//!                    ^-- after a pause --'  failed
//!
//!   region:  | value | value | padding | value | .. |      a buffer ends with a whole block
//! ```
//!
//! A failed write is repeated until it succeeds, so a value that has left its record is never lost to it.
//!
//! Lives here: the buffers, compression and the write budget. Not here: the choice of values (`spill`).

use std::sync::Arc;

use super::ask::{Action, Ask, Errno};
use super::holdings::Holdings;
use super::regions::{Lane, Regions};
use super::statistics::Statistics;
use super::stub::{Address, Stub};
use crate::arena::Blocks;
use crate::command::Value;
use crate::limits::DISK_BLOCK_BYTES;
use crate::time::Timestamp;

/// The write buffers of one shard.
pub(super) struct Writes {
    /// By lane.
    heads: [Option<Head>; 3],
    /// Oldest first.
    sealed: Vec<Sealed>,
    /// The number of buffers that were ever sealed.
    sealed_end: u64,
    spare: Vec<Blocks>,
    buffer_bytes: usize,
    /// For compression: a value in one piece, and its compressed form.
    joined: Vec<u8>,
    compressed: Vec<u8>,
    budget: Budget,
    /// For how long the oldest buffer has been the oldest, in milliseconds.
    pub silent_ms: u64,
    /// For how long spills could take no region while none was freed, and the count of freed regions when that began.
    pub starved_ms: u64,
    freed_count: u32,
}

/// The open region of a lane.
struct Head {
    region: u32,
    file: usize,
    /// The offsets of the open buffer, and of the region's end.
    offset: u64,
    end: u64,
    filled_bytes: u32,
    blocks: Option<Blocks>,
}

/// A buffer that is not written yet.
struct Sealed {
    address: Address,
    blocks: Arc<Blocks>,
    number: u64,
    since: Timestamp,
    is_asked: bool,
    /// When its last write failed.
    failed_at: Option<Timestamp>,
}

/// A token bucket that holds one second of `--flash_write_mb`.
struct Budget {
    bytes_per_s: u64,
    left_bytes: i64,
    refilled_at: Timestamp,
}

/// The value is not written, because no region is free.
pub(super) struct NoRegion;

/// The settings of one append.
#[derive(Clone, Copy)]
pub(super) struct Appending {
    pub lane: Lane,
    pub is_compressed: bool,
    pub now: Timestamp,
}

impl Writes {
    pub fn new(share_bytes: usize, bytes_per_s: u64) -> Self {
        Self {
            heads: [None, None, None],
            sealed: Vec::new(),
            sealed_end: 0,
            spare: Vec::new(),
            buffer_bytes: (share_bytes / BUFFER_PART)
                .clamp(BUFFER_BYTES_MIN, BUFFER_BYTES_MAX)
                .next_multiple_of(DISK_BLOCK_BYTES),
            joined: Vec::new(),
            compressed: Vec::new(),
            budget: Budget { bytes_per_s, left_bytes: bytes_per_s as i64, refilled_at: Timestamp::default() },
            silent_ms: 0,
            starved_ms: 0,
            freed_count: 0,
        }
    }

    /// Copies a value into the open buffer of a lane. It always gets a buffer: the caller has asked `is_crowded` before.
    pub fn append(&mut self, value: Value<'_>, appending: Appending, holdings: &mut Holdings) -> Result<Stub, NoRegion> {
        if !appending.is_compressed {
            return self.append_stored(value, appending, holdings);
        }
        let (mut joined, mut compressed) = (std::mem::take(&mut self.joined), std::mem::take(&mut self.compressed));
        joined.clear();
        value.each_slice(|slice| joined.extend_from_slice(slice));
        compressed.resize(compressed.len().max(lz4_flex::block::get_maximum_output_size(joined.len())), 0);
        let stub = match lz4_flex::block::compress_into(&joined, &mut compressed) {
            Ok(bytes) if bytes < joined.len() - joined.len() / SAVED_PART_MIN => self
                .append_stored(Value::Bytes(&compressed[..bytes]), appending, holdings)
                .map(|stub| Stub { value_bytes: joined.len() as u32, checksum: Stub::checksum_of(&joined), ..stub }),
            _ => self.append_stored(value, appending, holdings),
        };
        if joined.len() <= BUFFER_BYTES_MIN {
            (self.joined, self.compressed) = (joined, compressed);
        }
        stub
    }

    fn append_stored(&mut self, value: Value<'_>, appending: Appending, holdings: &mut Holdings) -> Result<Stub, NoRegion> {
        let (bytes, Appending { lane, now, .. }) = (value.len(), appending);
        if self.heads[lane as usize].as_ref().is_some_and(|head| !head.buffer_takes(bytes, self.buffer_bytes)) {
            self.seal(lane, now);
        }
        if let Some(head) = self.heads[lane as usize].take_if(|head| head.blocks.is_none() && head.left_bytes() < bytes) {
            holdings.seal(head.region, head.filled_bytes);
        }
        let head = match &mut self.heads[lane as usize] {
            Some(head) => head,
            none => none.insert(Head::take(lane, holdings, now).ok_or(NoRegion)?),
        };
        let start = head.start_of(bytes);
        let blocks = head.blocks.get_or_insert_with(|| match bytes <= self.buffer_bytes {
            true => self.spare.pop().unwrap_or_else(|| Blocks::with_capacity(self.buffer_bytes)),
            false => Blocks::with_capacity(bytes.next_multiple_of(DISK_BLOCK_BYTES)),
        });
        blocks.resize(start);
        value.each_slice(|slice| blocks.put(slice));
        let (address, checksum) = (Address::new(head.file, head.offset + start as u64), Stub::checksum_of(&blocks[start..]));
        head.filled_bytes += bytes as u32;
        if start + bytes >= self.buffer_bytes {
            self.seal(lane, now);
        }
        self.budget.left_bytes = (self.budget.left_bytes - bytes as i64).max(-(self.budget.bytes_per_s as i64));
        Ok(Stub { address, value_bytes: bytes as u32, stored_bytes: bytes as u32, checksum, deadlines: None })
    }

    fn seal(&mut self, lane: Lane, now: Timestamp) {
        let Some(head) = &mut self.heads[lane as usize] else { return };
        let Some(mut blocks) = head.blocks.take() else { return };
        blocks.resize(blocks.len().next_multiple_of(DISK_BLOCK_BYTES));
        let (address, number) = (Address::new(head.file, head.offset), self.sealed_end);
        head.offset += blocks.len() as u64;
        self.sealed_end += 1;
        self.sealed.push(Sealed { address, blocks: Arc::new(blocks), number, since: now, is_asked: false, failed_at: None });
    }

    /// Makes the open buffers ready for their writes, although they are not full.
    pub fn seal_all(&mut self, now: Timestamp) {
        [Lane::Cache, Lane::Kept, Lane::Survivors].into_iter().for_each(|lane| self.seal(lane, now));
    }

    /// The stored bytes of a value that is not written yet.
    pub fn buffered(&self, stub: &Stub) -> Option<&[u8]> {
        let open = self.heads.iter().flatten().filter_map(|head| Some((head.file, head.offset, head.blocks.as_ref()?)));
        let sealed = self.sealed.iter().map(|sealed| (sealed.address.file(), sealed.address.offset(), &*sealed.blocks));
        open.chain(sealed).filter(|(file, ..)| *file == stub.address.file()).find_map(|(_, offset, blocks)| {
            blocks.get(stub.address.offset().checked_sub(offset)? as usize..)?.get(..stub.stored_bytes as usize)
        })
    }

    pub fn poll(&mut self, is_synced: bool, now: Timestamp) -> Option<Ask> {
        let sealed = self.sealed.iter_mut().find(|sealed| sealed.is_due(now))?;
        sealed.is_asked = true;
        Some(Ask { address: sealed.address, action: Action::Write { blocks: sealed.blocks.clone(), is_synced } })
    }

    /// Takes the result of the write at this address.
    pub fn handle(&mut self, address: Address, result: Result<(), Errno>, now: Timestamp, statistics: &mut Statistics) {
        let Some(at) = self.sealed.iter().position(|sealed| sealed.address == address) else { return };
        if let Err(errno) = result {
            (self.sealed[at].is_asked, self.sealed[at].failed_at) = (false, Some(now));
            (statistics.write_errors_count, statistics.last_error) = (statistics.write_errors_count + 1, Some(errno));
            return;
        }
        let Sealed { blocks, .. } = self.sealed.remove(at);
        if at == 0 {
            self.silent_ms = 0;
        }
        statistics.written_bytes += blocks.len() as u64;
        if let Some(mut blocks) = Arc::into_inner(blocks)
            && (self.buffer_bytes..=self.buffer_bytes + DISK_BLOCK_BYTES).contains(&blocks.capacity())
            && self.spare.len() + self.sealed.len() <= SEALED_MAX
        {
            blocks.resize(0);
            self.spare.push(blocks);
        }
    }

    /// Whether spills should wait for writes to end. Survivors get one buffer more, or a stream of spills would starve the cleaning.
    pub fn is_crowded(&self, lane: Lane) -> bool {
        self.sealed_bytes() >= (SEALED_MAX + usize::from(lane == Lane::Survivors)) * self.buffer_bytes
    }

    pub fn pass_time(&mut self, elapsed_ms: u64, regions: &Regions) {
        self.silent_ms += if self.sealed.is_empty() { 0 } else { elapsed_ms };
        let freed_count = regions.freed_count();
        let is_fed = std::mem::replace(&mut self.freed_count, freed_count) != freed_count || regions.can_take(Lane::Cache);
        // The wait begins when there is something to clean.
        self.starved_ms = if is_fed || regions.is_exhausted() { 0 } else { self.starved_ms + elapsed_ms };
    }

    pub fn sealed_count(&self) -> usize {
        self.sealed.len()
    }

    pub fn has_sealed(&self) -> bool {
        !self.sealed.is_empty()
    }

    pub fn has_news(&self, now: Timestamp) -> bool {
        self.sealed.iter().any(|sealed| sealed.is_due(now))
    }

    pub fn has_failed(&self) -> bool {
        self.sealed.iter().any(|sealed| sealed.failed_at.is_some())
    }

    /// How long the oldest buffer has waited for its write.
    pub fn waited_ms(&self, now: Timestamp) -> u64 {
        self.sealed.first().map_or(0, |sealed| now.unix_ms.abs_diff(sealed.since.unix_ms))
    }

    pub fn sealed_end(&self) -> u64 {
        self.sealed_end
    }

    /// Whether all buffers below this `sealed_end` are written.
    pub fn has_written(&self, end: u64) -> bool {
        self.sealed.first().is_none_or(|sealed| sealed.number >= end)
    }

    pub fn is_over_budget(&self) -> bool {
        self.budget.bytes_per_s > 0 && self.budget.left_bytes <= 0
    }

    pub fn refill_budget(&mut self, now: Timestamp) {
        let Budget { bytes_per_s, left_bytes, refilled_at } = &mut self.budget;
        let elapsed_ms = now.unix_ms.abs_diff(std::mem::replace(refilled_at, now).unix_ms).min(2000);
        *left_bytes = (*left_bytes + (*bytes_per_s * elapsed_ms / 1000) as i64).min(*bytes_per_s as i64);
    }

    /// The memory to charge: that of the sealed buffers or their bound, and of one open buffer for each lane.
    pub fn memory_bytes(&self) -> usize {
        self.sealed_bytes().max((SEALED_MAX + 1) * self.buffer_bytes) + self.heads.len() * self.buffer_bytes
    }

    fn sealed_bytes(&self) -> usize {
        self.sealed.iter().map(|sealed| sealed.blocks.len().max(self.buffer_bytes)).sum()
    }
}

impl Head {
    fn take(lane: Lane, holdings: &mut Holdings, now: Timestamp) -> Option<Self> {
        let region = holdings.take(lane, now)?;
        let (file, offsets) = (holdings.regions.file_of(region), holdings.regions.offsets_of(region));
        Some(Self { region, file, offset: offsets.start, end: offsets.end, filled_bytes: 0, blocks: None })
    }

    fn buffered_bytes(&self) -> usize {
        self.blocks.as_ref().map_or(0, |blocks| blocks.len())
    }

    fn left_bytes(&self) -> usize {
        (self.end - self.offset) as usize - self.buffered_bytes()
    }

    /// The offset of the next value in the open buffer. It starts a block if little padding saves its reads one.
    fn start_of(&self, bytes: usize) -> usize {
        let (next, aligned) = (self.buffered_bytes(), self.buffered_bytes().next_multiple_of(DISK_BLOCK_BYTES));
        if aligned - next <= bytes / PADDING_PART && bytes <= ALIGNED_BYTES_MAX { aligned } else { next }
    }

    /// Whether the open buffer, if there is one, and the region have room for a value.
    fn buffer_takes(&self, bytes: usize, buffer_bytes: usize) -> bool {
        self.start_of(bytes) + bytes <= buffer_bytes.min((self.end - self.offset) as usize)
    }
}

impl Sealed {
    fn is_due(&self, now: Timestamp) -> bool {
        !self.is_asked && self.failed_at.is_none_or(|at| now.unix_ms.abs_diff(at.unix_ms) >= RETRY_MS)
    }
}

/// A buffer takes one part in this many of a shard's memory, within these bounds.
const BUFFER_PART: usize = 256;
const BUFFER_BYTES_MIN: usize = 64 << 10;
const BUFFER_BYTES_MAX: usize = 1 << 20;
/// Buffers in flight at which spills begin to wait.
const SEALED_MAX: usize = 4;
/// Padding may take one part in this many of a value's length. Longer values than `ALIGNED_BYTES_MAX` gain too little from it.
const PADDING_PART: usize = 16;
const ALIGNED_BYTES_MAX: usize = 16 << 10;
/// A value is stored compressed if that saves one part in this many.
const SAVED_PART_MIN: usize = 8;
/// The pause before a failed write is repeated, in milliseconds.
const RETRY_MS: u64 = 100;
