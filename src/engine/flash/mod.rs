//! The flash tier of one shard: keys stay in memory, and cold values lie in files.
//!
//! ```text
//!   memory:  small --> main --(spill)--> cold queue: | header | key | stub: length, address, checksum |
//!                       ^                                                       |
//!                       '------------- the second hit ------ read table <--- region of a file <--- write buffer
//! ```
//!
//! A *stub* stands in a record in the place of its value. Everything but the bytes of the value stays in memory, so only a command
//! that shows or changes them reads the disk. The files hold nothing but values; the stubs say which of their bytes are live.
//! A long collection spills in its packed form.
//!
//! Rule 1: `Engine::value` gives the bytes of a stub while the read table has them, and otherwise `Value::Dropped` with their length.
//! Code that needs the bytes first calls `fetch`, which may answer "wait", or `load`, which blocks the core.
//! Rule 2: bytes from a file count only if they match the stub's checksum.
//! Rule 3: a write buffer is kept, and serves reads, until its write has succeeded.
//! Rule 4: a region is reused only when no stub, backing or stash, no I/O and no durable record of the log points into it.
//!
//! | module | job |
//! |---|---|
//! | `stub`, `ask` | the bytes of a stub; I/O requests for the runtime |
//! | `regions`, `holdings` | the node's regions and its choice of victims; this shard's live bytes in them |
//! | `writes`, `reads` | write buffers; the read table |
//! | `spill`, `cleaning` | values leave memory; victim regions are emptied |
//! | `promotion`, `backing` | values return to memory, and keep their copies on flash |
//! | `access`, `calls`, `deferred` | cold values for commands; for Redis commands; for reads that are answered later |
//! | `replication` | cold values for other nodes |
//! | `stash` | bytes that belong to no item |
//! | `ahead` | cold values for requests that wait behind others |
//! | `damage`, `scrub` | values that do not match their checksums; the search for them |
//! | `durable` | when a stub may stand in the log |
//! | `statistics`, `simulated`, `mistakes` | counts; a device and injected faults for tests |
//!
//! Lives here: the tier's state, its I/O and its tick. Not here: system calls (`runtime::core::flash`), opening files (`node::flash`).
//! Regions follow CacheLib's BlockCache, and stubs memcached's extstore.

use std::sync::Arc;

use super::Engine;
use crate::arena::{Arena, Charge, Purpose};
use crate::key::{Key, database_of};
pub(crate) use crate::resp::errors::{FLASH_SLOW as SLOW, FLASH_UNREADABLE as UNREADABLE, FLASH_UNWRITABLE as UNWRITABLE};
use crate::time::Timestamp;

mod access;
mod ahead;
mod ask;
mod backing;
mod calls;
mod cleaning;
mod damage;
mod deferred;
mod durable;
mod holdings;
mod mistakes;
mod promotion;
mod reads;
mod regions;
mod replication;
mod scrub;
#[cfg(feature = "planted_faults")]
pub mod simulated;
mod spill;
mod stash;
mod statistics;
mod stub;
mod writes;

pub(crate) use self::access::Fetch;
pub(super) use self::access::value_of;
pub(crate) use self::ask::{Action, Ask, Device, Errno, Finished, Urgency};
use self::backing::{BackingWalk, Backings};
pub(super) use self::calls::needs_values;
pub(crate) use self::calls::{CopyNeed, call_needs_values};
use self::cleaning::Scan;
use self::deferred::Deferral;
pub(crate) use self::deferred::Shown;
use self::holdings::Holdings;
use self::mistakes::FlashMistake;
use self::reads::{Reads, Sequel};
pub(crate) use self::regions::Regions;
pub(crate) use self::replication::Presence;
use self::scrub::Scrub;
pub(super) use self::spill::{Hindrance, Readiness};
pub(crate) use self::stash::Stash;
use self::stash::Stashes;
pub(crate) use self::statistics::Statistics;
pub(crate) use self::stub::{Address, Stub};
use self::writes::Writes;

/// The settings of the tier, for one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// Shorter values stay in memory.
    pub value_bytes_min: usize,
    pub is_compressed: bool,
    /// Beyond this rate, a cache evicts the values that were never read; 0 for no limit.
    pub write_bytes_per_s: u64,
    /// Stubs outlive the process, so a write ends only when its bytes are durable.
    pub is_durable: bool,
}

/// The flash tier of one engine.
pub(super) struct Flash {
    options: Options,
    device: Arc<dyn Device>,
    holdings: Holdings,
    writes: Writes,
    reads: Reads,
    scan: Scan,
    scrub: Scrub,
    backings: Backings,
    stashes: Stashes,
    /// The walk that releases all backings while the files are nearly full.
    yielding: BackingWalk,
    deferral: Deferral,
    unwritten: Vec<durable::Unwritten>,
    /// The caller cannot be retried, so all I/O is done at once by `device`.
    is_blocking: bool,
    /// The memory of the buffers.
    charge: Charge,
    /// The least that is charged, which kept items must leave free.
    budget_bytes: usize,
    arena: Arc<Arena>,
    statistics: Statistics,
    ticked_at: Timestamp,
    /// For tests: all values are spilled before each command.
    #[cfg(feature = "planted_faults")]
    spills_at_once: bool,
}

