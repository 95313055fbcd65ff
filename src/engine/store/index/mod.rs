//! Hash index of one shard: maps a key to the location of its item.
//!
//! A miss reads one cache line, and a hit two: the index's and the item's. The index grows by linear hashing, one line per step:
//!
//! ```text
//!   before   0 1 2 3            a key's line is its hash modulo 8, or modulo 4 where that line is not there yet
//!   step     0 1 2 3 4          line 0 was split over 0 and 4 by one more bit of the hash
//! ```
//!
//! A slot keeps 22 bits of the hash from bit `window_start(depth)` on, a multiple of 8. They serve both as a tag and as the next
//! bits that splits need. So a split reads no item, except at every eighth doubling, when the window moves and keys are hashed
//! again.
//!
//! A ghost records that an item was evicted lately, or expired while it was in use. It holds 22 + 16 bits of the hash, the time
//! and the queue, in a slot that no item needs. A lookup never matches a ghost, and any item may overwrite it.
//!
//! If other cores read the index (`view`), each change of a chain first closes its seqlock stripe, unless it only counts a use:
//! see `direct`.
//!
//! Lives here: chains, growth. Not here: the bits of a line and its slots (`line`), item bytes (`store::item`), victims
//! (`eviction`).
//! Tags in a line follow Swiss tables, linear hashing is Litwin's (1980), the ghost is that of S3-FIFO (SOSP'23).

use std::sync::Arc;

use super::hasher::Hasher;
use super::segment::Location;
use crate::arena::{Arena, Line, Lines};
use crate::engine::direct::{DirectMistake, Exposed};
use crate::key::Key;

mod line;
mod view;

pub(in crate::engine) use line::{Eviction, Ghost, Slot};
use line::{GHOST, LINK, LINK_SLOT, LIVE, link_of, matches, take_ghost, vacancy, wanted, window, window_start};
pub(in crate::engine) use view::IndexView;

/// The index.
pub(in crate::engine) struct Index {
    lines: Lines,
    overflow: Lines,
    /// Lines in use; those of `lines` beyond are committed for growth.
    pub count: usize,
    /// `floor(log2(count))`.
    level: u32,
    /// First free overflow line + 1; the next one is in its first slot.
    overflow_free: u32,
    /// Overflow lines ever used.
    overflow_fresh: u32,
    /// Overflow lines in use.
    overflow_count: u32,
    /// Live slots.
    pub live: usize,
    /// Lines ever merged: a walk learns from it that items may have moved behind its cursor.
    pub merges: u32,
    /// Most lines committed at once: the size of one segment, so that giving back one segment suffices.
    step_max: usize,
    hasher: Hasher,
    /// The clock for the age of ghosts: counts the calls of `remove_to_ghost`.
    epoch: u64,
    /// `None` unless other cores read this index.
    exposed: Option<Arc<Exposed>>,
}

/// The position of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::engine) struct IndexPlace {
    /// Line number; overflow lines count down from the top.
    line: u32,
    slot: u16,
    /// Low bits of the hash, which select the stripe of the chain.
    stripe: u16,
}

/// A search for a hash, at the line that it has reached.
#[derive(Clone, Copy, Debug)]
pub(in crate::engine) struct Probe {
    line: u32,
    /// Upper half of the slots that match.
    wanted: u32,
}

/// The result of probing one line.
#[derive(Clone, Copy, Debug)]
pub(in crate::engine) enum Probed {
    /// A slot matches: this may be the item.
    Item(Location),
    /// No slot matches, and the chain continues at this line.
    Line(Probe),
    /// No slot matches, and the chain ends.
    Nothing,
}

/// The chain is full and cannot get another line, so one of its items must be evicted.
#[derive(Debug)]
pub(in crate::engine) struct Full;

impl Index {
    /// Address space that an index maps: its lines, and as many for overflow.
    pub fn address_bytes(ceiling_bytes: usize) -> usize {
        2 * Self::lines_max(ceiling_bytes) * size_of::<Line>()
    }

    /// Bounds only the address space: no shard can have more lines than fit into the whole arena.
    fn lines_max(ceiling_bytes: usize) -> usize {
        (ceiling_bytes / size_of::<Line>()).clamp(4 * LINES_MIN, 1 << 30)
    }

