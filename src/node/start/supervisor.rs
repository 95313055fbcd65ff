//! Messages to systemd, where it has started this process and waits for them. Elsewhere nothing happens.
//!
//! Lives here: the messages. Not here: when a node is ready (`Node::when_ready`).

use sd_notify::NotifyState;

/// Reports that the node is ready.
pub fn ready() {
    tell(NotifyState::Ready);
}

/// Reports that the node has begun to stop.
pub fn stopping() {
    tell(NotifyState::Stopping);
}

/// Sets the line that `systemctl status` shows.
pub fn status(text: &str) {
    tell(NotifyState::Status(text));
}

/// Asks systemd to wait so many seconds from now. The library's own state for that ends at 71 minutes.
pub fn ask_for_time(seconds: u64) {
    tell(NotifyState::Custom(&format!("EXTEND_TIMEOUT_USEC={}", seconds.saturating_mul(1_000_000))));
}

fn tell(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        log::warn!("cannot notify systemd at NOTIFY_SOCKET: {error}");
    }
}
