//! The part of one shard that other cores see.
//!
//! ```text
//!   gate      one seqlock over the rules: flushes, deleted records, the view of the ring
//!   stripes   | s0 | s1 | .. | s4095 |      seqlocks, by the low bits of a key's hash: over its index chain and its record
//! ```
//!
//! All keys of a chain share a stripe, and so do the two lines of a split. An index of fewer lines than stripes uses fewer stripes.
//!
//! Lives here: the shared words, and the writer's note of what it has closed. Not here: when they open again (`direct`), a read (`reader`).

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicPtr, AtomicU8, AtomicU64, AtomicUsize};

use super::seqlock::Seqlock;
use super::uses::Uses;
use crate::arena::Arena;
use crate::engine::store::hasher::Hasher;
use crate::engine::store::index::IndexView;
use crate::key::Key;
use crate::routing::bits;
use crate::sync::Padded;
use crate::time::{Monotonic, Timestamp};
use crate::upstream;
use crate::version::Version;

/// One shard as its readers have it. Keeps the memory of index and items mapped, also beyond the end of the engine.
pub(crate) struct Exposed {
    pub(super) arena: Arc<Arena>,
    /// The start of the arena's segments, beside the other words that a read needs. Never changes; an atomic may be shared.
    segments_base: AtomicPtr<u8>,
    /// Length of the arena's segments together.
    pub(super) segments_bytes: usize,
    pub(super) index: IndexView,
    pub(in crate::engine) hasher: Hasher,
    pub(super) uses: Uses,
    /// Only the owner answers a miss of a key that has one of these rules.
    pub(super) upstreams: upstream::Rules,
    head: Padded<Head>,
    stripes: Box<[Seqlock; STRIPES_COUNT]>,
    closed: Padded<Closed>,
}

/// The words that every read looks at, and that rarely change.
#[derive(Default)]
struct Head {
    gate: Seqlock,
    /// A core has read here since the owner last asked.
    was_read: AtomicBool,
    misses: AtomicU8,
    stripe_mask: AtomicUsize,
    lines_count: AtomicUsize,
    fence: AtomicU64,
    tagged_fence: AtomicU64,
    flush_at_ms: AtomicU64,
    view: AtomicU64,
    lease_end_ms: AtomicU64,
    peers_up_until_ms: AtomicU64,
}

/// The seqlocks that were closed since the last `take_closed`. Only the writer uses it: atomics, because index and log both hold it.
struct Closed {
    gate: AtomicBool,
    summary: AtomicU64,
    words: [AtomicU64; WORDS_COUNT],
}

/// The state of a shard that decides whether an item that is there may be shown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Rules {
    /// Items below this version were flushed.
    pub fence: Version,
    /// The fence of keys with a hash tag, whose record may have been deleted.
    pub tagged_fence: Version,
    /// The moment of a planned flush.
    pub flush_at: Option<Timestamp>,
    /// The stamp of the ring's view; `None` on a standalone node.
    pub view: Option<u32>,
    pub misses: Misses,
}

/// Whether a get of an absent key can be answered without another node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Misses {
    #[default]
    Unknown,
    /// Another owner is asked only for a key that was evicted lately, of which the index has a ghost.
    KnownWithoutGhost,
    /// A key that is not here is nowhere.
    Known,
}

/// Some stripes.
#[derive(Clone, Copy)]
pub(super) struct StripeSet {
    /// A bit for each word that is not 0.
    summary: u64,
    words: [u64; WORDS_COUNT],
}

impl Exposed {
    /// The memory of stripes and uses.
    pub const TABLES_BYTES: usize = STRIPES_COUNT * size_of::<Seqlock>() + Uses::BYTES;

    /// A shard whose gate is closed.
    pub(super) fn new(arena: Arc<Arena>, index: IndexView, hasher: Hasher, upstreams: upstream::Rules) -> Self {
        let closed = Closed { gate: false.into(), summary: 0.into(), words: std::array::from_fn(|_| 0.into()) };
        let stripes = Box::new(std::array::from_fn(|_| Seqlock::default()));
        let segments_bytes = arena.segments_count() as usize * arena.segment_bytes();
        let exposed = Self {
            segments_base: arena.base().as_ptr().into(),
            arena,
            segments_bytes,
            index,
            hasher,
            uses: Uses::default(),
            upstreams,
            head: Padded::default(),
            stripes,
            closed: Padded(closed),
        };
        exposed.close_gate();
        exposed
    }

