//! Lends space on flash for bytes that belong to no item, such as the losers of conflicts on their way.
//!
//! A *stash* counts as live bytes of its region until it is dropped. No log names it, and cleaning does not move it, so its
//! region is spared meanwhile.
//!
//! Lives here: the stashes of one shard. Not here: their user (`cluster::conflicts`), write buffers (`writes`).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use super::Flash;
use super::regions::Lane;
use super::spill::Readiness;
use super::stub::{Address, Stub};
use super::writes::Appending;
use crate::command::Value;
use crate::engine::Engine;
use crate::sync::lock;

/// Bytes on flash.
pub(crate) struct Stash {
    stub: Stub,
    dropped: Arc<Mutex<Vec<Address>>>,
}

impl Drop for Stash {
    fn drop(&mut self) {
        lock(&self.dropped).push(self.stub.address);
    }
}

/// The stashes of one shard.
#[derive(Default)]
pub(super) struct Stashes {
    stubs: BTreeMap<Address, Stub>,
    bytes: usize,
    /// Those that were dropped since the last tick.
    dropped: Arc<Mutex<Vec<Address>>>,
}

impl Stashes {
    pub fn stubs(&self) -> impl Iterator<Item = Stub> {
        self.stubs.values().copied()
    }
}

impl Flash {
    /// Frees the space of the stashes that were dropped.
    pub(super) fn release_stashes(&mut self) {
        let Stashes { stubs, bytes, dropped } = &mut self.stashes;
        if stubs.is_empty() {
            return;
        }
        for stub in lock(dropped).drain(..).filter_map(|address| stubs.remove(&address)) {
            *bytes -= stub.stored_bytes as usize;
            self.holdings.remove_bytes(&stub);
        }
    }
}

impl Engine {
    /// Puts bytes on flash, unless all stashes would exceed `bytes_max` or the tier takes nothing. The core may wait for the disk.
    pub(crate) fn stash(&mut self, bytes: &[u8], bytes_max: usize) -> Option<Stash> {
        let flash = self.flash.as_ref()?;
        let fits = (1..=flash.holdings.regions.value_bytes_max()).contains(&bytes.len())
            && flash.stashes.bytes + bytes.len() <= bytes_max;
        if !fits || self.blocking_on_flash(|engine| engine.flash_readiness(true)) != Readiness::Ready {
            return None;
        }
        let flash = self.flash.as_deref_mut()?;
        let appending = Appending { lane: Lane::Kept, is_compressed: flash.options.is_compressed, now: self.now };
        let stub = flash.writes.append(Value::Bytes(bytes), appending, &mut flash.holdings).ok()?;
        flash.holdings.add_bytes(&stub);
        flash.stashes.stubs.insert(stub.address, stub);
        flash.stashes.bytes += stub.stored_bytes as usize;
        Some(Stash { stub, dropped: flash.stashes.dropped.clone() })
    }

    /// The bytes of a stash, for which the core waits. `None` if they cannot be read.
    pub(crate) fn read_stash(&mut self, stash: &Stash) -> Option<Vec<u8>> {
        self.read_blocking(stash.stub).then_some(())?;
        self.flash.as_ref()?.reads.get(stash.stub.address)?.value().map(<[u8]>::to_vec)
    }
}
