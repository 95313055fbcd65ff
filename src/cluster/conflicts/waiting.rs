//! Holds the bytes of a loser that is not stored yet: in memory, or on flash when many are waiting.
//!
//! Lives here: this choice. Not here: the places where losers wait (`replaced`, `losers`).

use crate::engine::Engine;
use crate::engine::flash::Stash;

/// An encoded loser.
pub(super) enum WaitingLoser {
    Memory(Vec<u8>),
    Flash(Stash),
}

impl WaitingLoser {
    /// `held_bytes` is the memory of the others in its place. Flash takes it beyond half their bound, so that entries still fit.
    pub fn new(engine: &mut Engine, loser: Vec<u8>, held_bytes: usize) -> Self {
        let is_crowded = held_bytes + loser.len() > engine.losers_bytes_max() / 2;
        let stash = is_crowded.then(|| engine.stash(&loser, engine.flash_losers_bytes_max())).flatten();
        stash.map_or(Self::Memory(loser), Self::Flash)
    }

    pub fn memory_bytes(&self) -> usize {
        match self {
            Self::Memory(loser) => loser.len(),
            Self::Flash(_) => 0,
        }
    }

    /// `None` if flash does not give it.
    pub fn read(&self, engine: &mut Engine) -> Option<Vec<u8>> {
        match self {
            Self::Memory(loser) => Some(loser.clone()),
            Self::Flash(stash) => engine.read_stash(stash),
        }
    }
}
