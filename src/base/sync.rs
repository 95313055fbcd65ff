//! The atomics of what cores share without a lock, in one place, so that the model checker can put its own there.
//!
//! ```text
//!   a build                      std's
//!   tests with `--cfg loom`      loom's: a test named `model_...` runs once for every order of their effects that the language allows
//! ```
//!
//! Used by the stacks of free units (`arena`), the links (`runtime::mesh::queue`) and the sleep of a core (`runtime::context`). Counters, which
//! order nothing, go on using std.
//!
//! Lives here: which atomics, `lock` for the rest, and copies under a seqlock. Not here: the structures and their models, which stand beside them.
//! Unsafe lives here: those copies.

use std::sync::{Mutex, MutexGuard, PoisonError};

#[cfg(not(all(loom, test)))]
pub use std::sync::{
    Arc,
    atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering, fence},
};

#[cfg(all(loom, test))]
pub use loom::sync::{
    Arc,
    atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering, fence},
};

/// Locks a mutex whose content stays whole if a holder panics.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A value on cache lines of its own: processors fetch them in pairs.
#[derive(Default)]
#[repr(align(128))]
pub(crate) struct Padded<T>(pub T);

impl<T> std::ops::Deref for Padded<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

/// Copies bytes that another thread may be writing. They mean nothing until a seqlock has shown that no write met the copy.
///
/// Rust has no operation for this yet (RFC 3301), and a race in its own reads is undefined, also in volatile ones. So the C library
/// copies, through a pointer that the compiler cannot see through: it must take the result for arbitrary initialised bytes, and to the
/// processor a racing load is an ordinary one.
///
/// # Safety
/// - `source` points to so many mapped bytes.
/// - `target` has room for them, lies elsewhere, and belongs to the caller.
#[inline(always)]
pub(crate) unsafe fn copy_racy(source: *const u8, target: *mut u8, bytes: usize) {
    type Copy = unsafe extern "C" fn(*mut libc::c_void, *const libc::c_void, usize) -> *mut libc::c_void;
    static COPY: Copy = libc::memcpy;
    // SAFETY: the static is initialised and never written; the caller's promises are those that `memcpy` asks for.
    unsafe { (&raw const COPY).read_volatile()(target.cast(), source.cast(), bytes) };
}

/// As [`copy_racy`], for a few blocks of 16 bytes. On x86-64 they are loaded by instructions that are as opaque to the compiler, without a call.
///
/// # Safety
/// - `source` points to `16 * BLOCKS` mapped bytes.
#[inline(always)]
pub(crate) unsafe fn load_racy<const BLOCKS: usize>(source: *const u8) -> [[u8; 16]; BLOCKS] {
    let mut blocks = [[0; 16]; BLOCKS];
    #[cfg(all(target_arch = "x86_64", not(miri)))]
    for (at, block) in blocks.iter_mut().enumerate() {
        let loaded: std::arch::x86_64::__m128i;
        // SAFETY: the caller's promise; the instruction needs no alignment, and any 16 bytes are a block.
        unsafe {
            std::arch::asm!("movups {}, [{}]", out(xmm_reg) loaded, in(reg) source.add(16 * at), options(nostack, readonly, preserves_flags));
            *block = std::mem::transmute::<std::arch::x86_64::__m128i, [u8; 16]>(loaded);
        }
    }
    #[cfg(not(all(target_arch = "x86_64", not(miri))))]
    // SAFETY: the caller's promise; `blocks` is as long.
    unsafe {
        copy_racy(source, blocks.as_mut_ptr().cast(), 16 * BLOCKS);
    }
    blocks
}
