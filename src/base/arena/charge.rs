//! Counts the memory of a table or buffer in the heap against the limit, so that items make room for it.
//!
//! Lives here: this count by its purpose, and its return. Not here: the bounds of long requests (`reservation`), the memory of items
//! and of the index (`Arena::charge`).

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use super::{Arena, Shortage};
use crate::sync::Padded;

/// The use of charged memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Input and output that cores hold for connections, other cores and other nodes.
    Connections,
    LongRequests,
    LongReplies,
    Log,
    Flash,
    /// The keys of tracking clients and of near caches.
    Tracking,
    /// Writes that an upstream has not taken yet.
    Upstream,
    FieldExpiries,
    HeapGaps,
}

impl Purpose {
    /// Each with its name in the statistics, in the order of their declaration.
    const ALL: [(Self, &str); 9] = [
        (Self::Connections, "connections"),
        (Self::LongRequests, "long_requests"),
        (Self::LongReplies, "long_replies"),
        (Self::Log, "log"),
        (Self::Flash, "flash"),
        (Self::Tracking, "tracking"),
        (Self::Upstream, "upstream"),
        (Self::FieldExpiries, "field_expiries"),
        (Self::HeapGaps, "heap_gaps"),
    ];
}

/// The sums of a node's charges, by purpose. Each turn reads that of long replies, while others change with requests.
pub(super) type Charges = [Padded<AtomicUsize>; Purpose::ALL.len()];

/// Memory that counts against the limit. Dropping it gives the memory back.
pub(crate) struct Charge {
    purpose: Purpose,
    bytes: usize,
    /// `None` until the first bytes are charged.
    arena: Option<Arc<Arena>>,
}

impl Charge {
    pub const fn new(purpose: Purpose) -> Self {
        Self { purpose, bytes: 0, arena: None }
    }

    #[inline(always)]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Charges or returns the difference, even beyond the limit. All calls must name the same arena.
    #[inline]
    pub fn resize(&mut self, arena: &Arc<Arena>, bytes: usize) {
        if bytes != self.bytes {
            self.arena.get_or_insert_with(|| arena.clone());
            self.change_to(bytes);
        }
    }

    /// Charges `more_bytes` if they fit the limit, and the node's charges of this purpose stay within `all_bytes_max`.
    ///
    /// # Errors
    /// The bound that would be exceeded. Nothing is charged then.
    pub(super) fn try_grow(&mut self, arena: &Arc<Arena>, more_bytes: usize, all_bytes_max: usize) -> Result<(), Shortage> {
        let all_bytes = &arena.charges[self.purpose as usize];
        let with_more = |all: usize| Some(all + more_bytes).filter(|all| *all <= all_bytes_max);
        all_bytes.try_update(Relaxed, Relaxed, with_more).map_err(|_| Shortage::Requests)?;
        if !arena.charge_to(&arena.purposes_bytes, more_bytes) {
            all_bytes.fetch_sub(more_bytes, Relaxed);
            return Err(Shortage::Memory(more_bytes));
        }
        self.arena.get_or_insert_with(|| arena.clone());
        self.bytes += more_bytes;
        Ok(())
    }

    fn change_to(&mut self, bytes: usize) {
        let (Some(arena), before) = (&self.arena, std::mem::replace(&mut self.bytes, bytes)) else { return };
        arena.change_charge(self.purpose, before, bytes);
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.change_to(0);
    }
}

impl std::fmt::Debug for Charge {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Charge({:?}, {})", self.purpose, self.bytes)
    }
}

impl Arena {
    pub(super) fn change_charge(&self, purpose: Purpose, before: usize, after: usize) {
        self.charges[purpose as usize].fetch_add(after.wrapping_sub(before), Relaxed);
        if after > before {
            return self.charge_used_to(&self.purposes_bytes, after - before);
        }
        self.purposes_bytes.fetch_sub(before - after, Relaxed);
        self.uncount(before - after);
    }

    /// The bytes that are charged for a purpose.
    pub(crate) fn charged_for(&self, purpose: Purpose) -> usize {
        self.charges[purpose as usize].load(Relaxed)
    }

    /// The name of each purpose, with its bytes.
    pub(crate) fn charges(&self) -> impl Iterator<Item = (&'static str, usize)> {
        Purpose::ALL.into_iter().map(|(purpose, name)| (name, self.charged_for(purpose)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_charge_follows_its_size_and_ends_with_its_owner() {
        let arena = Arena::new(4 << 20, 4 << 20, 1).unwrap();
        let before = arena.used_bytes();
        for (purpose, name) in Purpose::ALL {
            let mut charge = Charge::new(purpose);
            for bytes in [0, 1000, 5 << 20, 70, 70] {
                charge.resize(&arena, bytes);
                assert_eq!((arena.used_bytes() - before, charge.bytes()), (bytes, bytes));
            }
            assert_eq!(arena.charges().filter(|(_, bytes)| *bytes > 0).collect::<Vec<_>>(), [(name, 70)]);
        }
        assert_eq!(arena.used_bytes(), before);
    }
}
