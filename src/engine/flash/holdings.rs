//! Counts one shard's live bytes in each region, and gives empty regions back to the node.
//!
//! ```text
//!   the last stub goes --> emptied --> all earlier buffers are written --> the log is durable --> no read is under way --> released
//! ```
//!
//! The buffers may hold the region's survivors, or a write into the region itself that must not land after its reuse. The log
//! must have every record that moved or dropped a stub, or a start would bring the stub back.
//!
//! Lives here: the counts and this order. Not here: the node's table (`regions`), emptying a region (`cleaning`).

use std::collections::VecDeque;
use std::sync::Arc;

use super::cleaning::ColdCursor;
use super::mistakes::FlashMistake;
use super::regions::{Lane, Regions};
use super::stub::Stub;
use crate::engine::Engine;
use crate::engine::store::segment::Queue;
use crate::key::database_of;
use crate::time::Timestamp;

/// The regions in which one shard has values.
pub(super) struct Holdings {
    pub regions: Arc<Regions>,
    /// By region.
    holdings: Box<[Holding]>,
    /// Regions whose last stub has gone since the last tick.
    emptied: Vec<u32>,
    /// Empty regions that may not be reused yet, oldest first.
    releases: VecDeque<Release>,
    pub values_count: u64,
    /// The number of cold values, by database id.
    pub values_counts: Box<[u64; 256]>,
    pub live_bytes: u64,
    kept_bytes: u64,
    /// This shard's part of `Regions::kept_bytes`.
    published_kept_bytes: u64,
}

#[derive(Clone, Copy, Default)]
struct Holding {
    live_bytes: u32,
    is_held: bool,
    is_open: bool,
    is_kept: bool,
}

struct Release {
    region: u32,
    /// All write buffers below this number must be written.
    buffers_end: u64,
    /// Then the journal must be durable up to this position.
    position: Option<u64>,
}

impl Holdings {
    pub fn new(regions: Arc<Regions>) -> Self {
        Self {
            holdings: vec![Holding::default(); regions.count() as usize].into(),
            regions,
            emptied: Vec::new(),
            releases: VecDeque::new(),
            values_count: 0,
            values_counts: Box::new([0; 256]),
            live_bytes: 0,
            kept_bytes: 0,
            published_kept_bytes: 0,
        }
    }

    /// Opens a free region for a lane.
    pub fn take(&mut self, lane: Lane, now: Timestamp) -> Option<u32> {
        let region = self.regions.take(lane, now)?;
        self.holdings[region as usize] = Holding { live_bytes: 0, is_held: true, is_open: true, is_kept: lane != Lane::Cache };
        Some(region)
    }

    pub fn seal(&mut self, region: u32, filled_bytes: u32) {
        self.regions.seal(region, filled_bytes);
        self.holdings[region as usize].is_open = false;
        self.emptied.push(region);
    }

    /// Holds the region of a stub that recovery has read, before its `add`. False if the stub lies in no region, or if the regions
    /// are in use already.
    pub fn restore(&mut self, stub: &Stub, is_kept: bool, written: Timestamp) -> bool {
        let Some(region) = self.regions.region_of(stub).filter(|_| !self.regions.is_open()) else { return false };
        let holding = &mut self.holdings[region as usize];
        // A log may have stubs from an earlier use of the region, which have all gone before the first of its next use.
        holding.is_kept &= holding.live_bytes > 0;
        let becomes_kept = is_kept && !holding.is_kept;
        if holding.live_bytes == 0 || becomes_kept {
            self.regions.restore(region, !holding.is_held, is_kept, written);
            self.kept_bytes += if becomes_kept { holding.live_bytes.into() } else { 0 };
            (holding.is_held, holding.is_kept) = (true, holding.is_kept || is_kept);
            // The stub may find no memory.
            self.emptied.push(region);
        }
        true
    }

    /// Counts a stub that enters the record of this key.
    pub fn add(&mut self, stub: &Stub, key: &[u8]) {
        self.values_count += 1;
        self.values_counts[usize::from(database_of(key).0)] += 1;
        self.regions.note_length(stub.value_bytes);
        self.add_bytes(stub);
    }

    /// Counts a stub that leaves the record of this key.
    pub fn remove(&mut self, stub: &Stub, key: &[u8]) {
        self.values_count -= 1;
        self.values_counts[usize::from(database_of(key).0)] -= 1;
        self.remove_bytes(stub);
    }

    /// Counts the bytes of a value as live.
    pub fn add_bytes(&mut self, stub: &Stub) {
        self.count(stub, stub.stored_bytes as i32);
    }

    pub fn remove_bytes(&mut self, stub: &Stub) {
        self.count(stub, -(stub.stored_bytes as i32));
    }

