//! Clients that wait until the ring is settled: `stats handoff wait`.
//!
//! ```text
//!   control thread --add--> | client, until when | client, until when | ..        at most WAITS_MAX
//!   one thread, while somebody waits:  is the ring settled?  whose time is over?  who has gone?  --> answers, and ends with the last
//! ```
//!
//! Lives here: who waits. Not here: what settled means (`settling`), the answer's words (`ring`).

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::members::RingState;
use super::settling::{self, Scope};
use crate::cluster::view::View;
use crate::command::Reply;
use crate::node::control::{Cores, reply_to};
use crate::node::ring;
use crate::node::start::start_thread;
use crate::protocol::Head;
use crate::routing::ShardId;
use crate::routing::Ticket;
use crate::time::Monotonic;

/// Clients that may wait at once: each core is asked as often for one as for all of them, but each keeps a ring awake.
const WAITS_MAX: usize = 64;
/// The pause between two looks at the ring.
const LOOK: Duration = Duration::from_millis(50);
/// Every how many looks it is asked whether the clients are still there.
const LOOKS_A_CHECK: u32 = 2;

/// A client that waits.
struct Waiting {
    core: ShardId,
    ticket: Ticket,
    framing: Head,
    until: Monotonic,
    /// It came before the present look began. An earlier look may have seen a node that was stopped since.
    is_looked_for: bool,
}

/// All that wait. A thread serves them while there are any.
#[derive(Clone, Default)]
pub struct Waits {
    list: Arc<Mutex<Vec<Waiting>>>,
    published: Arc<RingState>,
}

impl Waits {
    /// Those of a node that asks the other members too.
    pub fn of(published: Arc<RingState>) -> Self {
        Self { list: Arc::default(), published }
    }

    /// Has a client wait for at most `seconds`; it is answered from here on. False if too many wait, or there is no thread.
    pub fn add(&self, cores: &Cores, view: &Arc<View>, (core, ticket, framing): (ShardId, Ticket, Head), seconds: u32) -> bool {
        let until = cores.shared.clock.at() + u64::from(seconds) * 1000;
        let mut list = self.list();
        if list.len() >= WAITS_MAX {
            return false;
        }
        if list.is_empty() {
            let (waits, cores, view) = (self.clone(), cores.clone(), view.clone());
            let thread = start_thread("pbcache-wait", move || waits.run(&cores, &view));
            if thread.is_err() {
                return false;
            }
        }
        list.push(Waiting { core, ticket, framing, until, is_looked_for: false });
        true
    }

    /// Serves those that wait until there are none.
    fn run(&self, cores: &Cores, view: &Arc<View>) {
        for look in 1u32.. {
            self.list().iter_mut().for_each(|waiting| waiting.is_looked_for = true);
            let reasons = settling::waits_for(cores, &self.published, Scope::Ring);
            let gone = if look.is_multiple_of(LOOKS_A_CHECK) { self.gone(cores) } else { Vec::new() };
            let (settled, at) = (reasons.is_empty(), cores.shared.clock.at());
            let mut list = self.list();
            list.retain(|waiting| !gone.contains(&(waiting.core, waiting.ticket)));
            let over: Vec<Waiting> =
                list.extract_if(.., |waiting| waiting.is_looked_for && (settled || at >= waiting.until)).collect();
            // Decided under the lock: the next client starts a thread of its own.
            let is_last = list.is_empty();
            drop(list);
            if !over.is_empty() {
                let mut lines = ring::stats_handoff(self.published.view().as_ref().unwrap_or(view), cores);
                if !settled {
                    lines.push(("waits_for".into(), reasons.join("; ").replace(char::is_control, " ")));
                }
                lines.push(("settled".into(), if settled { "yes" } else { "no" }.into()));
                for Waiting { core, ticket, framing, .. } in over {
                    reply_to(cores, core, ticket, framing, &Reply::Stats(&lines), false);
                }
            }
            if is_last {
                return;
            }
            std::thread::sleep(LOOK);
        }
    }

    /// Those whose connections have gone. They are asked for without the lock: the control thread must not wait for it.
    fn gone(&self, cores: &Cores) -> Vec<(ShardId, Ticket)> {
        let tickets: Vec<(ShardId, Ticket)> = self.list().iter().map(|waiting| (waiting.core, waiting.ticket)).collect();
        let is_gone = |&(core, ticket): &(ShardId, Ticket)| {
            cores.ask_one(usize::from(core.0), move |core| !core.waits_for_control(ticket)).unwrap_or(true)
        };
        tickets.into_iter().filter(is_gone).collect()
    }

    fn list(&self) -> MutexGuard<'_, Vec<Waiting>> {
        self.list.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
