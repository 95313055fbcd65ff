//! Units of one size in one mapping: taken and given back by any thread without a lock.
//!
//! ```text
//!   | unit 0 | unit 1 | ...            | unit n-1 |     one anonymous mapping, 2 MiB aligned
//!      free -> free -> free                             given back, pages still resident: taken first
//!      cold -> cold                                     given back, and their pages to the system
//!                            ^ fresh                    never taken: untouched, but for one huge page ahead
//! ```
//!
//! Cold units are holes in huge pages. The kernel would fill them again, at the next fault beside them or when khugepaged comes by, so a pool
//! asks for no new huge pages while it has many. Those that it has stay.
//!
//! Where the system's pages are larger than a unit, neighbours share one, and it goes back only with the last of them: see [`SharedPages`].
//!
//! Lives here: the mapping, the stacks of free units, what is resident. Not here: how many may be taken (`Arena`), what is in them.
//! Unsafe lives here: addresses in a shared mapping.

use std::ptr::NonNull;
use std::sync::Mutex;
use std::sync::atomic::AtomicUsize;

use super::system::{self, HUGE_PAGE_BYTES};
use crate::sync::{AtomicU32, AtomicU64, Ordering, lock};

/// Units of one size.
pub(super) struct Pool {
    base: NonNull<u8>,
    mapping_bytes: usize,
    unit_bytes: usize,
    count: u32,
    /// Free units whose pages are resident.
    free: Stack,
    /// Free units whose pages were handed back.
    cold: Stack,
    /// Next free unit + 1, per unit; for both stacks.
    next: Box<[AtomicU32]>,
    /// Units with resident pages, taken or free.
    resident: AtomicUsize,
    /// Units from here on were never taken.
    fresh: AtomicU32,
    /// Offset of the last huge page that `claim_next_huge_page` has given out.
    claimed_offset: AtomicUsize,
    /// Fresh units below this offset count as resident.
    touched_end: AtomicUsize,
    /// Bytes at the start that get no new huge pages until the cold units are taken again. `None` in a pool that never asks for any.
    barred_bytes: Option<Mutex<usize>>,
    /// `None` where every unit has whole pages of the system.
    shared_pages: Option<SharedPages>,
}

impl Pool {
    /// Maps room for as many units as `bytes` hold. `huge`: asks for huge pages.
    ///
    /// # Errors
    /// The operating system's, when the address space cannot be had.
    pub fn new(unit_bytes: usize, bytes: usize, huge: bool) -> std::io::Result<Self> {
        let count = u32::try_from(bytes / unit_bytes).unwrap_or(u32::MAX);
        let mapping_bytes = count as usize * unit_bytes + HUGE_PAGE_BYTES;
        let base = system::map(mapping_bytes)?;
        system::prefer_huge_pages(base, mapping_bytes, huge);
        Ok(Self {
            base,
            mapping_bytes,
            unit_bytes,
            count,
            free: Stack::default(),
            cold: Stack::default(),
            next: untouched(count as usize),
            resident: AtomicUsize::new(0),
            fresh: AtomicU32::new(0),
            claimed_offset: AtomicUsize::new(0),
            touched_end: AtomicUsize::new(0),
            barred_bytes: huge.then(Mutex::default),
            shared_pages: SharedPages::new(unit_bytes, count),
        })
    }

    pub fn unit_bytes(&self) -> usize {
        self.unit_bytes
    }

    /// Units in the mapping.
    pub fn count(&self) -> u32 {
        self.count
    }

    /// Bytes of all units.
    pub fn bytes(&self) -> usize {
        self.count as usize * self.unit_bytes
    }

    /// Bytes with resident pages.
    pub fn resident_bytes(&self) -> usize {
        let ahead_bytes = self.touched_end.load(Ordering::Relaxed).saturating_sub(self.fresh_offset());
        self.resident.load(Ordering::Relaxed) * self.unit_bytes + ahead_bytes
    }

    /// Offset of the first fresh unit.
    #[inline]
    fn fresh_offset(&self) -> usize {
        self.fresh.load(Ordering::Relaxed) as usize * self.unit_bytes
    }

