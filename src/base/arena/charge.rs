//! Counts the memory of a table or buffer in the heap against the limit, so that items make room for it.
//!
//! Lives here: this count, and its return. Not here: memory that may be refused (`reservation`, `Arena::charge`).

use std::sync::Arc;

use super::Arena;

/// The charge for memory that is in use already. Dropping it gives the memory back.
#[derive(Default)]
pub(crate) struct Charge {
    bytes: usize,
    /// `None` until the first bytes are charged.
    arena: Option<Arc<Arena>>,
}

impl Charge {
    #[inline(always)]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Charges or returns the difference, even beyond the limit. All calls must name the same arena.
    #[inline]
    pub fn resize(&mut self, arena: &Arc<Arena>, bytes: usize) {
        match std::mem::replace(&mut self.bytes, bytes) {
            before if before < bytes => self.arena.get_or_insert_with(|| arena.clone()).charge_used(bytes - before),
            before if before > bytes => arena.discharge(before - bytes),
            _ => {}
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.arena.iter().for_each(|arena| arena.discharge(self.bytes));
    }
}

impl std::fmt::Debug for Charge {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Charge({})", self.bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_charge_follows_its_size_and_ends_with_its_owner() {
        let (arena, mut charge) = (Arena::new(4 << 20, 4 << 20, 1).unwrap(), Charge::default());
        let before = arena.used_bytes();
        for bytes in [0, 1000, 5 << 20, 70, 70] {
            charge.resize(&arena, bytes);
            assert_eq!((arena.used_bytes() - before, charge.bytes()), (bytes, bytes));
        }
        drop(charge);
        assert_eq!(arena.used_bytes(), before);
    }
}