    /// An empty index; `None` when the arena has not even a few KiB.
    pub fn new(arena: &Arc<Arena>, secret: [u64; 2]) -> Option<Self> {
        let lines_max = Self::lines_max(arena.ceiling_bytes());
        let mut lines = Lines::reserve(arena, lines_max)?;
        let overflow = Lines::reserve(arena, lines_max)?;
        if !lines.commit(LINES_MIN) {
            return None;
        }
        Some(Self {
            lines,
            overflow,
            count: LINES_MIN,
            level: LINES_MIN.ilog2(),
            overflow_free: 0,
            overflow_fresh: 0,
            overflow_count: 0,
            live: 0,
            merges: 0,
            step_max: arena.segment_bytes() / size_of::<Line>(),
            hasher: Hasher::new(secret),
            epoch: 0,
            exposed: None,
        })
    }

    /// A view of the lines, for other cores.
    pub fn view(&self) -> IndexView {
        IndexView { lines: self.lines.view(), overflow: self.overflow.view() }
    }

    /// Closes stripes before every change from now on.
    pub fn expose(&mut self, exposed: &Arc<Exposed>) {
        exposed.resize(self.count);
        self.exposed = Some(exposed.clone());
    }

    /// Makes direct reads fail for the chain of a hash, or of a first line.
    #[inline(always)]
    fn close_stripe(&self, hash: u64) {
        if let Some(exposed) = self.exposed.as_ref().filter(|_| !DirectMistake::ChainNotClosed.is_planted()) {
            exposed.close_stripe(hash);
        }
    }

    fn set_count(&mut self, count: usize) {
        (self.count, self.level) = (count, count.ilog2());
        self.exposed.iter().for_each(|exposed| exposed.resize(count));
    }

    /// Bytes of the index.
    pub fn bytes(&self) -> usize {
        self.lines.bytes() + self.overflow.bytes()
    }

    /// The hash that places a key here.
    #[inline]
    pub fn hash(&self, key: &Key<'_>) -> u64 {
        self.hasher.hash(key)
    }

    /// A copy of the index's hasher.
    pub fn hasher(&self) -> Hasher {
        self.hasher.clone()
    }

    #[inline]
    fn line_of(&self, hash: u64) -> (u32, u32) {
        line_of(hash, self.count, self.level)
    }

    #[inline(always)]
    fn line(&self, number: u32) -> &Line {
        if number < OVERFLOW_BASE { self.lines.get(number as usize) } else { self.overflow.get((!number) as usize) }
    }

    #[inline(always)]
    fn line_mut(&mut self, number: u32) -> &mut Line {
        if number < OVERFLOW_BASE { self.lines.get_mut(number as usize) } else { self.overflow.get_mut((!number) as usize) }
    }

    /// Starts the search for a hash, at its first line.
    #[inline]
    pub fn start_probe(&self, hash: u64) -> Probe {
        let (line, depth) = self.line_of(hash);
        Probe { line, wanted: (wanted(hash, depth) >> 32) as u32 }
    }

    /// Prefetches the next line of a probe.
    #[inline]
    pub fn prefetch(&self, probe: &Probe) {
        if probe.line < OVERFLOW_BASE {
            self.lines.prefetch(probe.line as usize);
        } else {
            self.overflow.prefetch(!probe.line as usize);
        }
    }

    /// Searches the next line of a probe. It serves prefetching, so it returns only the first item that may match.
    #[inline(always)]
    pub fn probe(&self, probe: &Probe) -> Probed {
        let line = self.line(probe.line);
        let found = matches(line, u64::from(probe.wanted) << 32);
        if found != 0 {
            return Probed::Item(Slot(line.0[found.trailing_zeros() as usize]).location());
        }
        link_of(line).map_or(Probed::Nothing, |line| Probed::Line(Probe { line, ..*probe }))
    }

    /// Prefetches the overflow lines of hashes that have no match in their first line.
    #[inline]
    pub fn prefetch_behind(&self, hashes: impl Iterator<Item = u64>) {
        for hash in hashes {
            if let Probed::Line(next) = self.probe(&self.start_probe(hash)) {
                self.prefetch(&next);
            }
        }
    }

