//! The saves of one node. They become durable in their order, and a crash loses a tail of the others.
//!
//! Lives here: this promise of a disk, and dropping old saves. Not here: files and checksums (`tests/node`).

use std::collections::VecDeque;

use pbcache::ordered::{NeededSaves, Restored, Save};
use pbcache::peer::frame::FrameError;
use support::random::Random;

#[derive(Default)]
pub struct Disk {
    pub durable: VecDeque<Save>,
    /// With the time at which each is synced.
    pending: VecDeque<(u64, Save)>,
    pub stalled_until: u64,
    needed: NeededSaves,
    /// The serial of the first durable save.
    dropped_count: u64,
}

impl Disk {
    pub fn write(&mut self, save: Save, synced_at: u64) {
        self.pending.push_back((synced_at, save));
    }

    pub fn has_news(&self, now: u64) -> bool {
        self.pending.front().is_some_and(|(at, _)| now >= self.stalled_until.max(*at))
    }

    /// The number of the next save, if it has become durable.
    pub fn sync(&mut self, now: u64) -> Option<u64> {
        let (_, save) = if self.has_news(now) { self.pending.pop_front()? } else { return None };
        let number = save.number;
        self.keep(save);
        while self.durable.len() > 1 && self.needed.groups_needing(self.dropped_count) == 0 {
            self.durable.pop_front();
            self.dropped_count += 1;
        }
        Some(number)
    }

    fn keep(&mut self, save: Save) {
        self.needed.note(self.dropped_count + self.durable.len() as u64, &save.bytes);
        self.durable.push_back(save);
    }

    pub fn lose_tail(&mut self, random: &mut Random) {
        let kept = if random.one_in(2) { 0 } else { random.below(self.pending.len() as u64 + 1) as usize };
        std::mem::take(&mut self.pending).into_iter().take(kept).for_each(|(_, save)| self.keep(save));
    }

    pub fn read(&self) -> Result<Restored, FrameError> {
        let mut restored = Restored::default();
        self.durable.iter().try_for_each(|save| restored.take(&save.bytes).map(drop))?;
        Ok(restored)
    }
}