    #[inline]
    pub(super) fn segments_base(&self) -> *const u8 {
        self.segments_base.load(Relaxed)
    }

    #[inline]
    pub(super) fn gate(&self) -> &Seqlock {
        &self.head.gate
    }

    /// The stripe of a hash of the index.
    #[inline]
    pub(super) fn stripe(&self, hash: u64) -> &Seqlock {
        &self.stripes[self.stripe_number(hash)]
    }

    #[inline]
    fn stripe_number(&self, hash: u64) -> usize {
        hash as usize & self.head.stripe_mask.load(Relaxed) & (STRIPES_COUNT - 1)
    }

    /// Lines of the index. A split changes it under the stripe of its keys.
    #[inline]
    pub(super) fn lines_count(&self) -> usize {
        self.head.lines_count.load(Relaxed)
    }

    /// The rules; valid only under an unchanged gate.
    #[inline]
    pub(super) fn rules(&self) -> Rules {
        let head = &*self.head;
        Rules {
            fence: self.fence(),
            tagged_fence: Version::from_bits(head.tagged_fence.load(Relaxed)),
            flush_at: head.flush_at_ms.load(Relaxed).checked_sub(1).map(|unix_ms| Timestamp { unix_ms }),
            view: self.view(),
            misses: self.misses(),
        }
    }

    #[inline]
    pub(super) fn misses(&self) -> Misses {
        match self.head.misses.load(Relaxed) {
            0 => Misses::Unknown,
            1 => Misses::KnownWithoutGhost,
            _ => Misses::Known,
        }
    }

    /// Whether a reader has the shard's view, and no planned flush is due. As `rules`, in fewer loads.
    #[inline(always)]
    pub(super) fn admits(&self, view: Option<u32>, now: Timestamp) -> bool {
        // No flush is stored as 0, which wraps to the end of time.
        self.head.view.load(Relaxed) == view.map_or(0, |stamp| u64::from(stamp) + 1)
            && now.unix_ms < self.head.flush_at_ms.load(Relaxed).wrapping_sub(1)
    }

    /// The fence of a key. As `rules`, in one load.
    #[inline(always)]
    pub(super) fn floor_of(&self, key: &Key<'_>) -> Version {
        Version::from_bits(if key.has_hash_tag { &self.head.tagged_fence } else { &self.head.fence }.load(Relaxed))
    }

    /// The end of the leases under which this shard's copies are the newest.
    #[inline]
    pub(super) fn lease_end(&self) -> Monotonic {
        Monotonic::from_ms(self.head.lease_end_ms.load(Relaxed))
    }

    /// See `RingState::peers_up_until`.
    #[inline]
    pub fn peers_up_until(&self) -> Monotonic {
        Monotonic::from_ms(self.head.peers_up_until_ms.load(Relaxed))
    }

    /// The stamp of the ring's view that was published last; `None` on a standalone node.
    #[inline]
    pub fn view(&self) -> Option<u32> {
        self.head.view.load(Relaxed).checked_sub(1).map(|stamp| stamp as u32)
    }

    /// The fence that was published last.
    #[inline]
    pub fn fence(&self) -> Version {
        Version::from_bits(self.head.fence.load(Relaxed))
    }

    #[inline]
    pub(super) fn note_read(&self) {
        if !self.head.was_read.load(Relaxed) {
            self.head.was_read.store(true, Relaxed);
        }
    }
}

/// The writer's side.
impl Exposed {
    /// Must precede every change of the chain or the record of a key with this hash. The number of its line serves as well.
    #[inline(never)]
    pub(in crate::engine) fn close_stripe(&self, hash: u64) {
        let (number, closed) = (self.stripe_number(hash), &*self.closed);
        let word = &closed.words[number / 64];
        word.store(word.load(Relaxed) | 1 << (number % 64), Relaxed);
        closed.summary.store(closed.summary.load(Relaxed) | 1 << (number / 64), Relaxed);
        self.stripes[number].close();
    }

