//! A value that its owner lets other threads use while it is in a system call.
//!
//! ```text
//!   KEPT --owner enters the kernel--> OFFERED --borrow--> BORROWED --the loan ends--> OFFERED --owner is back--> KEPT
//!                                                            +--owner is back--> RECALLED --the loan ends--> KEPT
//! ```
//!
//! An attempt to borrow never waits: the borrower sends a message instead, or asks for the engine (`engine_locks`). The owner waits only if
//! it comes back during a loan, which lasts for one request, or for one visit of a ring's core.
//!
//! Lives here: these states. Not here: what is offered, and when (`access`).
//! Unsafe lives here: a borrower reaches the value through a pointer; the state keeps it apart from the owner and from other borrowers.

use std::marker::PhantomData;
use std::ops::{Deref, DerefMut};
use std::ptr::{self, NonNull};
use std::sync::Mutex;
use std::sync::atomic::AtomicPtr;
#[cfg(not(all(loom, test)))]
use std::thread;

#[cfg(all(loom, test))]
use loom::thread;

use crate::sync::{AtomicU32, Ordering, lock};

/// The place where one thread offers a `T`.
pub(in crate::runtime) struct Offer<T: Send> {
    state: AtomicU32,
    /// Valid unless the state is `KEPT`.
    value: AtomicPtr<T>,
    /// The owner, while it sleeps until the end of a loan.
    recaller: Mutex<Option<thread::Thread>>,
}

/// The use of an offered value, until this is dropped.
pub(crate) struct Loan<'a, T: Send> {
    offer: &'a Offer<T>,
    value: NonNull<T>,
    unique: PhantomData<&'a mut T>,
}

/// Ends an offer, also where the owner's work panics.
struct Recall<'a, T: Send>(&'a Offer<T>);

impl<T: Send> Default for Offer<T> {
    fn default() -> Self {
        Self { state: AtomicU32::new(KEPT), value: AtomicPtr::new(ptr::null_mut()), recaller: Mutex::new(None) }
    }
}

impl<T: Send> Offer<T> {
    /// Lets others borrow `value` while `work` runs.
    ///
    /// # Safety
    /// - No other call of this function on the same offer runs meanwhile.
    #[inline]
    pub unsafe fn during<R>(&self, value: &mut T, work: impl FnOnce() -> R) -> R {
        self.value.store(value, Ordering::Relaxed);
        self.state.store(OFFERED, Ordering::Release);
        let _recall = Recall(self);
        work()
    }

    /// Takes the value, if it is offered and nobody else has it.
    #[inline]
    pub fn borrow(&self) -> Option<Loan<'_, T>> {
        // A failing exchange would take the line from the owner.
        if self.state.load(Ordering::Relaxed) != OFFERED {
            return None;
        }
        self.state.compare_exchange(OFFERED, BORROWED, Ordering::Acquire, Ordering::Relaxed).ok()?;
        Some(Loan { offer: self, value: NonNull::new(self.value.load(Ordering::Relaxed))?, unique: PhantomData })
    }

    #[inline]
    fn take_back(&self) -> bool {
        self.state.compare_exchange(OFFERED, KEPT, Ordering::Acquire, Ordering::Relaxed).is_ok()
    }

    /// Waits for the end of the running loan; no other one begins.
    #[cold]
    fn recall(&self) {
        *lock(&self.recaller) = Some(thread::current());
        while self.state.compare_exchange(BORROWED, RECALLED, Ordering::AcqRel, Ordering::Relaxed).is_err() {
            if self.take_back() {
                return;
            }
        }
        // The borrower has lost its CPU if it takes longer than these spins.
        let mut spins_left = SPINS_MAX;
        while self.state.load(Ordering::Acquire) != KEPT {
            if spins_left == 0 {
                thread::park();
            } else {
                spins_left -= 1;
                std::hint::spin_loop();
            }
        }
    }

    #[cold]
    fn return_to_owner(&self) {
        let owner = lock(&self.recaller).take();
        self.state.store(KEPT, Ordering::Release);
        owner.into_iter().for_each(|owner| owner.unpark());
    }
}

impl<T: Send> Drop for Recall<'_, T> {
    #[inline]
    fn drop(&mut self) {
        if !self.0.take_back() {
            self.0.recall();
        }
    }
}

