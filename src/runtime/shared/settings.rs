//! Holds the settings of `CONFIG SET` that the cores read while they serve.
//!
//! Lives here: their values. Not here: their names and syntax (`node::redis::server::config`), the sockets that they act on
//! (`io::listener`, `io::event_loop`).

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};

/// The settings of one node.
#[derive(Debug)]
pub(crate) struct Settings {
    /// `tcp-keepalive`, in seconds; 0 for no probes.
    pub keepalive_s: AtomicU32,
    /// `slowlog-log-slower-than` in nanoseconds, for threads other than the cores.
    pub slow_ns: AtomicU64,
    /// `client-output-buffer-limit normal`.
    pub normal_output: OutputLimit,
    /// `client-output-buffer-limit pubsub`. Until it is set, a subscriber's hard limit follows from the node's memory.
    pub listener_output: Arc<OutputLimit>,
    control: Mutex<ControlSettings>,
}

/// The settings that only the control plane reads, on several of its threads.
#[derive(Clone, Debug, Default)]
pub(crate) struct ControlSettings {
    /// `maxmemory-policy`; empty until it is set.
    pub policy: &'static str,
    /// `cluster-announce-ip`; empty for none.
    pub announced_host: String,
    /// `cluster-announce-port` and `cluster-announce-tls-port`; 0 for none.
    pub announced_port: u16,
    pub announced_tls_port: u16,
    /// `slowlog-max-len`, once it is set.
    pub slow_calls_max: Option<usize>,
}

/// How much output a client may leave unread.
#[derive(Debug, Default)]
pub(crate) struct OutputLimit {
    /// Bytes above which the client is closed; 0 for no limit.
    hard_bytes: AtomicU64,
    /// Bytes above which the client may stay for `soft_s` seconds; 0 for no limit.
    soft_bytes: AtomicU64,
    soft_s: AtomicU64,
}

impl Default for Settings {
    fn default() -> Self {
        let normal_output = OutputLimit::default();
        let listener_output = Arc::new(OutputLimit { hard_bytes: BY_MEMORY.into(), ..OutputLimit::default() });
        Self {
            keepalive_s: KEEPALIVE_S.into(),
            slow_ns: u64::MAX.into(),
            normal_output,
            listener_output,
            control: Mutex::default(),
        }
    }
}

impl Settings {
    pub fn control(&self) -> MutexGuard<'_, ControlSettings> {
        self.control.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the configured keepalive on a new TCP connection, if it differs from the one inherited from the listener.
    pub fn keep_alive(&self, socket: &SockRef<'_>) {
        // If the call fails, the socket has already been reset.
        _ = match self.keepalive_s.load(Relaxed) {
            KEEPALIVE_S => Ok(()),
            0 => socket.set_keepalive(false),
            seconds => socket.set_tcp_keepalive(&keepalive(seconds)),
        };
    }

    /// Whether the unread output of clients needs a periodic check.
    pub fn limits_output(&self) -> bool {
        self.normal_output.get() != [0; 3] || self.listener_output.soft_bytes.load(Relaxed) > 0
    }
}

impl OutputLimit {
    /// The hard limit, the soft limit and its seconds.
    pub fn get(&self) -> [u64; 3] {
        [&self.hard_bytes, &self.soft_bytes, &self.soft_s].map(|number| number.load(Relaxed))
    }

    pub fn set(&self, numbers: [u64; 3]) {
        [&self.hard_bytes, &self.soft_bytes, &self.soft_s].iter().zip(numbers).for_each(|(own, new)| own.store(new, Relaxed));
    }

    /// Checks a client's unread bytes against the limits, once a second. `soft_count` counts consecutive checks above the soft
    /// limit.
    pub fn is_exceeded(&self, unread_bytes: usize, soft_count: &mut u32) -> bool {
        let [hard_bytes, soft_bytes, soft_s] = self.get();
        let is_above = |limit_bytes| limit_bytes > 0 && unread_bytes as u64 > limit_bytes;
        *soft_count = if is_above(soft_bytes) { soft_count.saturating_add(1) } else { 0 };
        is_above(hard_bytes) || u64::from(*soft_count) > soft_s
    }
}

/// Builds Redis' keepalive: probes begin after `seconds` of silence, and the connection is closed as many seconds later.
pub(in crate::runtime) const fn keepalive(seconds: u32) -> TcpKeepalive {
    let interval_s = if seconds < 3 { 1 } else { seconds as u64 / 3 };
    TcpKeepalive::new()
        .with_time(Duration::from_secs(seconds as u64))
        .with_interval(Duration::from_secs(interval_s))
        .with_retries(3)
}

/// The keepalive of listeners, in seconds: Redis' default.
pub(in crate::runtime) const KEEPALIVE_S: u32 = 300;
/// Marks a hard limit that was never set, and so follows from the node's memory.
pub(in crate::runtime) const BY_MEMORY: u64 = u64::MAX;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_soft_limit_counts_seconds_in_a_row() {
        let (limit, mut count) = (OutputLimit::default(), 0);
        assert!(!limit.is_exceeded(usize::MAX, &mut count));
        limit.set([100, 10, 2]);
        let verdicts = [11, 100, 10, 11, 11, 11, 0, 101].map(|bytes| limit.is_exceeded(bytes, &mut count));
        assert_eq!(verdicts, [false, false, false, false, false, true, false, true]);
    }
}
