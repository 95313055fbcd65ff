//! Clients that stand still: for as long as one of them says, or while two databases are exchanged.
//!
//! ```text
//!   SWAPDB 0 1:   all stand still --> nothing is on its way --> the numbers change places --> all go on
//! ```
//!
//! Only Redis clients stand still, and only they know databases: for the others, nothing changes.
//!
//! Lives here: when it begins and ends, and what is exchanged. Not here: which request waits (`runtime::connection`).
//! The rules are those of Redis 7.0, `networking.c` and `db.c`.

use std::time::{Duration, Instant};

use super::{Together, serving, watches};
use crate::runtime::context::{ChannelRequest, Pause};

/// Lets clients stand still. What they were told before counts too: the longer time, and more of them.
pub fn begin(together: &mut Together, pause: Pause, patience: Duration) {
    if pause == Pause::No {
        return end(together);
    }
    let until = Instant::now() + patience.min(PATIENCE_MAX);
    let (before, before_until) = together.paused.unwrap_or((pause, until));
    together.paused = Some((pause.max(before), until.max(before_until)));
    tell_cores(together);
}

/// Lets them go on, and serves those who wait for what has come to be meanwhile.
pub fn end(together: &mut Together) {
    together.paused = None;
    tell_cores(together);
    serving::serve_all(together);
}

fn tell_cores(together: &Together) {
    let pause = together.paused.map_or(Pause::No, |(pause, _)| pause);
    together.cores.tell_all(move |core| core.pause(pause));
}

/// Exchanges two databases of a lone node. False if requests were on their way for too long, and then nothing has changed.
pub fn swap(together: &mut Together, one: u8, other: u8) -> bool {
    if one == other {
        return true;
    }
    together.cores.tell_all(|core| core.pause(Pause::All));
    let is_still = (0..LOOKS_MAX).any(|look| {
        std::thread::sleep(Duration::from_millis(look.min(10)));
        // A request on a held key would wait for this thread.
        together.cores.tell_all(|core| core.context.shard.engine.release_keys());
        together.cores.ask(|core| core.has_under_way()).iter().all(|has| !has)
    });
    if is_still {
        let places = (together.cores.shared.databases.place_of(one), together.cores.shared.databases.place_of(other));
        together.cores.shared.databases.swap(one, other);
        together.cores.tell_all(move |core| core.swap_databases(places));
        serving::swap_databases(together, places);
        watches::swap_databases(together, places);
        together.cores.tell_channels(ChannelRequest::Flushed);
    }
    tell_cores(together);
    serving::serve_all(together);
    is_still
}

/// What is said where requests do not end.
pub const BUSY: &[u8] = b"-TRYAGAIN requests of other clients take long; nothing was exchanged\r\n";
/// Looks at the cores before a swap is given up: about a second.
const LOOKS_MAX: u64 = 100;
/// Longest pause: a hundred years.
const PATIENCE_MAX: Duration = Duration::from_secs(100 * 365 * 86_400);