    /// Finds the live slot with this hash whose location satisfies `is_it`.
    #[inline]
    pub fn find(&self, hash: u64, mut is_it: impl FnMut(Location) -> bool) -> Option<IndexPlace> {
        let (mut number, depth) = self.line_of(hash);
        let wanted = wanted(hash, depth);
        for _ in 0..=CHAIN_LINES_MAX {
            let line = self.line(number);
            let mut found = matches(line, wanted);
            while found != 0 {
                let slot = found.trailing_zeros();
                if is_it(Slot(line.0[slot as usize]).location()) {
                    return Some(IndexPlace { line: number, slot: slot as u16, stripe: hash as u16 });
                }
                found &= found - 1;
            }
            number = link_of(line)?;
        }
        None
    }

    /// The first live slot with the tag of this hash: nearly always the key's own.
    #[inline(always)]
    pub fn first_match(&self, hash: u64) -> Option<(IndexPlace, Slot)> {
        let (mut number, depth) = self.line_of(hash);
        let (wanted, mut line) = (wanted(hash, depth), self.lines.get(number as usize));
        for _ in 0..CHAIN_LINES_MAX + 1 {
            let slot = matches(line, wanted).trailing_zeros();
            if let Some(&word) = line.0.get(slot as usize) {
                return Some((IndexPlace { line: number, slot: slot as u16, stripe: hash as u16 }, Slot(word)));
            }
            number = link_of(line)?;
            line = self.line(number);
        }
        None
    }

    /// The slot at a place.
    #[inline]
    pub fn slot(&self, place: IndexPlace) -> Slot {
        Slot(self.line(place.line).0[place.slot as usize])
    }

    /// Overwrites the location, frequency and fetched mark of a live slot with those of `slot`. The hash stays.
    #[inline]
    pub fn update(&mut self, place: IndexPlace, slot: Slot) {
        self.close_stripe(place.stripe.into());
        let word = &mut self.line_mut(place.line).0[place.slot as usize];
        debug_assert_eq!(Slot(*word).kind(), LIVE);
        *word = slot.with_hash_of(Slot(*word)).0;
    }

    /// Counts a use; at 3 uses nothing is written. The stripe stays open, because no bit changes that leads a reader to its item.
    #[inline(always)]
    pub fn touch(&mut self, place: IndexPlace, fetched: bool) {
        let word = self.line(place.line).0[place.slot as usize];
        let Slot(slot) = Slot(word).used(fetched);
        if slot != word {
            self.line_mut(place.line).0[place.slot as usize] = slot;
        }
    }

    /// Adds a live slot for a key that is not in the index. Fails if the chain is full or no overflow line is available.
    pub fn insert(&mut self, hash: u64, slot: Slot) -> Result<(), Full> {
        self.close_stripe(hash);
        let (head, depth) = self.line_of(hash);
        self.place(head, slot.with_window(window(hash, depth)))?;
        self.live += 1;
        Ok(())
    }

    /// Whether `insert` will succeed for this hash. Commits overflow lines if it needs one.
    pub fn has_vacancy(&mut self, hash: u64) -> bool {
        let mut number = self.line_of(hash).0;
        for behind in 0..=CHAIN_LINES_MAX {
            let line = self.line(number);
            if vacancy(line, self.epoch).is_some() {
                return true;
            }
            match link_of(line) {
                Some(next) => number = next,
                None if behind == CHAIN_LINES_MAX => break,
                None => return (self.overflow_count as usize) < self.overflow.count() || self.commit_overflow(),
            }
        }
        false
    }

    /// Puts a slot that has its hash bits into a chain.
    fn place(&mut self, head: u32, slot: Slot) -> Result<(), Full> {
        let mut number = head;
        for behind in 0..=CHAIN_LINES_MAX {
            let epoch = self.epoch;
            let line = self.line_mut(number);
            if let Some(at) = vacancy(line, epoch) {
                line.0[at] = slot.0;
                return Ok(());
            }
            match link_of(line) {
                Some(next) => number = next,
                None if behind == CHAIN_LINES_MAX => break,
                None => return self.extend(number, slot),
            }
        }
        Err(Full)
    }

    /// Adds an overflow line to a full line that has none: the last slot moves there, and a link replaces it.
    fn extend(&mut self, number: u32, slot: Slot) -> Result<(), Full> {
        let fresh = self.take_overflow().ok_or(Full)?;
        let moved = self.line(number).0[LINK_SLOT];
        let line = self.line_mut(fresh);
        line.0 = [0; 8];
        (line.0[0], line.0[1]) = (moved, slot.0);
        self.line_mut(number).0[LINK_SLOT] = LINK | u64::from(!fresh);
        Ok(())
    }