impl<T: Send> Deref for Loan<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        // SAFETY: as in `deref_mut`.
        unsafe { self.value.as_ref() }
    }
}

impl<T: Send> DerefMut for Loan<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        // SAFETY: `during` holds the value's only reference, does not use it, and does not return before this loan has ended. One
        // borrower at a time gets to `BORROWED`, and acquires all earlier uses with that.
        unsafe { self.value.as_mut() }
    }
}

impl<T: Send> Drop for Loan<'_, T> {
    #[inline]
    fn drop(&mut self) {
        if self.offer.state.compare_exchange(BORROWED, OFFERED, Ordering::Release, Ordering::Acquire).is_err() {
            self.offer.return_to_owner();
        }
    }
}

const KEPT: u32 = 0;
const OFFERED: u32 = 1;
const BORROWED: u32 = 2;
const RECALLED: u32 = 3;
/// Some microseconds: longer than a command with a short value.
const SPINS_MAX: u32 = if cfg!(any(miri, all(loom, test))) { 1 } else { 128 };

#[cfg(all(test, not(loom)))]
mod tests {
    use std::sync::atomic::AtomicBool;

    use super::*;

    #[test]
    fn a_value_is_borrowed_only_while_it_is_offered_and_by_one_at_a_time() {
        let (offer, mut value) = (Offer::default(), 0);
        assert!(offer.borrow().is_none());
        let borrow_twice = || {
            let mut loan = offer.borrow().unwrap();
            assert!(offer.borrow().is_none());
            *loan += 1;
        };
        // SAFETY: the only call.
        unsafe { offer.during(&mut value, borrow_twice) };
        assert!(offer.borrow().is_none());
        assert_eq!(value, 1);
    }

    #[test]
    fn no_write_of_the_owner_or_a_borrower_is_lost() {
        let (offer, is_over, mut writes) = (Offer::<Vec<usize>>::default(), AtomicBool::new(false), Vec::new());
        let rounds = if cfg!(miri) { 30 } else { 2000 };
        let borrow = || {
            let mut count = 0;
            while !is_over.load(Ordering::Relaxed) {
                if let Some(mut loan) = offer.borrow() {
                    // The owner comes back meanwhile.
                    thread::yield_now();
                    loan.push(count);
                    count += 1;
                }
                thread::yield_now();
            }
            count
        };
        let borrowed: usize = thread::scope(|scope| {
            let borrowers = [scope.spawn(borrow), scope.spawn(borrow)];
            for round in 0..rounds {
                writes.push(round);
                // SAFETY: only this thread offers.
                unsafe { offer.during(&mut writes, thread::yield_now) };
            }
            is_over.store(true, Ordering::Relaxed);
            borrowers.map(|borrower| borrower.join().unwrap()).iter().sum()
        });
        assert_eq!(writes.len(), rounds + borrowed);
    }
}

/// Every order of an owner and its borrowers, under the model checker (`tests/run loom`).
#[cfg(all(loom, test))]
mod models {
    use loom::cell::UnsafeCell;

    use super::*;
    use crate::sync::Arc;

    /// Two uses at once, or one that does not see the use before it, are an error of the model.
    fn add_one(count: &UnsafeCell<u32>) -> u32 {
        // SAFETY: the value is ours alone, or the checker says that it is not.
        count.with_mut(|count| unsafe {
            *count += 1;
            *count
        })
    }

    fn borrow(offer: &Offer<UnsafeCell<u32>>) -> Option<u32> {
        offer.borrow().map(|loan| add_one(&loan))
    }

    #[test]
    fn model_an_offered_value_has_one_user_and_always_comes_back() {
        loom::model(|| {
            let (offer, mut count) = (Arc::new(Offer::<UnsafeCell<u32>>::default()), UnsafeCell::new(0));
            let borrowers = [offer.clone(), offer.clone()].map(|offer| thread::spawn(move || borrow(&offer)));
            add_one(&count);
            // SAFETY: only this thread offers.
            unsafe { offer.during(&mut count, || ()) };
            let total = add_one(&count);
            let loans = borrowers.into_iter().filter_map(|borrower| borrower.join().unwrap()).count();
            assert_eq!(total as usize, 2 + loans);
        });
    }
}
