//! A flash tier for each node, on a disk in memory whose requests end some ticks later.
//!
//! Lives here: attaching the tier, and its I/O. Not here: the device (`testing::flash`), the runs (`ring::flash`, `ring::combined`).

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use pbcache::buffer::Buffer;
use pbcache::command::{Command, Error, Reply};
use pbcache::protocol::{self, Framing};
use pbcache::testing::flash::{self, Disk, Options, Request, Tier};

use super::World;

/// The flash file of a node, which outlives its process.
#[derive(Clone)]
pub struct FlashFile {
    pub disk: Arc<Disk>,
    /// Each request takes a random time below this, and ends at a tick.
    delay_ms_max: u64,
    /// All values spill before each command, and not only when memory is needed.
    spills_at_once: bool,
    is_hung: Arc<AtomicBool>,
}

impl FlashFile {
    /// A file for values that are cold at once.
    pub fn eager() -> Self {
        Self { disk: Arc::default(), delay_ms_max: 20, spills_at_once: true, is_hung: Arc::default() }
    }

    /// A file for values that spill when memory is needed.
    pub fn slow(delay_ms_max: u64) -> Self {
        Self { disk: Arc::default(), delay_ms_max, spills_at_once: false, is_hung: Arc::default() }
    }

    /// From now on, no request ends.
    pub fn hang(&self) {
        self.is_hung.store(true, Relaxed);
    }
}

/// The tier of a running node.
pub(super) struct Flash {
    tier: Tier,
    file: FlashFile,
    in_flight: Vec<InFlight>,
}

struct InFlight {
    core: usize,
    ends_at: u64,
    request: Request,
}

impl World {
    /// Gives the empty cores of a node their tier, if its outfit has a file.
    pub(super) fn attach_flash(&mut self, node: usize, is_durable: bool) {
        let (Some(file), node) = (self.outfit.flash.get(&node), &mut self.nodes[node]) else { return };
        let tier = Tier::new(file.disk.clone(), REGIONS_COUNT, REGION_BYTES, node.cores.len() as u16);
        let options = Options { value_bytes_min: 256, is_compressed: false, write_bytes_per_s: 0, is_durable };
        node.cores.iter_mut().for_each(|shard| tier.attach(&mut shard.engine, options, file.spills_at_once));
        node.flash = Some(Flash { tier, file: file.clone(), in_flight: Vec::new() });
    }

    /// Frees the regions to which the logs of a node do not point.
    pub(super) fn open_flash(&self, node: usize) {
        self.nodes[node].flash.iter().for_each(|flash| flash.tier.open());
    }

    /// Begins the new requests of a core, and ends those that are due by `until`. The core does not sleep meanwhile.
    pub(super) fn run_flash(&mut self, node: usize, core: usize, until: u64) {
        let node = &mut self.nodes[node];
        let Some(Flash { tier, file, in_flight }) = &mut node.flash else { return };
        let engine = &mut node.cores[core].engine;
        while let Some(request) = flash::poll(engine) {
            in_flight.push(InFlight { core, ends_at: self.now + self.random.below(file.delay_ms_max), request });
        }
        if !in_flight.is_empty() {
            node.ticked[core].1 = 0;
        }
        let due = in_flight.extract_if(.., |it| it.core == core && it.ends_at <= until && !file.is_hung.load(Relaxed));
        due.for_each(|it| tier.finish(engine, it.request));
    }

    /// Executes a command that needs no other node, and encodes its reply. The runtime would retry it after the disk's answer.
    pub(super) fn execute_here(&mut self, node: usize, core: usize, command: &Command<'_>, framing: &Framing<'_>) -> Buffer {
        let (now, mut output) = (self.clock(node), Buffer::default());
        for _ in 0..if self.nodes[node].flash.is_some() { TRIES_MAX } else { 1 } {
            match self.nodes[node].cores[core].engine.execute(command, now) {
                Reply::Busy => self.run_flash(node, core, u64::MAX),
                reply => {
                    protocol::encode(framing, command.key.bytes, &reply, &mut output);
                    return output;
                }
            }
        }
        protocol::encode(framing, command.key.bytes, &Reply::Error(Error::OutOfMemory), &mut output);
        output
    }
}

const REGIONS_COUNT: u64 = 256;
const REGION_BYTES: u64 = 1 << 20;
const TRIES_MAX: usize = 8;
