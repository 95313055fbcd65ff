//! Sets of cores: so that a turn looks only at the peers that it has to do with, however many there are.
//!
//! Lives here: a core's own sets, and the one in which others announce their records. Not here: the queues and sleep (`mesh`).

use crate::limits::CORES_MAX;
use crate::routing::bits;
use crate::sync::{AtomicU64, Ordering};

/// Some cores of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CoreSet([u64; WORDS_COUNT]);

/// The cores that have published records for one core since it last looked.
#[derive(Default)]
#[repr(align(128))]
pub(in crate::runtime) struct Announced([AtomicU64; WORDS_COUNT]);

impl CoreSet {
    /// All cores of a node.
    pub fn all(cores_count: usize) -> Self {
        let mut cores = Self::default();
        (0..cores_count).for_each(|core| cores.insert(core));
        cores
    }

    #[inline]
    pub fn only(core: usize) -> Self {
        let mut cores = Self::default();
        cores.insert(core);
        cores
    }

    #[inline]
    pub fn union(self, other: Self) -> Self {
        Self(std::array::from_fn(|at| self.0[at] | other.0[at]))
    }

    #[inline]
    pub fn insert(&mut self, core: usize) {
        self.0[core / 64] |= 1 << (core % 64);
    }

    #[inline]
    pub fn remove(&mut self, core: usize) {
        self.0[core / 64] &= !(1 << (core % 64));
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0 == [0; WORDS_COUNT]
    }

    #[inline]
    pub fn contains(&self, core: usize) -> bool {
        self.0[core / 64] & 1 << (core % 64) != 0
    }

    #[inline]
    pub fn count(&self) -> usize {
        self.0.iter().map(|word| word.count_ones() as usize).sum()
    }

    /// The number of members below a core.
    #[inline]
    pub fn rank(&self, core: usize) -> usize {
        let below: u32 = self.0[..core / 64].iter().map(|word| word.count_ones()).sum();
        (below + (self.0[core / 64] & ((1 << (core % 64)) - 1)).count_ones()) as usize
    }

    /// The members in ascending order.
    #[inline]
    pub fn members(self) -> impl Iterator<Item = usize> {
        (0..WORDS_COUNT).flat_map(move |at| bits(self.0[at]).map(move |bit| at * 64 + bit))
    }
}

impl Announced {
    /// A core has published records. Whoever sees its bit sees those.
    pub fn add(&self, core: usize) {
        self.0[core / 64].fetch_or(1 << (core % 64), Ordering::Release);
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.iter().all(|word| word.load(Ordering::Relaxed) == 0)
    }

    /// Moves the cores into a set.
    #[inline]
    pub fn take_into(&self, set: &mut CoreSet) {
        for (word, taken) in self.0.iter().zip(&mut set.0).filter(|(word, _)| word.load(Ordering::Relaxed) != 0) {
            *taken |= word.swap(0, Ordering::Acquire);
        }
    }
}

const WORDS_COUNT: usize = if cfg!(all(loom, test)) { 1 } else { CORES_MAX.div_ceil(64) };
