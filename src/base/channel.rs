//! Waits for a message without yielding the CPU, for threads on the path of requests.
//!
//! `Receiver::recv` and its kin call `sched_yield` four times before they sleep. While other threads want the CPU, each call
//! gives away a time slice, and no sender can cut it short. A thread that sleeps is woken at once.
//!
//! Lives here: the waits. Not here: the channels (`crossbeam_channel`).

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

#[cfg(test)]
mod tests {
    use crossbeam_channel::unbounded;

    use super::*;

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
