//! Whether an upstream is away: a circuit breaker.
//!
//! ```text
//!   there --5 failures in a row, or 10 of the last 20--> away --after 1, 2, 4 .. 30 s--> one probe --success--> there
//! ```
//!
//! Lives here: that judgement, from outcomes and times. Not here: the calls (`pool`).

use std::time::{Duration, Instant};

#[derive(Debug, Default)]
pub(super) struct Health {
    /// One bit for each call, set for a failure; the newest is the lowest.
    failures: u32,
    away: Option<Away>,
}

#[derive(Clone, Copy, Debug)]
struct Away {
    since: Instant,
    probe_at: Instant,
    pause: Duration,
}

impl Health {
    pub fn away_since(&self) -> Option<Instant> {
        self.away.map(|away| away.since)
    }

    /// Lets a call pass, or tells the time until the next probe. A probe that hangs does not hold up the next one.
    pub fn admit(&mut self, now: Instant) -> Result<(), Duration> {
        let Some(away) = &mut self.away else { return Ok(()) };
        if now < away.probe_at {
            return Err(away.probe_at - now);
        }
        away.pause = (away.pause * 2).min(PAUSE_MAX);
        away.probe_at = now + away.pause;
        Ok(())
    }

    /// A call that began before the upstream went away is no probe: its success must not end a pause that was asked for.
    pub fn handle_success(&mut self, began: Instant) {
        self.failures <<= 1;
        if self.away.take_if(|away| began >= away.since).is_some() {
            self.failures = 0;
        }
    }

    pub fn handle_failure(&mut self, now: Instant) {
        self.failures = (self.failures << 1) | 1;
        let is_ill = self.failures.trailing_ones() >= IN_A_ROW || (self.failures % (1 << WINDOW)).count_ones() >= WINDOW / 2;
        if is_ill && self.away.is_none() {
            self.away = Some(Away { since: now, probe_at: now + PAUSE_MIN, pause: PAUSE_MIN });
        }
    }

    /// The upstream has asked for a pause.
    pub fn handle_busy(&mut self, pause: Duration, now: Instant) {
        let since = self.away_since().unwrap_or(now);
        self.away = Some(Away { since, probe_at: now + pause.min(PAUSE_MAX), pause: PAUSE_MIN });
    }
}

const IN_A_ROW: u32 = 5;
const WINDOW: u32 = 20;
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use super::*;

    fn after(outcomes: &str, now: Instant) -> Health {
        let mut health = Health::default();
        for outcome in outcomes.chars() {
            assert!(health.away_since().is_none(), "away before the end of {outcomes}");
            if outcome == 'x' { health.handle_failure(now) } else { health.handle_success(now) }
        }
        health
    }

    #[test]
    fn five_failures_in_a_row_or_ten_of_twenty_mean_away() {
        for (outcomes, is_away) in [
            ("xxxx", false),
            ("xxxxx", true),
            ("xxxx.xxxx.x", false),
            ("xxxx.xxxx.xx", true),
            ("xxxx.xxxx.........xx", true),
            ("xxxx.xxxx..........xx", false),
        ] {
            assert_eq!(after(outcomes, Instant::now()).away_since().is_some(), is_away, "{outcomes}");
        }
    }

    #[test]
    fn one_probe_passes_after_pauses_that_double_up_to_thirty_seconds() {
        let mut now = Instant::now();
        let mut health = after("xxxxx", now);
        for seconds in [1, 2, 4, 8, 16, 30, 30] {
            assert_eq!(health.admit(now), Err(Duration::from_secs(seconds)));
            now += Duration::from_secs(seconds);
            assert_eq!(health.admit(now), Ok(()));
            health.handle_failure(now);
        }
        health.handle_success(now);
        health.handle_failure(now);
        assert_eq!(health.admit(now), Ok(()));
    }

    #[test]
    fn an_older_success_does_not_end_a_pause() {
        let (began, mut health) = (Instant::now(), Health::default());
        let now = began + Duration::from_millis(1);
        health.handle_busy(Duration::from_secs(3600), now);
        health.handle_success(began);
        assert_eq!(health.admit(now), Err(PAUSE_MAX));
    }
}
