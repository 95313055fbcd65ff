//! Thin wrappers of the operating system. They know nothing of cores or clients.
//!
//! Lives here: clocks, system calls, io_uring, epoll, a core's doorbell, a thread's state, and text files. Not here: the event loop (`io`).

pub(crate) mod clock;
#[cfg(feature = "planted_faults")]
pub(super) mod disk_faults;
pub(crate) mod disk_files;
pub(crate) mod disk_reserve;
pub(crate) mod doorbell;
pub(super) mod epoll;
pub(crate) mod flash_files;
#[cfg(all(test, not(miri)))]
mod hang_guard;
pub(crate) mod sys;
pub(crate) mod text_file;
pub(super) mod thread_state;
pub(crate) mod uring;