    fn take_overflow(&mut self) -> Option<u32> {
        let id = match self.overflow_free.checked_sub(1) {
            Some(id) => {
                self.overflow_free = self.overflow.get(id as usize).0[0] as u32;
                id
            }
            None => {
                let id = self.overflow_fresh;
                if id as usize >= self.overflow.count() && !self.commit_overflow() {
                    return None;
                }
                self.overflow_fresh += 1;
                id
            }
        };
        self.overflow_count += 1;
        Some(!id)
    }

    fn give_overflow(&mut self, number: u32) {
        let id = !number;
        self.overflow.get_mut(id as usize).0 = [u64::from(self.overflow_free), 0, 0, 0, 0, 0, 0, 0];
        self.overflow_free = id + 1;
        self.overflow_count -= 1;
    }

    /// Removes the live slot of a key with this hash. Frees an overflow line that becomes nearly empty.
    pub fn remove(&mut self, place: IndexPlace, hash: u64) {
        self.close_stripe(hash);
        let word = &mut self.line_mut(place.line).0[place.slot as usize];
        debug_assert_eq!(Slot(*word).kind(), LIVE);
        *word = 0;
        self.live -= 1;
        if place.line >= OVERFLOW_BASE {
            self.shorten(place.line, hash);
        }
    }

    /// Removes a live slot, and leaves a ghost in it unless it is in an overflow line.
    pub fn remove_to_ghost(&mut self, place: IndexPlace, hash: u64, ghost: Ghost) {
        self.epoch += 1;
        if place.line >= OVERFLOW_BASE {
            return self.remove(place, hash);
        }
        self.close_stripe(hash);
        self.live -= 1;
        let epoch = self.epoch;
        let word = &mut self.line_mut(place.line).0[place.slot as usize];
        debug_assert_eq!(Slot(*word).kind(), LIVE);
        *word = Slot(*word).to_ghost(hash, ghost, epoch).0;
    }

    /// Frees an overflow line if it is the last of its chain and has at most one slot, which then replaces the link.
    fn shorten(&mut self, last: u32, hash: u64) {
        let line = self.line(last);
        let mut used = line.0.iter().filter(|&&word| word != 0);
        let (first, second) = (used.next().copied(), used.next());
        if second.is_some() || link_of(line).is_some() {
            return;
        }
        let mut number = self.line_of(hash).0;
        for _ in 0..CHAIN_LINES_MAX {
            match link_of(self.line(number)) {
                Some(next) if next == last => {
                    self.line_mut(number).0[LINK_SLOT] = first.unwrap_or(0);
                    self.give_overflow(last);
                    // The line before it is the last one now, and may have been emptied earlier.
                    if number >= OVERFLOW_BASE {
                        self.shorten(number, hash);
                    }
                    return;
                }
                Some(next) => number = next,
                None => return,
            }
        }
    }

    /// Whether a ghost records that the item with this hash was evicted.
    pub fn has_evicted(&self, hash: u64) -> bool {
        let (number, depth) = self.line_of(hash);
        line::has_evicted(self.line(number), hash, depth)
    }

    /// Notes in the ghost of an evicted key that a read has missed it. Returns the eviction the first time. The stripe stays open, as
    /// for a use.
    #[inline]
    pub fn mark_missed(&mut self, hash: u64) -> Option<Eviction> {
        let epoch = Some(self.epoch).filter(|&epoch| epoch > 0)?;
        let (number, depth) = self.line_of(hash);
        line::mark_missed(self.line_mut(number), hash, depth, epoch)
    }

    /// Removes the key's ghost. Returns it with its age in ghosts, if that is at most `ghosts_max`.
    pub fn take_ghost(&mut self, hash: u64, ghosts_max: usize) -> Option<(Ghost, u64)> {
        let (number, depth) = self.line_of(hash);
        let epoch = self.epoch;
        self.close_stripe(hash);
        take_ghost(self.line_mut(number), hash, depth, epoch).filter(|&(_, age)| age <= ghosts_max as u64)
    }

