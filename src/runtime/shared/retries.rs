//! Decides when a request stops trying to lock its engines, and goes to the transaction thread.
//!
//! On the thread it locks its keys, and the next requests for them meet those locks. If these followed it soon, the keys would never be
//! free again, and all scripts on a common key would stay on the thread. So a request follows soon only behind those that need the
//! thread, whose stream may have no end.
//!
//! Lives here: that decision. Not here: the attempts (`connection::redis::multi_core`).

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use crate::time::Monotonic;

/// The part of the decision that the cores share.
#[derive(Debug, Default)]
pub(crate) struct Retries {
    /// When a request has last needed the thread, in the milliseconds of `Monotonic`.
    needed_ms: AtomicU64,
}

impl Retries {
    /// Notes a request that goes to the thread for another reason than the end of its retries.
    pub fn note_thread_needed(&self, at: Monotonic) {
        self.needed_ms.fetch_max(at.ms(), Relaxed);
    }

    /// Whether a request that has first failed at `since` goes to the thread now.
    pub fn must_end(&self, since: Monotonic, at: Monotonic) -> bool {
        at >= since + if self.needed_ms.load(Relaxed) > since.ms() { RETRY_MS_MIN } else { RETRY_MS_MAX }
    }
}

/// The time for which a request tries again while others keep going to the thread, in milliseconds.
const RETRY_MS_MIN: u64 = 8;
/// The same otherwise. The thread ends several hundred requests in that time.
const RETRY_MS_MAX: u64 = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_end_early_only_if_a_later_request_has_needed_the_thread() {
        let (retries, since) = (Retries::default(), Monotonic::from_ms(1000));
        let ends =
            || [RETRY_MS_MIN - 1, RETRY_MS_MIN, RETRY_MS_MAX].map(|waited_ms| retries.must_end(since, since + waited_ms));
        retries.note_thread_needed(since);
        assert_eq!(ends(), [false, false, true]);
        retries.note_thread_needed(since + 1);
        assert_eq!(ends(), [false, true, true]);
    }
}