    /// The offset of the first wholly fresh huge page, if at most half a huge page of fresh units lies before it. One caller gets each.
    #[inline]
    pub fn claim_next_huge_page(&self) -> Option<usize> {
        let offset = self.unclaimed_huge_page()?;
        let is_claimed = self.claimed_offset.fetch_max(offset, Ordering::Relaxed) < offset;
        (is_claimed && offset + HUGE_PAGE_BYTES <= self.bytes()).then_some(offset)
    }

    /// The page that `claim_next_huge_page` would claim. Only loads, so the line stays shared between the cores.
    #[inline]
    pub fn unclaimed_huge_page(&self) -> Option<usize> {
        let fresh_offset = self.fresh_offset();
        let offset = fresh_offset.next_multiple_of(HUGE_PAGE_BYTES);
        (offset - fresh_offset <= HUGE_PAGE_BYTES / 2 && self.claimed_offset.load(Ordering::Relaxed) < offset).then_some(offset)
    }

    /// Makes a huge page of `claim_next_huge_page` resident. Another thread may take and write its units meanwhile.
    #[cold]
    pub fn touch_huge_page(&self, offset: usize) {
        self.touched_end.fetch_max(offset + HUGE_PAGE_BYTES, Ordering::Relaxed);
        system::populate(self.pointer((offset / self.unit_bytes) as u32));
    }

    /// First byte of unit 0. Aligned to 2 MiB.
    pub fn start(&self) -> NonNull<u8> {
        // SAFETY: the mapping is longer than its units by `HUGE_PAGE_BYTES`.
        unsafe { self.base.add(self.base.as_ptr().align_offset(HUGE_PAGE_BYTES)) }
    }

    /// First byte of a unit.
    pub fn pointer(&self, index: u32) -> NonNull<u8> {
        assert!(index < self.count);
        // SAFETY: `index < count`, so the offset lies inside the mapping.
        unsafe { self.start().add(index as usize * self.unit_bytes) }
    }

    /// Takes a unit: whether its pages were resident, and its number. Its bytes are whatever was there.
    pub fn take(&self) -> Option<(bool, u32)> {
        if let Some(index) = self.free.pop(&self.next) {
            return Some((true, index));
        }
        let index = self.cold.pop(&self.next).or_else(|| self.take_fresh())?;
        self.count_resident(index);
        self.review_huge_pages();
        Some((false, index))
    }

    /// Counts a unit that was cold or fresh. It must not be written before.
    fn count_resident(&self, index: u32) {
        self.resident.fetch_add(1, Ordering::Relaxed);
        if let Some(pages) = &self.shared_pages {
            lock(&pages.resident_counts)[(index / pages.units_per_page) as usize] += 1;
        }
    }

    /// Bars huge pages from a huge page of holes on, and asks for them again when none is left. One advice for the whole range: advice for
    /// each page would split the mapping into more parts than a process may have.
    fn review_huge_pages(&self) {
        let Some(barred_bytes) = &self.barred_bytes else { return };
        let mut barred_bytes = lock(barred_bytes);
        let end = self.fresh_offset();
        let cold_bytes = end.saturating_sub(self.resident.load(Ordering::Relaxed) * self.unit_bytes);
        if cold_bytes >= HUGE_PAGE_BYTES && *barred_bytes < end {
            *barred_bytes = end.next_multiple_of(HUGE_PAGE_BYTES).min(self.bytes());
            system::prefer_huge_pages(self.start(), *barred_bytes, false);
        } else if cold_bytes == 0 && *barred_bytes > 0 {
            system::prefer_huge_pages(self.start(), std::mem::take(&mut *barred_bytes), true);
        }
    }

    /// Whether every unit is taken.
    pub fn is_exhausted(&self) -> bool {
        self.fresh.load(Ordering::Relaxed) == self.count && self.free.is_empty() && self.cold.is_empty()
    }

    /// Gives back a unit that `take` gave.
    pub fn give(&self, index: u32) {
        self.free.push(&self.next, index);
    }

