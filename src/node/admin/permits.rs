//! The connection slots of the admin listener, and the choice of the connection to close when all are taken.
//!
//! ```text
//!   accepted --> waits since 12:00:07 --- a whole request ---> is answered --- the answer is written ---> waits since 12:00:09
//!                |                                             keeps its place
//!                `-- all places taken, and nobody waits longer: gives its place to who comes
//! ```
//!
//! So nobody keeps others out by saying little: neither heads that come a byte a second, nor pages that are open and idle, nor clients that
//! do not read. Who asks at once is answered at once.
//!
//! Lives here: places, and whose turn it is to go. Not here: sockets, what who goes is told (`mod`).

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use tokio::sync::Notify;

/// All places.
pub struct Permits {
    most: usize,
    holders: Mutex<Vec<Holder>>,
}

/// A connection that holds a slot.
struct Holder {
    /// The same for the place and for who gives it up.
    gives_up: Arc<Notify>,
    /// Since when a request is waited for; `None` while one is answered.
    waits_since: Option<Instant>,
}

/// A place; free again when dropped.
pub struct Permit {
    places: Arc<Permits>,
    gives_up: Arc<Notify>,
}

impl Permits {
    /// So many places.
    pub fn new(most: usize) -> Arc<Self> {
        Arc::new(Self { most, holders: Mutex::new(Vec::with_capacity(most)) })
    }

    fn holders(&self) -> MutexGuard<'_, Vec<Holder>> {
        self.holders.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A place for who comes now: a free one, or that of who waits longest. `None` if all others are being answered.
    pub fn take(self: &Arc<Self>, now: Instant) -> Option<Permit> {
        let mut holders = self.holders();
        if holders.len() >= self.most {
            let waiting = holders.iter().enumerate().filter_map(|(index, holder)| Some((holder.waits_since?, index)));
            let (_, longest) = waiting.min()?;
            holders.swap_remove(longest).gives_up.notify_one();
        }
        let gives_up = Arc::new(Notify::new());
        holders.push(Holder { gives_up: gives_up.clone(), waits_since: Some(now) });
        Some(Permit { places: self.clone(), gives_up })
    }
}

impl Permit {
    /// Ends when the place was given to somebody else.
    pub async fn given_up(&self) {
        self.gives_up.notified().await;
    }

    /// A whole request is there: the place is kept until `waits`.
    pub fn is_answered(&self) {
        self.change(None);
    }

    /// The next request is waited for.
    pub fn waits(&self, now: Instant) {
        self.change(Some(now));
    }

    fn change(&self, waits_since: Option<Instant>) {
        let mut holders = self.places.holders();
        if let Some(holder) = holders.iter_mut().find(|holder| Arc::ptr_eq(&holder.gives_up, &self.gives_up)) {
            holder.waits_since = waits_since;
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.places.holders().retain(|holder| !Arc::ptr_eq(&holder.gives_up, &self.gives_up));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_lite::future::{block_on, poll_once};

    use super::*;

    fn goes(place: &Permit) -> bool {
        block_on(poll_once(place.given_up())).is_some()
    }

    #[test]
    fn who_waits_longest_goes_first_and_who_is_answered_stays() {
        let (places, start) = (Permits::new(3), Instant::now());
        let take = |seconds| places.take(start + Duration::from_secs(seconds));
        let [first, second, third] = [1, 2, 3].map(|second| take(second).unwrap());
        first.is_answered();
        let fourth = take(4).unwrap();
        assert_eq!([&first, &second, &third, &fourth].map(goes), [false, true, false, false]);
        // Answered, it waits anew: the third waits longer.
        first.waits(start + Duration::from_secs(5));
        let fifth = take(6).unwrap();
        assert_eq!([&first, &third, &fourth, &fifth].map(goes), [false, true, false, false]);
        // A connection that has lost its slot has no further effect.
        second.waits(start);
        drop((second, third));
        [&first, &fourth, &fifth].into_iter().for_each(Permit::is_answered);
        assert!(take(7).is_none(), "all are being answered");
        drop(fourth);
        assert!(take(8).is_some() && !goes(&first));
    }
}