    /// The least used live slot of the chain that `may_go` allows: the victim when an insertion finds the chain full.
    pub fn weakest(&self, hash: u64, may_go: impl Fn(Location) -> bool) -> Option<IndexPlace> {
        let mut weakest: Option<(u32, IndexPlace)> = None;
        let mut number = self.line_of(hash).0;
        for _ in 0..=CHAIN_LINES_MAX {
            let line = self.line(number);
            for (at, slot) in line.0.iter().map(|&word| Slot(word)).enumerate() {
                let is_weaker = weakest.is_none_or(|(frequency, _)| slot.frequency() < frequency);
                if slot.kind() == LIVE && is_weaker && may_go(slot.location()) {
                    weakest = Some((slot.frequency(), IndexPlace { line: number, slot: at as u16, stripe: hash as u16 }));
                }
            }
            match link_of(line) {
                Some(next) => number = next,
                None => break,
            }
        }
        weakest.map(|(_, place)| place)
    }

    fn commit_lines(&mut self) -> bool {
        self.lines.commit(step_lines(self.lines.count(), self.step_max))
    }

    fn commit_overflow(&mut self) -> bool {
        self.overflow.commit(step_lines(self.overflow.count(), self.step_max))
    }

    /// Whether lines should be committed before the next segment's worth of items comes. Otherwise 1 store in 15 evicts from a
    /// full chain.
    pub fn is_short(&self) -> bool {
        let lines_short = self.lines.count() == self.count && self.crowded();
        lines_short || self.overflow.count() - (self.overflow_fresh as usize) < LINES_MIN
    }

    /// Commits the lines that `is_short` reports missing. False if the arena is full.
    pub fn commit_ahead(&mut self) -> bool {
        let lines_short = self.lines.count() == self.count && self.crowded();
        if lines_short { self.commit_lines() } else { self.commit_overflow() }
    }

    /// Whether there are more items than the lines should hold.
    #[inline]
    pub fn crowded(&self) -> bool {
        self.live > self.capacity()
    }

    /// The items that the lines should hold at most.
    #[inline]
    pub fn capacity(&self) -> usize {
        self.count * LIVE_PER_LINE
    }

    /// Whether one line less would do.
    pub fn has_spare_line(&self) -> bool {
        self.count > LINES_MIN && self.live + LIVE_PER_LINE <= self.capacity()
    }

    /// Splits one line. False if there is no memory for the new line. `hash_of` computes the hash of a live slot's item.
    pub fn grow(&mut self, hash_of: impl FnMut(Location) -> u64) -> bool {
        if self.count == self.lines.count() && !self.commit_lines() {
            return false;
        }
        self.split(hash_of);
        true
    }

    fn split(&mut self, mut hash_of: impl FnMut(Location) -> u64) {
        let level = self.level;
        let source = (self.count - (1 << level)) as u32;
        let target = self.count as u32;
        let moved = self.take_chain(source);
        self.lines.get_mut(target as usize).0 = [0; 8];
        self.set_count(self.count + 1);
        let (before, after) = (window_start(level), window_start(level + 1));
        for word in moved {
            let mut slot = Slot(word);
            let upper = if before == after {
                slot.window() >> (level - before) & 1 != 0
            } else if slot.kind() == LIVE {
                // The window moves on: the item is hashed again.
                let hash = hash_of(slot.location());
                slot = slot.with_window(window(hash, level + 1));
                hash >> level & 1 != 0
            } else {
                continue;
            };
            let line = if upper { target } else { source };
            if slot.kind() == GHOST {
                // A ghost takes only an empty slot; live slots come first in `moved`.
                if let Some(word) = self.lines.get_mut(line as usize).0.iter_mut().find(|word| **word == 0) {
                    *word = slot.0;
                }
            } else {
                // The slots of one chain always fit into two: its overflow lines were freed just above.
                let placed = self.place(line, slot);
                debug_assert!(placed.is_ok());
            }
        }
    }

    /// Whether there are far more lines than the items need.
    pub fn is_sparse(&self) -> bool {
        self.count > LINES_MIN && self.live * 2 < self.count * LIVE_PER_TWO_LINES_MIN
    }

