//! The turn of the ordered thread: wait, take what has come, let the keyspace work, send what comes of it.
//!
//! Lives here: this loop, and when a standalone node founds its groups. Not here: the batches of the cores (`mesh::ordered`), sockets (`links`), the
//! start (`node::ordered`).

use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender};

use super::calls::{self, Caller};
use super::disk::Disk;
use super::links::{Accepted, Links};
use super::{Inbox, Order, Ordered};
use crate::cluster::view::View;
use crate::disk::End;
use crate::engine::Engine;
use crate::ordered::{Keyspace, Node, Places, TICK_MS};
use crate::runtime::core::ToCore;
use crate::runtime::core::ordered::{handle_notice, place_answers};
use crate::runtime::mesh::ordered::Answers;
use crate::runtime::shared::Shared;
use crate::time::{Monotonic, Timestamp};

/// Gives a new engine its commands, databases and scripts.
pub(crate) type Furnish = Arc<dyn Fn(&mut Engine) + Send + Sync>;

/// All that the thread owns.
pub(crate) struct Thread {
    pub keyspace: Keyspace,
    pub shared: Arc<Shared>,
    /// `None` without `--data_dir`, and after the disk has failed.
    pub disk: Option<Disk>,
    /// `--ordered_copies`.
    pub copies: u8,
    /// For the engines of jobs.
    furnish: Furnish,
    poll: mio::Poll,
    orders: Receiver<Order>,
    /// By core, its inbox and the answers of this turn.
    cores: Vec<(Sender<ToCore>, Answers)>,
    /// `None` on a node that can have no ring.
    links: Option<Links>,
    founding: Option<Founding>,
    tick_at: Monotonic,
    /// The loop ends with this turn.
    pub is_ending: bool,
}

/// A standalone node's wait before it founds its groups.
///
/// The founder of a ring that is started again without `--join` is alone until the others call. It must not answer from empty groups then.
struct Founding {
    places: Places,
    since: Monotonic,
    wait_ms: u64,
}

impl Thread {
    /// `shared` has the handle that belongs to `inbox`.
    pub fn new(
        mut keyspace: Keyspace,
        furnish: Furnish,
        inbox: Inbox,
        shared: Arc<Shared>,
        cores: Vec<Sender<ToCore>>,
    ) -> Self {
        let Inbox { poll, orders } = inbox;
        keyspace.work_in_steps(STEP_BYTES);
        // Applies the committed entries of the log, before a client or another node waits for this thread.
        keyspace.flush();
        let cores = cores.into_iter().map(|inbox| (inbox, Answers::default())).collect();
        Self {
            keyspace,
            shared,
            disk: None,
            copies: 0,
            furnish,
            poll,
            orders,
            cores,
            links: None,
            founding: None,
            tick_at: Monotonic::LONG_AGO,
            is_ending: false,
        }
    }

    pub(in crate::runtime) fn handle(&self) -> &Ordered {
        self.shared.services.ordered.get().expect("the handle is set before its thread starts")
    }

    /// From now on other nodes may call. `memory_bytes` is `--ordered_memory`.
    pub fn open_links(&mut self, me: Node, caller: Caller, memory_bytes: usize) {
        self.links = Some(Links::new(me, caller, memory_bytes));
    }

    /// Takes the places of a standalone node, unless a ring calls first.
    pub fn found_alone(&mut self, places: Places) {
        self.founding = Some(Founding { places, since: self.shared.clock.at(), wait_ms: FOUNDING_MS });
    }

    pub(super) fn set_view(&mut self, view: &View) {
        self.founding = None;
        self.keyspace.set_places(Places::of_view(view, self.copies));
        self.links.iter_mut().for_each(|links| links.set_view(view));
    }

    pub(super) fn adopt(&mut self, accepted: Accepted) {
        let Some(links) = &mut self.links else { return };
        if links.is_of_ring(&accepted.identity) {
            links.adopt(accepted, self.poll.registry(), &mut self.keyspace, self.shared.clock.at());
        } else if let Some(founding) = &mut self.founding {
            founding.wait_ms = CALLED_FOUNDING_MS;
        }
    }

