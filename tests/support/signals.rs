//! Signals for servers under test.
//!
//! Lives here: a signal to a child. Not here: the start and the end of servers (`process`, `node`).

use std::process::Child;

/// Sends a signal. After `SIGSTOP` it waits until all threads stand still: one thread takes the signal, and the others go on answering
/// until that one gets a CPU.
pub fn send(child: &Child, signal: i32) {
    // SAFETY: a signal to a process that this test started and has not waited for.
    assert_eq!(unsafe { libc::kill(child.id() as i32, signal) }, 0);
    if signal == libc::SIGSTOP {
        let (mut info, events) = (std::mem::MaybeUninit::zeroed(), libc::WSTOPPED | libc::WEXITED | libc::WNOWAIT);
        // SAFETY: `info` lives across the call, and `WNOWAIT` leaves the child to its owner.
        while unsafe { libc::waitid(libc::P_PID, child.id(), info.as_mut_ptr(), events) } != 0 {
            assert_eq!(std::io::Error::last_os_error().kind(), std::io::ErrorKind::Interrupted);
        }
    }
}
