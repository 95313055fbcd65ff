//! Waits for a message without yielding the CPU, for threads on the path of requests.
//!
//! `Receiver::recv` and its kin call `sched_yield` four times before they sleep. While other threads want the CPU, each call
//! gives away a time slice, and no sender can cut it short. A thread that sleeps is woken at once.
//!
//! Lives here: the waits, and unsafe code only in their test. Not here: the channels (`crossbeam_channel`).

use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError, never, select_biased};

/// Looks at the channel before the thread sleeps, a pause apart: a few microseconds, in which an awake core answers.
const LOOKS_COUNT: usize = 128;

/// Waits for the next message; `None` when all senders have ended.
pub(crate) fn receive<T>(receiver: &Receiver<T>) -> Option<T> {
    receive_within(receiver, Duration::MAX).ok()
}

/// Waits for the next message, as `Receiver::recv_timeout` does.
///
/// # Errors
/// The time has passed, or all senders have ended.
pub(crate) fn receive_within<T>(receiver: &Receiver<T>, timeout: Duration) -> Result<T, RecvTimeoutError> {
    (0..LOOKS_COUNT).take_while(|_| receiver.is_empty()).for_each(|_| std::hint::spin_loop());
    // With one channel, the macro would call `recv_timeout`.
    select_biased! {
        recv(receiver) -> message => message.map_err(RecvTimeoutError::from),
        recv(never::<()>()) -> _ => Err(RecvTimeoutError::Timeout),
        default(timeout) => Err(RecvTimeoutError::Timeout),
    }
}

/// The messages until all senders have ended.
pub(crate) fn messages<T>(receiver: Receiver<T>) -> impl Iterator<Item = T> {
    std::iter::from_fn(move || receive(&receiver))
}

// Miri has its own `sched_yield`.
#[cfg(not(miri))]
#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use crossbeam_channel::unbounded;

    use super::*;

    thread_local! {
        static YIELDS_COUNT: Cell<usize> = const { Cell::new(0) };
    }

    /// Takes the place of the C library's function in the unit tests, and counts its calls.
    #[unsafe(no_mangle)]
    extern "C" fn sched_yield() -> libc::c_int {
        YIELDS_COUNT.set(YIELDS_COUNT.get() + 1);
        // SAFETY: this system call has no arguments.
        unsafe { libc::syscall(libc::SYS_sched_yield) as libc::c_int }
    }

    #[test]
    fn a_wait_does_not_yield_where_the_channel_would() {
        let ((_sender, receiver), timeout, before) = (unbounded::<()>(), Duration::from_millis(2), YIELDS_COUNT.get());
        _ = receive_within(&receiver, timeout);
        assert_eq!(YIELDS_COUNT.get(), before);
        _ = receiver.recv_timeout(timeout);
        assert!(YIELDS_COUNT.get() > before, "the channel no longer yields: use it in place of this module");
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "the sender is on another thread")]
    fn a_wait_ends_with_a_message_its_timeout_or_the_last_sender() {
        let (sender, receiver) = unbounded();
        for timeout in [Duration::ZERO, Duration::from_millis(2)] {
            assert_eq!(receive_within(&receiver, timeout), Err(RecvTimeoutError::Timeout));
            sender.send(7).unwrap();
            assert_eq!(receive_within(&receiver, timeout), Ok(7));
        }
        std::thread::spawn(move || (0..1000).for_each(|number| sender.send(number).unwrap()));
        assert!(messages(receiver.clone()).eq(0..1000));
        assert_eq!(receive_within(&receiver, Duration::ZERO), Err(RecvTimeoutError::Disconnected));
    }
}
