//! Pauses Redis clients: for `CLIENT PAUSE`, and while `SWAPDB` exchanges two databases.
//!
//! ```text
//!   SWAPDB 0 1:   pause all clients --> no request is in flight --> swap the numbers --> resume all clients
//! ```
//!
//! Only Redis clients pause, because only they know databases. Nothing changes for other clients.
//!
//! Lives here: the start and end of a pause, and the swap. Not here: which requests wait (`runtime::connection`).
//! The rules are those of Redis 7.0, `networking.c` and `db.c`.

use std::time::{Duration, Instant};

use super::{Transactions, blocking, watches};
use crate::node::redis::orders::NO_SWAP_IN_RING;
use crate::runtime::shared::requests::{ChannelRequest, Pause};

/// Pauses clients. If a pause is already in effect, the later deadline and the stricter mode apply.
pub fn begin(transactions: &mut Transactions, pause: Pause, duration: Duration) {
    if pause == Pause::No {
        return end(transactions);
    }
    let until = Instant::now() + duration.min(DURATION_MAX);
    let (before, before_until) = transactions.paused.unwrap_or((pause, until));
    transactions.paused = Some((pause.max(before), until.max(before_until)));
    transactions.waiters().is_all_claimed = true;
    tell_cores(transactions);
}

/// Ends the pause, and serves the blocked clients whose keys have arrived meanwhile.
pub fn end(transactions: &mut Transactions) {
    transactions.paused = None;
    tell_cores(transactions);
    blocking::serve_all(transactions);
}

fn tell_cores(transactions: &Transactions) {
    let pause = transactions.paused.map_or(Pause::No, |(pause, _)| pause);
    transactions.cores.tell_all(move |core| core.pause(pause));
}

/// Swaps two databases of a standalone node. The error is the client's reply, and then nothing has changed.
pub fn swap(transactions: &mut Transactions, one: u8, other: u8) -> Result<(), Vec<u8>> {
    if one == other {
        return Ok(());
    }
    if (one == 0 || other == 0) && crate::node::control::upstream_writes::takes_writes(&transactions.cores) {
        return Err(b"-UPSTREAM takes the writes of database 0, so it cannot be exchanged\r\n".to_vec());
    }
    let databases = transactions.cores.shared.databases;
    // A node may have joined since the command was checked.
    let Some(_alone) = databases.begin_exchange() else { return Err(format!("-{NO_SWAP_IN_RING}\r\n").into_bytes()) };
    transactions.waiters().is_all_claimed = true;
    transactions.cores.tell_all(|core| core.pause(Pause::All));
    let is_still = (0..LOOKS_MAX).any(|look| {
        std::thread::sleep(Duration::from_millis(look.min(10)));
        // A request on a locked key would wait for this thread.
        transactions.cores.tell_all(|core| core.context.shard.engine.release_keys());
        transactions.cores.ask(|core| core.has_under_way()).iter().all(|has| !has)
    });
    let places = (databases.place_of(one), databases.place_of(other));
    let unsaved = |why: String| format!("-MISCONF nothing was exchanged: {}\r\n", why.replace(['\r', '\n'], " ")).into_bytes();
    let swapped =
        if is_still { transactions.persistence.swap_numbers(databases, one, other).map_err(unsaved) } else { Err(BUSY.into()) };
    if swapped.is_ok() {
        transactions.cores.tell_all(move |core| core.swap_databases(places));
        blocking::swap_databases(transactions, places);
        watches::swap_databases(transactions, places);
        transactions.cores.tell_channels(ChannelRequest::Flushed);
    }
    tell_cores(transactions);
    blocking::serve_all(transactions);
    swapped
}

/// The reply if requests in flight do not finish in time.
const BUSY: &[u8] = b"-TRYAGAIN requests of other clients take long; nothing was exchanged\r\n";
/// Number of polls of the cores before a swap is abandoned: about a second.
const LOOKS_MAX: u64 = 100;
/// Longest pause: a hundred years.
const DURATION_MAX: Duration = Duration::from_secs(100 * 365 * 86_400);
