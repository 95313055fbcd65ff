//! Two kinds of log lines that a level alone does not describe: events, and warnings that a client can cause at will.
//!
//! An *event* is a line at INFO that the program shows by default: a start, a stop, a change of members, the end of a failure. It has
//! the target [`EVENTS`]. All other INFO lines need `-v`.
//!
//! Lives here: `event!` and [`Throttle`]. Not here: filters, formats and the way to standard error (`node::start::log_lines`).

use std::fmt;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use log::{Level, Record};
use xxhash_rust::xxh3::xxh3_64;

/// The target of events, as `RUST_LOG` names it.
pub(crate) const EVENTS: &str = "pbcache::event";

/// Set by the program's logger. `log::max_level` stays the verbosity, so it cannot say this. Another program's level holds for events too.
pub(crate) static SHOWS_EVENTS: AtomicBool = AtomicBool::new(false);

/// Logs an event, with the arguments of `format!`.
macro_rules! event {
    ($($argument:tt)+) => {
        $crate::logging::log_event(format_args!($($argument)+))
    };
}
pub(crate) use event;

#[cold]
pub(crate) fn log_event(message: fmt::Arguments<'_>) {
    if SHOWS_EVENTS.load(Relaxed) || log::max_level() >= Level::Info {
        log::logger().log(&Record::builder().level(Level::Info).target(EVENTS).args(message).build());
    }
}

/// Bounds one kind of warning: a subject, such as an address, gets one line in a period, and only [`SUBJECTS_MAX`] subjects do.
pub(crate) struct Throttle(Mutex<[Option<Logged>; SUBJECTS_MAX]>);

#[derive(Clone, Copy)]
struct Logged {
    subject_hash: u64,
    at_s: u32,
}

impl Throttle {
    pub const fn new() -> Self {
        Self(Mutex::new([None; SUBJECTS_MAX]))
    }

    /// Whether to log a line about this subject now. It never waits: while another thread asks, the answer is no.
    pub fn allows(&self, subject: &[u8], now_s: u32) -> bool {
        let Ok(mut slots) = self.0.try_lock() else { return false };
        let subject_hash = xxh3_64(subject);
        // The clock may be set back.
        let is_recent = |logged: &Logged| logged.at_s.abs_diff(now_s) < PERIOD_S;
        if slots.iter().flatten().any(|logged| is_recent(logged) && logged.subject_hash == subject_hash) {
            return false;
        }
        let Some(free) = slots.iter_mut().find(|slot| !slot.as_ref().is_some_and(is_recent)) else { return false };
        *free = Some(Logged { subject_hash, at_s: now_s });
        true
    }
}

/// Most lines of one [`Throttle`] in a period.
const SUBJECTS_MAX: usize = 10;
const PERIOD_S: u32 = 60;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subject_gets_one_line_a_minute_and_ten_subjects_get_any() {
        let throttle = Throttle::new();
        let allowed = |now_s| (0..100).filter(|subject| throttle.allows(&[subject / 2], now_s)).collect::<Vec<u8>>();
        let first_ten = [0, 2, 4, 6, 8, 10, 12, 14, 16, 18];
        assert_eq!(allowed(1000), first_ten);
        assert!(allowed(1059).is_empty());
        assert_eq!(allowed(1060), first_ten);
        assert_eq!(allowed(5), first_ten, "the clock was set back");
    }
}
