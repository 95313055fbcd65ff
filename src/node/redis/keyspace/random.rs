//! RANDOMKEY: a few keys from a random place of a random core, and one of them.
//!
//! Lives here: the choice of the place. Not here: the walk from there (`keyspace`).

use super::{ANY_MERGES, Keyspace, Look};
use crate::call::Random;
use crate::engine::ROSTER_KEYS_MAX;
use crate::node::redis::Refusal;

impl Keyspace {
    /// A random key of the database that `look` names.
    pub(super) fn random(&self, look: &Look) -> Result<Option<Vec<u8>>, Refusal> {
        match (self.draw(look)?, look.names_of) {
            (None, Some(database)) => self.first_name(database, |_| true),
            (drawn, _) => Ok(drawn),
        }
    }

    /// The first wanted key that a walk over the database meets.
    pub(in crate::node::redis) fn first_name(
        &self,
        database: u8,
        is_wanted: impl Fn(&[u8]) -> bool,
    ) -> Result<Option<Vec<u8>>, Refusal> {
        self.look_at_all(&Look { names_of: Some(database), ..Look::default() }, |first: &mut Option<_>, found| {
            *first = found.names.into_iter().find(|name| is_wanted(name));
            first.is_none()
        })
    }

    /// Tries some random places. `None` if no key was there, which does not show that the database is empty.
    pub(super) fn draw(&self, look: &Look) -> Result<Option<Vec<u8>>, Refusal> {
        let census = self.census_if_alone().zip(look.names_of);
        let keys_count = census.map(|(census, database)| census.tallies.get(&database).map_or(0, |tally| tally.keys));
        let mut seed = [0; 8];
        _ = getrandom::fill(&mut seed);
        let mut random = Random(u64::from_le_bytes(seed));
        for _ in (0..TRIES_MAX).take_while(|_| keys_count != Some(0)) {
            let (node, core) = (random.below(self.nodes()), random.below(self.cores.inboxes.len()));
            // Only a walk from the start uses the roster of a small database, and it then finds all of its keys on that core.
            let look = match keys_count {
                Some(count @ ..=ROSTER_KEYS_MAX) => Look { core, budget: count as u32, ..look.clone() },
                _ => Look { core, spot: self.random_line(core, &mut random) | ANY_MERGES, budget: NAMES_COUNT, ..look.clone() },
            };
            let mut found = self.look(node, &look)?;
            if !found.names.is_empty() {
                return Ok(Some(found.names.swap_remove(random.below(found.names.len()))));
            }
            if found.is_void {
                break;
            }
        }
        Ok(None)
    }

    fn random_line(&self, core: usize, random: &mut Random) -> u64 {
        let items = self.cores.ask_one(core, |core| core.context.shard.engine.statistics().items_count).unwrap_or(0);
        // A line of the index has up to seven items.
        random.below(items as usize / 4 + 1) as u64
    }
}

const TRIES_MAX: usize = 32;
/// Keys among which one is chosen.
const NAMES_COUNT: u32 = 32;