    fn count(&mut self, stub: &Stub, change_bytes: i32) {
        let Some(region) = self.regions.region_of(stub) else { unreachable!("a record has a stub outside the regions") };
        let holding = &mut self.holdings[region as usize];
        debug_assert!(holding.is_held);
        holding.live_bytes = holding.live_bytes.wrapping_add_signed(change_bytes);
        self.live_bytes = self.live_bytes.wrapping_add_signed(change_bytes.into());
        if holding.is_kept {
            self.kept_bytes = self.kept_bytes.wrapping_add_signed(change_bytes.into());
        }
        self.regions.note_live(region, change_bytes);
        if stub.is_compressed() {
            self.regions.note_saved(i64::from(stub.value_bytes - stub.stored_bytes) * i64::from(change_bytes.signum()));
        }
        if holding.live_bytes == 0 && !holding.is_open {
            self.emptied.push(region);
        }
    }

    pub fn live_bytes_in(&self, region: u32) -> u32 {
        self.holdings[region as usize].live_bytes
    }

    /// Whether the values that may not be evicted fill their part of the files.
    pub fn is_kept_full(&self) -> bool {
        self.node_kept_bytes() >= self.regions.kept_bytes_max()
    }

    /// Whether those values fill seven eighths of their part, which is below the alert for a full store.
    pub fn is_kept_tight(&self) -> bool {
        self.node_kept_bytes() >= self.regions.kept_bytes_max() / 8 * 7
    }

    fn node_kept_bytes(&self) -> u64 {
        self.regions.kept_bytes().saturating_sub(self.published_kept_bytes) + self.kept_bytes
    }

    pub fn publish(&mut self) {
        if self.kept_bytes != self.published_kept_bytes {
            self.regions.note_kept(std::mem::replace(&mut self.published_kept_bytes, self.kept_bytes), self.kept_bytes);
        }
    }

    pub fn has_work(&self) -> bool {
        !(self.releases.is_empty() && self.emptied.is_empty())
    }

    /// Panics unless the counts are those of these stubs, and no two of them overlap.
    pub fn verify(&self, stubs: &mut [Stub]) {
        let mut live_bytes = vec![0; self.holdings.len()];
        for stub in stubs.iter() {
            let region = self.regions.region_of(stub).expect("a stub lies in a region") as usize;
            assert!(self.holdings[region].is_held, "a stub points into a released region");
            live_bytes[region] += stub.stored_bytes;
        }
        assert!(self.holdings.iter().map(|holding| holding.live_bytes).eq(live_bytes), "the regions are out of balance");
        stubs.sort_unstable_by_key(|stub| stub.address);
        for pair in stubs.windows(2).filter(|pair| pair[0].address.file() == pair[1].address.file()) {
            assert!(pair[0].address.offset() + u64::from(pair[0].stored_bytes) <= pair[1].address.offset(), "values overlap");
        }
    }
}

impl Engine {
    /// Gives the cache the sealed regions without a value of a `keep` database, when eviction is turned on. Otherwise those that
    /// are full would never be victims. O(stubs of `keep` databases).
    pub(in crate::engine) fn demote_regions(&mut self) {
        let Some(Holdings { regions, holdings, kept_bytes, .. }) = self.flash.as_mut().map(|flash| &mut flash.holdings) else {
            return;
        };
        let (log, mut stays) = (&self.log, vec![false; holdings.len()]);
        let kept = (0..log.extents_end()).filter(|id| log.extent_if(*id).is_some_and(|extent| extent.queue == Queue::KeptCold));
        for stub in kept.flat_map(|id| ColdCursor::records_of(log, id)).filter_map(|location| log.record(location).stub()) {
            regions.region_of(&stub).into_iter().for_each(|region| stays[region as usize] = true);
        }
        for (region, holding) in holdings.iter_mut().enumerate() {
            if holding.is_held && holding.is_kept && !holding.is_open && !stays[region] {
                holding.is_kept = false;
                *kept_bytes -= u64::from(holding.live_bytes);
                regions.demote(region as u32);
            }
        }
    }

    /// Takes the empty regions through the steps in the head of this file.
    pub(super) fn release_regions(&mut self) {
        let (position, durable) = (self.journal_position(), self.reusable_position());
        let Some(flash) = self.flash.as_deref_mut().filter(|flash| flash.holdings.has_work()) else { return };
        let Holdings { regions, holdings, emptied, releases, .. } = &mut flash.holdings;
        if !regions.is_open() {
            return;
        }
        for region in emptied.drain(..) {
            let holding = &mut holdings[region as usize];
            if holding.is_held && !holding.is_open && holding.live_bytes == 0 {
                holding.is_held = false;
                flash.scan.forget(region);
                if flash.options.is_durable {
                    flash.writes.seal_all(self.now);
                }
                releases.push_back(Release { region, buffers_end: flash.writes.sealed_end(), position: None });
            }
        }
        let mut wants_sync = false;
        for release in releases.iter_mut().filter(|release| release.position.is_none()) {
            if flash.writes.has_written(release.buffers_end) {
                (release.position, wants_sync) = (Some(position), true);
            }
        }
        while let Some(&Release { region, position: Some(position), .. }) = releases.front()
            && durable.is_some_and(|durable| position <= durable)
            && (!flash.reads.has_any(|stub| regions.region_of(stub) == Some(region))
                || FlashMistake::RegionReusedEarly.is_planted())
        {
            releases.pop_front();
            regions.release(region);
        }
        if wants_sync {
            self.want_sync();
        }
    }
}