impl Flash {
    fn poll(&mut self, now: Timestamp) -> Option<Ask> {
        self.reads.poll().or_else(|| self.writes.poll(self.options.is_durable, now))
    }

    /// Advances the timeouts. A jump of the clock, or a long turn of the core, says nothing about the disk, and counts little.
    fn pass_time(&mut self, now: Timestamp) {
        let elapsed_ms = now.unix_ms.abs_diff(std::mem::replace(&mut self.ticked_at, now).unix_ms);
        self.scrub.pass_time(elapsed_ms.min(IDLE_TICK_MS_MAX));
        let elapsed_ms = elapsed_ms.min(TICK_MS_MAX);
        self.reads.pass_time(elapsed_ms);
        self.writes.pass_time(elapsed_ms, &self.holdings.regions);
    }

    /// Charges the buffers to the arena. A long value takes more than their budget for a moment.
    fn recharge(&mut self) {
        if FlashMistake::BufferNotCharged.is_planted() {
            return;
        }
        let bytes = self.writes.memory_bytes() + self.reads.memory_bytes() + self.backings.memory_bytes();
        self.charge.resize(&self.arena, bytes);
    }
}

impl Drop for Flash {
    fn drop(&mut self) {
        self.arena.note_flash(self.budget_bytes, 0);
    }
}

/// Methods for the runtime.
impl Engine {
    /// Spills cold values to these regions from now on. `device` serves the callers that cannot wait for `poll_flash`.
    pub(crate) fn use_flash(&mut self, options: Options, regions: Arc<Regions>, device: Arc<dyn Device>) {
        let share_bytes = self.limit_share_bytes();
        let mut flash = Box::new(Flash {
            options,
            device,
            writes: Writes::new(share_bytes, options.write_bytes_per_s),
            reads: Reads::new(share_bytes),
            holdings: Holdings::new(regions),
            scan: Scan::default(),
            scrub: Scrub::default(),
            backings: Backings::default(),
            stashes: Stashes::default(),
            yielding: BackingWalk::default(),
            deferral: Deferral::default(),
            unwritten: Vec::new(),
            is_blocking: false,
            charge: Charge::new(Purpose::Flash),
            budget_bytes: 0,
            arena: self.arena.clone(),
            statistics: Statistics::default(),
            ticked_at: Timestamp::default(),
            #[cfg(feature = "planted_faults")]
            spills_at_once: false,
        });
        flash.recharge();
        flash.budget_bytes = flash.charge.bytes();
        self.arena.note_flash(0, flash.budget_bytes);
        self.flash = Some(flash);
    }

    #[inline]
    pub(crate) fn has_flash(&self) -> bool {
        self.flash.is_some()
    }

    /// The length of the longest value that has been on flash on any core since the start; 0 without a tier.
    #[inline]
    pub(crate) fn longest_cold_bytes(&self) -> usize {
        self.flash.as_ref().map_or(0, |flash| flash.holdings.regions.longest_bytes())
    }

    /// The length of a stored key's value, if that is on flash.
    pub(crate) fn cold_bytes_of(&self, key: &Key<'_>) -> Option<usize> {
        self.has_stubs().then(|| self.find_stub(key))?.map(|item| item.stub.value_bytes as usize)
    }

    /// This shard's share of the room for values that may not be evicted; 0 without a tier.
    pub(in crate::engine) fn kept_flash_share_bytes(&self) -> usize {
        let bytes = self.flash.as_ref().map_or(0, |flash| flash.holdings.regions.kept_bytes_max());
        bytes as usize / usize::from(self.options.cores.max(1))
    }

    /// Returns the next I/O request. The caller must pass each one to `handle_flash`.
    pub(crate) fn poll_flash(&mut self) -> Option<Ask> {
        self.flash.as_mut()?.poll(self.now)
    }

    /// Takes the result of an I/O request: the number of bytes that it has transferred.
    pub(crate) fn handle_flash(&mut self, ask: Ask, result: Result<usize, Errno>) {
        let Some(flash) = self.flash.as_deref_mut() else { return };
        let result = ask.judge(result);
        match ask.action {
            Action::Read { value, blocks, .. } => {
                flash.reads.handle(value, blocks, result, &mut flash.statistics);
                // The findings of a scrub must not begin the next one.
                if flash
                    .reads
                    .get(value)
                    .is_some_and(|read| read.is_damaged() && !matches!(read.sequel, Some(Sequel::Check(_))))
                {
                    flash.holdings.regions.note_damage();
                }
            }
            Action::Write { blocks, .. } => {
                drop(blocks);
                flash.writes.handle(ask.address, result, self.now, &mut flash.statistics);
                self.note_written_stubs();
            }
        }
    }

