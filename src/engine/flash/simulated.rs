//! A flash device in memory, for tests. It replaces the runtime and the files, and can fail, hang, rot and lose power.
//!
//! Lives here: that device, and the tier's internals that tests observe. Not here: the invariants (`tests/core/flash/`).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

pub use super::Options;
use super::ask::{Action, Ask, Device, Errno};
pub use super::mistakes::FlashMistake;
use super::regions::Regions;
pub use super::statistics::Statistics;
use crate::engine::Engine;
use crate::limits::DISK_BLOCK_BYTES;
use crate::sync::lock;

/// One file, which outlives the engines that use it.
#[derive(Default)]
pub struct Disk {
    state: Mutex<DiskState>,
}

#[derive(Default)]
struct DiskState {
    /// The blocks that were written, by offset.
    blocks: BTreeMap<u64, Box<[u8]>>,
    /// The offsets of the blocks that a power cut would lose.
    unsynced: Vec<u64>,
    fails_reads: bool,
    fails_writes: bool,
}

/// The tier of one process: the regions of a disk.
pub struct Tier {
    disk: Arc<Disk>,
    regions: Arc<Regions>,
}

/// A request in flight.
pub struct Request(Ask);

impl Disk {
    /// Makes all reads fail from now on, or succeed again.
    pub fn fail_reads(&self, fails: bool) {
        lock(&self.state).fails_reads = fails;
    }

    /// Makes all writes fail from now on, or succeed again.
    pub fn fail_writes(&self, fails: bool) {
        lock(&self.state).fails_writes = fails;
    }

    /// Flips one bit among the written blocks, chosen by `number`.
    pub fn rot(&self, number: u64) {
        let blocks = &mut lock(&self.state).blocks;
        let (block, bit) = ((number >> 32) as usize % blocks.len().max(1), number as usize % (8 * DISK_BLOCK_BYTES));
        blocks.values_mut().nth(block).into_iter().for_each(|block| block[bit / 8] ^= 1 << (bit % 8));
    }

    /// Destroys the blocks that were written without a sync.
    pub fn cut_power(&self) {
        let DiskState { blocks, unsynced, .. } = &mut *lock(&self.state);
        unsynced.drain(..).for_each(|offset| _ = blocks.remove(&offset));
    }
}

impl Device for Disk {
    fn run(&self, ask: &mut Ask) -> Result<usize, Errno> {
        let (state, offsets) = (&mut *lock(&self.state), (ask.address.offset()..).step_by(DISK_BLOCK_BYTES));
        match &mut ask.action {
            Action::Read { blocks, .. } if !state.fails_reads => {
                for (target, offset) in blocks.chunks_mut(DISK_BLOCK_BYTES).zip(offsets) {
                    target.copy_from_slice(state.blocks.get(&offset).map_or(&[0; DISK_BLOCK_BYTES], |block| block));
                }
                Ok(blocks.len())
            }
            Action::Write { blocks, is_synced } if !state.fails_writes => {
                for (source, offset) in blocks.chunks(DISK_BLOCK_BYTES).zip(offsets) {
                    state.blocks.insert(offset, source.into());
                    state.unsynced.extend((!*is_synced).then_some(offset));
                }
                Ok(blocks.len())
            }
            _ => Err(Errno(libc::EIO)),
        }
    }
}

impl Tier {
    /// Divides a disk into regions, which may be as short as an engine's segment. None is free until `open`.
    pub fn new(disk: Arc<Disk>, regions_count: u64, region_bytes: u64, cores: u16) -> Self {
        Self { disk, regions: Arc::new(Regions::new(&[regions_count * region_bytes], region_bytes, cores)) }
    }

    /// Gives an engine the tier. With `spills_at_once`, it spills all values before each command.
    pub fn attach(&self, engine: &mut Engine, options: Options, spills_at_once: bool) {
        engine.use_flash(options, self.regions.clone(), self.disk.clone());
        if spills_at_once {
            engine.spill_at_once();
        }
    }

    /// Frees the regions to which no restored stub points.
    pub fn open(&self) {
        self.regions.open();
    }

    /// The number of free regions.
    pub fn free_count(&self) -> u32 {
        self.regions.free_count()
    }

    /// Executes a request, and tells its engine the result. A test that holds requests back has a slow disk.
    pub fn finish(&self, engine: &mut Engine, Request(mut ask): Request) {
        let result = self.disk.run(&mut ask);
        engine.handle_flash(ask, result);
    }
}

/// Takes an engine's next request.
pub fn poll(engine: &mut Engine) -> Option<Request> {
    engine.poll_flash().map(Request)
}

/// An engine's counts; all 0 without a tier.
pub fn statistics(engine: &Engine) -> Statistics {
    engine.flash_statistics().unwrap_or_default()
}