    /// Hands the pages of one free unit back to the system, or else of one that was touched ahead. False when no such unit has any.
    pub fn cool(&self) -> bool {
        let Some(index) = self.free.pop(&self.next).or_else(|| self.take_touched()) else { return false };
        match &self.shared_pages {
            // SAFETY: a unit of this mapping, in whole pages; nobody else can reach a free one once it is off the stack.
            None => unsafe { system::discard(self.pointer(index), self.unit_bytes) },
            Some(pages) => self.leave_shared_page(pages, index),
        }
        self.resident.fetch_sub(1, Ordering::Relaxed);
        self.cold.push(&self.next, index);
        self.review_huge_pages();
        true
    }

    /// Takes a unit out of its page's count, and hands the page back if the unit was the last.
    fn leave_shared_page(&self, pages: &SharedPages, index: u32) {
        let page = index / pages.units_per_page;
        let mut counts = lock(&pages.resident_counts);
        counts[page as usize] -= 1;
        if counts[page as usize] == 0 {
            // SAFETY: all units of the page are cold or fresh, and a thread that takes one waits for the lock before it writes.
            unsafe { system::discard(self.pointer(page * pages.units_per_page), system::system_page_bytes()) };
        }
    }

    /// Takes a fresh unit that was touched ahead.
    fn take_touched(&self) -> Option<u32> {
        let end = (self.touched_end.load(Ordering::Relaxed) / self.unit_bytes) as u32;
        let index =
            self.fresh.try_update(Ordering::Relaxed, Ordering::Relaxed, |next| (next < end).then_some(next + 1)).ok()?;
        self.count_resident(index);
        Some(index)
    }

    fn take_fresh(&self) -> Option<u32> {
        let count = self.count;
        self.fresh.try_update(Ordering::Relaxed, Ordering::Relaxed, |next| (next < count).then_some(next + 1)).ok()
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        // SAFETY: whoever holds a unit holds the arena, and so this pool; the range is the one that `new` mapped.
        unsafe { system::unmap(self.base, self.mapping_bytes) };
    }
}

/// The system's pages, where each holds several units.
///
/// A cold unit beside a resident one keeps its memory, though the pool no longer counts it.
struct SharedPages {
    units_per_page: u32,
    /// By page, its units that are taken or free.
    resident_counts: Mutex<Vec<u16>>,
}

impl SharedPages {
    /// `None` if a unit is at least one page long.
    fn new(unit_bytes: usize, units_count: u32) -> Option<Self> {
        let units_per_page = (system::system_page_bytes() / unit_bytes) as u32;
        (units_per_page > 1).then(|| Self {
            units_per_page,
            resident_counts: Mutex::new(vec![0; units_count.div_ceil(units_per_page) as usize]),
        })
    }
}

/// Zeros that take no memory until they are written: there is one per unit that the machine's memory might ever give.
#[cfg(not(all(loom, test)))]
fn untouched(count: usize) -> Box<[AtomicU32]> {
    let zeros = Box::into_raw(vec![0u32; count].into_boxed_slice());
    // SAFETY: an `AtomicU32` has the size, the alignment and the valid values of a `u32`, and this is the only pointer to them.
    unsafe { Box::from_raw(zeros as *mut [AtomicU32]) }
}

/// The model checker's are no plain numbers.
#[cfg(all(loom, test))]
fn untouched(count: usize) -> Box<[AtomicU32]> {
    (0..count).map(|_| AtomicU32::new(0)).collect()
}

/// A lock-free stack of units, linked through `Pool::next`.
#[derive(Default)]
struct Stack {
    /// Low 32 bits the top unit + 1 (0 = empty), high 32 bits a counter against ABA.
    top: AtomicU64,
}

impl Stack {
    fn is_empty(&self) -> bool {
        self.top.load(Ordering::Relaxed) as u32 == 0
    }

