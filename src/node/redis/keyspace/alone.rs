//! Walks over all keys of a standalone node, on all cores at once.
//!
//! Redis clients wait for KEYS and FLUSHDB. So each core gets its next piece before its last one is merged, and no core waits for another.
//!
//! Lives here: the order of the pieces. Not here: one piece (`keyspace`), its deletes (`flush`).

use std::collections::VecDeque;
use std::sync::Arc;

use super::{Keyspace, Look, Matches, Piece, flush, look_at_core};
use crate::node::control::await_answer;
use crate::runtime::core::Core;

impl Keyspace {
    /// Passes the pieces to `take`, until it returns false. False if the walk is void.
    pub(super) fn walk_cores(&self, look: Look, take: &mut dyn FnMut(Matches) -> bool) -> bool {
        let (look, registry) = (Arc::new(look), self.registry);
        let start = |core: usize, spot: u64| {
            let look = look.clone();
            let step = move |core: &mut Core| {
                let mut piece = look_at_core(core, &look, spot, look.budget, registry);
                if let Some(database) = look.names_of.filter(|_| look.deletes)
                    && flush::try_delete(core, database, &piece.names) == Some(true)
                {
                    piece.names.clear();
                }
                piece
            };
            (core, self.cores.start(core, step))
        };
        let mut open: VecDeque<_> = self.cores_for(&look).map(|core| start(core, 0)).collect();
        let (mut is_wanted, mut is_void) = (true, false);
        // Pieces under way are awaited in any case: one of them may delete keys after the global lock is released.
        while let Some((core, answer)) = open.pop_front() {
            let Some(Piece { names, tallies, next, is_void: false, .. }) = await_answer(&answer) else {
                is_void = true;
                continue;
            };
            if is_wanted && !is_void {
                open.extend(next.map(|spot| start(core, spot)));
                is_wanted = take(Matches { names, tallies, ..Matches::default() });
            }
        }
        !is_void
    }
}