    /// Whether `poll_flash` has a request.
    #[inline]
    pub(crate) fn has_flash_news(&self) -> bool {
        self.flash.as_ref().is_some_and(|flash| flash.reads.has_news() || flash.writes.has_news(self.now))
    }

    /// Whether the tier needs a tick soon, because I/O or a scrub is under way, or a region waits to be freed.
    #[inline]
    pub(crate) fn has_flash_work(&self) -> bool {
        self.flash.as_ref().is_some_and(|flash| {
            !flash.reads.is_empty() || flash.writes.has_sealed() || flash.holdings.has_work() || flash.scrub.has_work()
        })
    }

    /// Whether a read or a write is under way, whose end is news for the commands that are `Busy`.
    pub(crate) fn awaits_flash(&self) -> bool {
        self.flash.as_ref().is_some_and(|flash| flash.reads.has_asked() || flash.writes.has_sealed())
    }

    /// Whether I/O has been under way for so long that a `Busy` command probably waits for it.
    pub(crate) fn is_flash_slow(&self) -> bool {
        let Some(Flash { reads, writes, .. }) = self.flash.as_deref() else { return false };
        // The reads of a hung disk have ended, by their timeout.
        reads.is_hung() || writes.waited_ms(self.now).max(reads.waited_ms(self.now)) > SLOW_MS
    }

    /// Runs work whose caller cannot retry it. Where a command would be `Busy` for the tier, the core waits for the disk instead.
    pub(crate) fn blocking_on_flash<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        let was_blocking = self.set_blocking_on_flash(true);
        let result = work(self);
        self.set_blocking_on_flash(was_blocking);
        result
    }

    /// The two halves of `blocking_on_flash`, for work that needs more than the engine. Returns the setting before.
    pub(crate) fn set_blocking_on_flash(&mut self, is_blocking: bool) -> bool {
        self.flash.as_mut().is_some_and(|flash| std::mem::replace(&mut flash.is_blocking, is_blocking))
    }

    /// Executes the requests of `poll_flash` with blocking calls.
    pub(crate) fn run_flash_asks(&mut self) {
        let Some(device) = self.flash.as_ref().map(|flash| flash.device.clone()) else { return };
        while !self.is_device_stalled()
            && let Some(Finished { ask, result }) = self.poll_flash().and_then(|ask| device.run_in_time(ask))
        {
            self.handle_flash(ask, result);
        }
    }

    /// Whether a blocking call has timed out, and is still in flight. Takes its result if it has ended.
    fn is_device_stalled(&mut self) -> bool {
        let Some(flash) = self.flash.as_ref().filter(|flash| flash.device.is_stalled()) else { return false };
        let Some(Finished { ask, result }) = flash.device.poll_late() else { return true };
        self.handle_flash(ask, result);
        false
    }

    /// Does a slice of the tier's background work. Returns whether more can be done at once.
    #[cold]
    pub(in crate::engine) fn tick_flash(&mut self, now: Timestamp) -> bool {
        self.is_device_stalled();
        self.flash.iter_mut().for_each(|flash| flash.pass_time(now));
        self.finish_reads(now);
        let has_more = self.clean_flash(now) | self.yield_backings();
        self.scrub_flash(now);
        self.release_regions();
        let Some(flash) = self.flash.as_deref_mut() else { return false };
        flash.release_stashes();
        flash.writes.refill_budget(now);
        flash.holdings.publish();
        flash.recharge();
        if flash.is_blocking {
            self.run_flash_asks();
        }
        has_more
    }

    /// Checks the balance: each region's live bytes are the lengths of the stubs, backings and stashes in it. For tests: O(items).
    pub(in crate::engine) fn verify_flash(&self) {
        let Some(flash) = &self.flash else { return };
        let (mut stubs, mut counts) = (Vec::new(), [0; 256]);
        for line in 0..self.index.count {
            self.index.visit_line(line, |slot| {
                let record = self.log.record(slot.location());
                let stub = record.stub();
                counts[usize::from(database_of(record.key()).0)] += u64::from(stub.is_some());
                assert!(stub.is_none() || self.queue_of(slot.location()).is_cold(), "cleaning would miss this stub");
                stubs.extend(stub);
            });
        }
        assert_eq!(flash.holdings.values_count, stubs.len() as u64, "the regions are out of balance");
        stubs.extend(flash.backings.stubs().chain(flash.stashes.stubs()));
        flash.holdings.verify(&mut stubs);
        assert_eq!(*flash.holdings.values_counts, counts);
    }
}

/// I/O that takes longer than this is named as the cause when a command times out, in milliseconds.
const SLOW_MS: u64 = 1000;
/// A disk that ends no request for this many milliseconds is hung. Commands learn that before their own timeout.
pub(crate) const HUNG_MS: u64 = crate::limits::STARVED_MS_MAX * 4 / 5;
/// While I/O is under way, a sound core ticks far more often than this, in milliseconds.
const TICK_MS_MAX: u64 = 250;
/// An idle core ticks more often than this.
const IDLE_TICK_MS_MAX: u64 = 60_000;