    /// Merges the last line into the one that it was split from. False if they have too many items, or overflow lines are short.
    pub fn shrink(&mut self, mut hash_of: impl FnMut(Location) -> u64) -> bool {
        let last = self.count - 1;
        let level = last.ilog2();
        let twin = last - (1 << level);
        let mut items = 0;
        self.visit_line(last, |_| items += 1);
        self.visit_line(twin, |_| items += 1);
        let spare = self.overflow.count() - self.overflow_fresh as usize;
        if items > MERGED_ITEMS_MAX || (spare < MERGED_ITEMS_MAX / 7 && !self.commit_overflow()) {
            return false;
        }
        let mut moved = self.take_chain(twin as u32);
        moved.extend(self.take_chain(last as u32).into_iter().take(CHAIN_SLOTS_MAX - moved.len()));
        self.set_count(self.count - 1);
        self.merges = self.merges.wrapping_add(1);
        let same = window_start(level) == window_start(level + 1);
        let (live, ghosts): (arrayvec::ArrayVec<_, CHAIN_SLOTS_MAX>, arrayvec::ArrayVec<_, CHAIN_SLOTS_MAX>) =
            moved.into_iter().map(Slot).partition(|slot| slot.kind() == LIVE);
        for slot in live {
            let slot = if same { slot } else { slot.with_window(window(hash_of(slot.location()), level)) };
            let placed = self.place(twin as u32, slot);
            debug_assert!(placed.is_ok());
        }
        for ghost in ghosts.into_iter().filter(|_| same) {
            if let Some(word) = self.lines.get_mut(twin).0.iter_mut().find(|word| **word == 0) {
                *word = ghost.0;
            }
        }
        let step = step_lines(self.lines.count(), self.step_max);
        if self.lines.count() - self.count >= 2 * step {
            self.lines.release(step);
        }
        true
    }

    /// Empties a chain and returns its live slots, then its ghosts.
    fn take_chain(&mut self, head: u32) -> arrayvec::ArrayVec<u64, CHAIN_SLOTS_MAX> {
        self.close_stripe(head.into());
        let mut moved = arrayvec::ArrayVec::new();
        let mut ghosts = arrayvec::ArrayVec::<u64, 8>::new();
        let mut number = Some(head);
        while let Some(at) = number {
            let line = *self.line(at);
            number = link_of(&line);
            for word in line.0 {
                match Slot(word).kind() {
                    LIVE => moved.push(word),
                    GHOST if !ghosts.is_full() => ghosts.push(word),
                    _ => {}
                }
            }
            if at < OVERFLOW_BASE {
                self.line_mut(at).0 = [0; 8];
            } else {
                self.give_overflow(at);
            }
        }
        moved.extend(ghosts.into_iter().take(CHAIN_SLOTS_MAX - moved.len()));
        moved
    }

    /// Visits the live slots of one line and its chain. False when there is no such line.
    pub fn visit_line(&self, number: usize, mut visit: impl FnMut(Slot)) -> bool {
        if number >= self.count {
            return false;
        }
        let mut next = Some(number as u32);
        while let Some(at) = next {
            let line = self.line(at);
            line.0.iter().map(|&word| Slot(word)).filter(|slot| slot.kind() == LIVE).for_each(&mut visit);
            next = link_of(line);
        }
        true
    }

    /// Checks chains and counts, and that every live slot is in the chain of its item's hash. For tests.
    pub fn verify(&self, mut hash_of: impl FnMut(Location) -> u64) {
        assert_eq!(self.level, self.count.ilog2());
        let (mut live, mut chained) = (0, 0);
        for number in 0..self.count {
            let mut next = Some(number as u32);
            while let Some(at) = next {
                let line = self.line(at);
                for &word in &line.0 {
                    let slot = Slot(word);
                    if slot.kind() == LIVE {
                        let hash = hash_of(slot.location());
                        let (home, depth) = self.line_of(hash);
                        assert_eq!((home as usize, window(hash, depth)), (number, slot.window()));
                        live += 1;
                    }
                    assert!(at < OVERFLOW_BASE || slot.kind() != GHOST, "no ghost in an overflow line");
                }
                next = link_of(line);
                chained += u32::from(next.is_some());
            }
        }
        assert_eq!(live, self.live);
        assert_eq!(chained, self.overflow_count);
    }
}

/// Line of a hash among `count` lines, and the depth of that line: how many bits of the hash its number holds.
#[inline]
fn line_of(hash: u64, count: usize, level: u32) -> (u32, u32) {
    let lines = 1 << level;
    // A line that was split, or made by a split, has one bit more. This is arithmetic because a branch would be mispredicted.
    let split = u32::from((hash as usize & (lines - 1)) + lines < count);
    ((hash as usize & ((lines << split) - 1)) as u32, level + split)
}

/// Lines to commit when `count` are full: a sixteenth, in pages.
fn step_lines(count: usize, step_max: usize) -> usize {
    (count / 16).next_multiple_of(LINES_MIN).clamp(LINES_MIN, step_max)
}