    fn pop(&self, next: &[AtomicU32]) -> Option<u32> {
        let mut top = self.top.load(Ordering::Acquire);
        loop {
            let index = (top as u32).checked_sub(1)?;
            let below = next[index as usize].load(Ordering::Relaxed);
            let replacement = ((top >> 32).wrapping_add(1) << 32) | below as u64;
            match self.top.compare_exchange_weak(top, replacement, Ordering::AcqRel, Ordering::Acquire) {
                Ok(_) => return Some(index),
                Err(current) => top = current,
            }
        }
    }

    fn push(&self, next: &[AtomicU32], index: u32) {
        let mut top = self.top.load(Ordering::Relaxed);
        loop {
            next[index as usize].store(top as u32, Ordering::Relaxed);
            let replacement = ((top >> 32).wrapping_add(1) << 32) | (index as u64 + 1);
            match self.top.compare_exchange_weak(top, replacement, Ordering::AcqRel, Ordering::Relaxed) {
                Ok(_) => return,
                Err(current) => top = current,
            }
        }
    }
}

/// Every order of what two threads do to a stack, under the model checker (`tests/run loom`).
#[cfg(all(loom, test))]
mod models {
    use loom::cell::UnsafeCell;
    use loom::thread;

    use super::*;
    use crate::sync::Arc;

    /// A stack of free units, and their contents, whose every use the checker sees.
    struct Units {
        stack: Stack,
        next: Box<[AtomicU32]>,
        contents: Vec<UnsafeCell<u32>>,
    }

    // SAFETY: whoever took a unit off the stack has its content for itself; that is what is checked.
    unsafe impl Sync for Units {}
    // SAFETY: as above.
    unsafe impl Send for Units {}

    impl Units {
        fn new(count: u32) -> Arc<Self> {
            let contents = (0..count).map(|_| UnsafeCell::new(0)).collect();
            let units = Self { stack: Stack::default(), next: untouched(count as usize), contents };
            (0..count).for_each(|index| units.push(index));
            Arc::new(units)
        }

        fn pop(&self) -> Option<u32> {
            let index = self.stack.pop(&self.next)?;
            self.fill(index);
            Some(index)
        }

        fn push(&self, index: u32) {
            self.stack.push(&self.next, index);
        }

        /// Uses a unit: two that do so at once, or one that does not see what the last owner did, are an error.
        fn fill(&self, index: u32) {
            // SAFETY: the unit is ours alone, or the checker says that it is not.
            self.contents[index as usize].with_mut(|content| unsafe { *content += 1 });
        }
    }

    #[test]
    fn model_a_unit_has_one_owner_who_sees_what_the_last_one_did() {
        loom::model(|| {
            let units = Units::new(1);
            let other = units.clone();
            let turns = |units: &Units| (0..2).filter_map(|_| units.pop().inspect(|&index| units.push(index))).count() as u32;
            let there = thread::spawn(move || turns(&other));
            let here = turns(&units);
            let uses = here + there.join().unwrap();
            assert_eq!(units.pop(), Some(0));
            assert_eq!(units.pop(), None);
            // SAFETY: the other thread has ended.
            assert_eq!(units.contents[0].with(|content| unsafe { *content }), uses + 1);
        });
    }

    /// One thread is in the middle of taking the first unit, while the other takes both and gives the first back: without the counter in
    /// `top` the one would make the second unit the first free one, though the other has it.
    #[test]
    fn model_a_unit_that_came_back_is_not_taken_for_the_one_that_was_there() {
        loom::model(|| {
            let units = Units::new(2);
            let other = units.clone();
            let there = thread::spawn(move || {
                let (first, second) = (other.pop(), other.pop());
                first.inspect(|&index| other.push(index));
                second.inspect(|&index| other.fill(index));
                second
            });
            let here = [units.pop(), units.pop()];
            here.into_iter().flatten().for_each(|index| units.fill(index));
            let mut held: Vec<u32> = here.into_iter().chain([there.join().unwrap()]).flatten().collect();
            held.extend(std::iter::from_fn(|| units.pop()));
            held.sort_unstable();
            assert_eq!(held, [0, 1]);
        });
    }
}
