//! The memory of an interpreter, and its limit.
//!
//! Lives here: the unsafe allocator that Lua calls. Not here: when garbage is collected (`interpreter`).

use std::alloc::{self, Layout};
use std::cell::Cell;
use std::ffi::c_void;
use std::ptr::null_mut;

use mlua::ffi;

use super::watch;

pub(super) struct Memory {
    pub used_bytes: Cell<usize>,
    pub limit_bytes: Cell<usize>,
    /// In use after the last collection that was asked for, at most.
    pub collected_bytes: Cell<usize>,
    /// The main state, while a script runs on it; null otherwise.
    pub running: Cell<*mut ffi::lua_State>,
}

impl Memory {
    pub fn new(limit_bytes: usize) -> Self {
        let (used_bytes, collected_bytes) = Default::default();
        Self { used_bytes, limit_bytes: Cell::new(limit_bytes), collected_bytes, running: Cell::new(null_mut()) }
    }
}

/// A `lua_Alloc`. Lua raises "not enough memory" where it gets null.
///
/// # Safety
/// - `memory` points to a live [`Memory`].
/// - `block` is null with `old_bytes` 0, or has come from here with that size.
pub(super) unsafe extern "C" fn allocate(
    memory: *mut c_void,
    block: *mut c_void,
    old_bytes: usize,
    bytes: usize,
) -> *mut c_void {
    // SAFETY: by the caller.
    let memory = unsafe { &*memory.cast::<Memory>() };
    let used_bytes = (memory.used_bytes.get() - old_bytes).saturating_add(bytes);
    if bytes > old_bytes && used_bytes > memory.limit_bytes.get() {
        return null_mut();
    }
    // SAFETY: the limit keeps sizes far below `isize::MAX`, and a block is freed with the layout that it was made with. Lua allows a hook
    // to be set at any moment.
    let moved = unsafe {
        if bytes >= LONG_BYTES && !memory.running.get().is_null() {
            watch::set_hook(memory.running.get(), watch::INSTRUCTIONS_FEW);
        }
        let layout = |bytes| Layout::from_size_align_unchecked(bytes, align_of::<f64>());
        match (block.is_null(), bytes) {
            (true, 0) => null_mut(),
            (true, _) => alloc::alloc(layout(bytes)),
            (false, 0) => {
                alloc::dealloc(block.cast(), layout(old_bytes));
                null_mut()
            }
            (false, _) => alloc::realloc(block.cast(), layout(old_bytes), bytes),
        }
    };
    if bytes == 0 || !moved.is_null() {
        memory.used_bytes.set(used_bytes);
    }
    moved.cast()
}

/// A text or table of so many bytes makes single instructions slow.
const LONG_BYTES: usize = 256 << 10;