/// Lines of an empty index: a page.
const LINES_MIN: usize = 64;
/// 6 of 8 slots: 7.8 % of the items are then in overflow lines, at 12.3 B per item.
const LIVE_PER_LINE: usize = 6;
/// The index shrinks below this many items per two lines.
const LIVE_PER_TWO_LINES_MIN: usize = 9;
/// Chains that hold more together are not merged.
const MERGED_ITEMS_MAX: usize = 35;
/// Most overflow lines in a chain. Only keys that were crafted to collide reach it.
const CHAIN_LINES_MAX: usize = 8;
const CHAIN_SLOTS_MAX: usize = (CHAIN_LINES_MAX + 2) * 8;
const OVERFLOW_BASE: u32 = 1 << 31;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::store::segment::Queue;

    fn index() -> Index {
        let arena = Arena::new(16 << 20, 16 << 20, 1).unwrap();
        Index::new(&arena, [1, 2]).unwrap()
    }

    /// Hashes whose low bits are spread, by number.
    pub(super) fn hash_of(number: u64) -> u64 {
        (number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(31).wrapping_mul(0xd6e8_feb8_6659_fd93)
    }

    #[test]
    fn keys_that_collide_fill_one_chain_and_no_more() {
        let mut index = index();
        let hash = hash_of(1);
        let mut count = 0;
        while index.insert(hash, Slot::live(Location(count), 1, false)).is_ok() {
            count += 1;
            assert!(count < CHAIN_SLOTS_MAX as u64);
        }
        index.verify(|_| hash);
        let weakest = index.weakest(hash, |_| true).unwrap();
        index.remove(weakest, hash);
        assert!(index.insert(hash, Slot::live(Location(count), 0, false)).is_ok());
        for location in 0..=count {
            if let Some(place) = index.find(hash, |candidate| candidate == Location(location)) {
                index.remove(place, hash);
            }
            index.verify(|_| hash);
        }
        assert_eq!((index.live, index.overflow_count), (0, 0));
    }

    #[test]
    fn probing_comes_to_what_is_found() {
        let mut index = index();
        let count = if cfg!(miri) { 600 } else { 20_000 };
        for number in 0..count {
            index.insert(hash_of(number), Slot::live(Location(number), 0, false)).unwrap();
            while index.crowded() && index.grow(|location| hash_of(location.0)) {}
        }
        let mut behind = 0;
        for number in 0..count {
            let mut probe = index.start_probe(hash_of(number));
            let seen = loop {
                match index.probe(&probe) {
                    Probed::Item(location) => break location,
                    Probed::Line(next) => probe = next,
                    Probed::Nothing => panic!("{number} was lost on the way"),
                }
                behind += 1;
            };
            // Another item of the same tag may come first, and `find` sees it first as well.
            let mut first = None;
            index.find(hash_of(number), |location| {
                first = first.or(Some(location));
                location == Location(number)
            });
            assert_eq!(first, Some(seen));
        }
        assert!(behind > 0, "no chain was long enough to tell");
    }

    #[test]
    #[cfg_attr(not(miri), ignore = "slow")]
    fn growing_and_shrinking_lose_nothing() {
        let mut index = index();
        let locate = |index: &Index, number: u64| index.find(hash_of(number), |location| location == Location(number));
        let mut held = std::collections::BTreeSet::new();
        for round in 0..6u64 {
            let items_most = [40_000, 500, 90_000, 3_000, 100_000, 0][round as usize] / if cfg!(miri) { 400 } else { 1 };
            let mut number = round * 1_000_000;
            while held.len() < items_most {
                number += 1;
                index.insert(hash_of(number), Slot::live(Location(number), 0, false)).unwrap();
                held.insert(number);
                while index.crowded() && index.grow(|location| hash_of(location.0)) {}
            }
            while held.len() > items_most {
                let number = held.pop_first().unwrap();
                let place = locate(&index, number).unwrap();
                match number % 3 {
                    0 => index.remove_to_ghost(place, hash_of(number), Ghost::Evicted(Queue::Small)),
                    _ => index.remove(place, hash_of(number)),
                }
                while index.is_sparse() && index.shrink(|location| hash_of(location.0)) {}
            }
            index.verify(|location| hash_of(location.0));
            assert!(held.iter().all(|&number| locate(&index, number).is_some()));
            assert_eq!(index.live, held.len());
            assert!(!index.crowded() && !index.is_sparse(), "round {round}");
        }
    }
}