    /// Must precede every change that concerns all keys.
    pub(super) fn close_gate(&self) {
        self.closed.gate.store(true, Relaxed);
        self.gate().close();
    }

    /// The index has so many lines now.
    pub(in crate::engine) fn resize(&self, lines_count: usize) {
        let (head, mask) = (&*self.head, STRIPES_COUNT.min(1 << lines_count.ilog2()) - 1);
        if mask != head.stripe_mask.load(Relaxed) {
            self.close_gate();
            head.stripe_mask.store(mask, Relaxed);
        }
        head.lines_count.store(lines_count, Relaxed);
    }

    /// Changes the rules, behind the closed gate.
    pub(super) fn set_rules(&self, rules: Rules) {
        if rules == self.rules() {
            return;
        }
        self.close_gate();
        let head = &*self.head;
        head.fence.store(rules.fence.bits(), Relaxed);
        head.tagged_fence.store(rules.tagged_fence.bits(), Relaxed);
        head.flush_at_ms.store(rules.flush_at.map_or(0, |at| at.unix_ms.saturating_add(1)), Relaxed);
        head.view.store(rules.view.map_or(0, |stamp| u64::from(stamp) + 1), Relaxed);
        head.misses.store(rules.misses as u8, Relaxed);
    }

    pub(super) fn set_lease_end(&self, end: Monotonic) {
        if end != self.lease_end() {
            self.head.lease_end_ms.store(end.ms(), Relaxed);
        }
    }

    pub(super) fn set_peers_up_until(&self, end: Monotonic) {
        if end != self.peers_up_until() {
            self.head.peers_up_until_ms.store(end.ms(), Relaxed);
        }
    }

    /// Whether a core has read here since the last call.
    pub(super) fn take_was_read(&self) -> bool {
        self.head.was_read.load(Relaxed) && self.head.was_read.swap(false, Relaxed)
    }

    /// Whether the gate was closed since the last call.
    pub(super) fn take_closed_gate(&self) -> bool {
        let was_closed = self.closed.gate.load(Relaxed);
        self.closed.gate.store(false, Relaxed);
        was_closed
    }

    /// Whether a stripe was closed since the last `take_closed`.
    #[inline]
    pub(super) fn has_closed(&self) -> bool {
        self.closed.summary.load(Relaxed) != 0
    }

    /// Adds the stripes that were closed since the last call to a set.
    pub(super) fn take_closed(&self, set: &mut StripeSet) {
        self.drain_closed(|at, word| {
            set.summary |= 1 << at;
            set.words[at] |= word;
        });
    }

    /// Opens the stripes that were closed since the last `take_closed`.
    pub(super) fn open_closed(&self) {
        self.drain_closed(|at, word| self.open_word(at, word));
    }

    /// Opens the stripes of a set, but for those that are in the other set too.
    pub(super) fn open_stripes(&self, set: &StripeSet, except: &StripeSet) {
        bits(set.summary).for_each(|at| self.open_word(at, set.words[at] & !except.words[at]));
    }

    #[inline]
    fn drain_closed(&self, mut visit: impl FnMut(usize, u64)) {
        let closed = &*self.closed;
        for at in bits(closed.summary.load(Relaxed)) {
            visit(at, closed.words[at].load(Relaxed));
            closed.words[at].store(0, Relaxed);
        }
        closed.summary.store(0, Relaxed);
    }

    fn open_word(&self, at: usize, word: u64) {
        bits(word).for_each(|bit| self.stripes[at * 64 + bit].open());
    }
}

impl StripeSet {
    pub const EMPTY: Self = Self { summary: 0, words: [0; WORDS_COUNT] };

    pub fn is_empty(&self) -> bool {
        self.summary == 0
    }
}

/// 16 KiB a core. With a sync or copies pending, a hundred closed stripes make one read in forty hop.
const STRIPES_COUNT: usize = 64 * WORDS_COUNT;
/// Miri visits every element of a table at each use of it.
const WORDS_COUNT: usize = if cfg!(miri) { 2 } else { 64 };
