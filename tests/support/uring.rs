//! Skips the cases of a test that need io_uring where it is refused, as by Docker's default profile.
//!
//! A node with `--io auto` falls back to epoll by itself. A node that is given a backend on io_uring does not start.
//!
//! Lives here: the probe. Not here: the rule that CI skips nothing (`skip`).

use std::fmt::Debug;

use crate::skip;

/// Whether io_uring is refused here.
pub fn is_refused() -> bool {
    // SAFETY: the kernel checks the null pointer, and fails with `EFAULT` where the call is allowed.
    unsafe { libc::syscall(libc::SYS_io_uring_setup, 1, std::ptr::null_mut::<u8>()) };
    matches!(std::io::Error::last_os_error().raw_os_error(), Some(libc::EPERM | libc::EACCES | libc::ENOSYS))
}

/// Reports the calling test as skipped if io_uring is refused, and tells whether it is.
pub fn skip_if_refused() -> bool {
    let is_refused = is_refused();
    if is_refused {
        skip::because("io_uring is refused: the cases that need it do not run");
    }
    is_refused
}

/// The environment that chooses epoll where io_uring is refused. A fallback would log a line, and many tests count a node's lines.
pub fn environment() -> Option<(&'static str, &'static str)> {
    is_refused().then_some(("PBCACHE_IO", "epoll"))
}

/// The cases that can run here. A case needs io_uring if its `Debug` text names such a backend, so it may have any shape.
pub fn usable<T: Debug>(cases: impl IntoIterator<Item = T>) -> Vec<T> {
    let is_allowed = !skip_if_refused();
    let needs_uring = |case: &T| ["pump", "io_uring"].iter().any(|name| format!("{case:?}").contains(name));
    cases.into_iter().filter(|case| is_allowed || !needs_uring(case)).collect()
}