    /// Returns the end of the log, if the disk has worked to the last.
    pub fn run(mut self) -> Option<End> {
        let mut events = mio::Events::with_capacity(256);
        while !self.is_ending {
            self.wait(&mut events);
            self.receive(&events);
            // Counted before the clock is read: a lock that runs with a time from before it was asked for would end too early.
            let orders_count = self.orders.len();
            let (now, at) = self.shared.clock.read();
            self.keyspace.set_time(now, at);
            for _ in 0..orders_count {
                self.orders.try_recv().into_iter().for_each(|order| order(&mut self));
            }
            if at >= self.tick_at {
                self.tick(now, at);
            }
            self.disk.iter_mut().for_each(|disk| disk.take_results(&mut self.keyspace, at));
            self.keyspace.flush();
            self.disk.take_if(|disk| !disk.write(&mut self.keyspace, at));
            self.links.iter_mut().for_each(|links| links.send(&mut self.keyspace, at));
            self.answer();
            self.start_jobs();
        }
        self.disk.map(|disk| disk.close(&self.shared.clock))
    }

    /// Gives each job a thread of its own. Only large groups and long requests have jobs, and seldom.
    fn start_jobs(&mut self) {
        while let Some(job) = self.keyspace.poll_job() {
            let (failure, furnish, shared) = (job.failure(), self.furnish.clone(), self.shared.clone());
            let run = move || {
                let finished = job.run(&*furnish);
                if let Some(ordered) = shared.services.ordered.get() {
                    ordered.order(|thread| thread.keyspace.handle_finished(finished));
                }
            };
            if std::thread::Builder::new().name("pbcache-compact".into()).spawn(run).is_err() {
                self.keyspace.handle_finished(failure);
            }
        }
    }

    fn receive(&mut self, events: &mio::Events) {
        let Some(links) = &mut self.links else { return };
        let (now, at) = self.shared.clock.read();
        self.keyspace.set_time(now, at);
        events.iter().for_each(|event| links.handle_event(event));
        links.receive(&mut self.keyspace, &self.shared.clock, at);
    }

    fn tick(&mut self, now: Timestamp, at: Monotonic) {
        // On the beat, unless a pause has swallowed ticks.
        self.tick_at = if at < self.tick_at + TICK_MS { self.tick_at + TICK_MS } else { at + TICK_MS };
        if let Some(founding) = self.founding.take_if(|founding| at >= founding.since + founding.wait_ms) {
            self.keyspace.set_places(founding.places);
        }
        self.links.iter_mut().for_each(|links| links.tick(self.poll.registry(), now, at));
        self.keyspace.set_missing_features(self.shared.services.ring.missing_features());
        self.keyspace.tick();
    }

    fn wait(&mut self, events: &mut mio::Events) {
        self.handle().is_asleep.store(true, SeqCst);
        let is_idle = self.orders.is_empty() && !self.keyspace.has_work() && !self.links.as_ref().is_some_and(Links::has_input);
        let left_ms = if is_idle { self.tick_at.ms().saturating_sub(self.shared.clock.at().ms()) } else { 0 };
        // A signal ends the wait early, which does no harm.
        _ = self.poll.poll(events, Some(Duration::from_millis(left_ms)));
        self.handle().is_asleep.store(false, Relaxed);
    }

    fn answer(&mut self) {
        self.handle().outstanding_bytes.store(self.keyspace.outstanding_bytes(), Relaxed);
        for (client, notice) in self.keyspace.answers().take_notices() {
            let hear = move |core: &mut _| handle_notice(core, client, notice);
            _ = self.cores[usize::from(client.core.0)].0.send(ToCore::Run(Box::new(hear)));
            self.shared.cores[usize::from(client.core.0)].ring_doorbell();
        }
        self.keyspace.answers().drain(|client, answer| {
            self.cores[usize::from(client.core.0)].1.push(client.ticket, |bytes| bytes.extend_from_slice(answer));
        });
        for (index, (inbox, answers)) in self.cores.iter_mut().enumerate().filter(|(_, (_, answers))| !answers.is_empty()) {
            let answers = answers.take();
            _ = inbox.send(ToCore::Run(Box::new(move |core| place_answers(core, &answers))));
            self.shared.cores[index].ring_doorbell();
        }
    }
}

/// A standalone node's wait for the calls of a former ring, in milliseconds.
const FOUNDING_MS: u64 = 2 * calls::PAUSE_MS + 100;
/// The same once such a call has come: the node hears of that ring's table meanwhile, and starts anew to join it.
const CALLED_FOUNDING_MS: u64 = 10_000;
/// The bytes of a large group that one turn loads or saves.
const STEP_BYTES: usize = 1 << 20;
