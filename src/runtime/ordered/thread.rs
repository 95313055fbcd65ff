//! The turn of the ordered thread: wait, take what has come, let the keyspace work, send what comes of it.
//!
//! Lives here: this loop. Not here: the batches of the cores (`mailbox`), the start (`node::ordered`).

use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender};

use super::disk::Disk;
use super::mailbox::Answers;
use super::{Inbox, Order, Ordered};
use crate::ordered::{Keyspace, TICK_MS};
use crate::runtime::core::ToCore;
use crate::runtime::mesh::Shared;
use crate::time::Monotonic;

/// All that the thread owns.
pub(crate) struct Thread {
    pub keyspace: Keyspace,
    pub shared: Arc<Shared>,
    /// `None` without `--data_dir`, and after the disk has failed.
    pub disk: Option<Disk>,
    poll: mio::Poll,
    orders: Receiver<Order>,
    /// By core, its inbox and the answers of this turn.
    cores: Vec<(Sender<ToCore>, Answers)>,
    tick_at: Monotonic,
    /// The loop ends with this turn.
    pub is_ending: bool,
}

impl Thread {
    /// `shared` has the handle that belongs to `inbox`.
    pub fn new(keyspace: Keyspace, Inbox { poll, orders }: Inbox, shared: Arc<Shared>, cores: Vec<Sender<ToCore>>) -> Self {
        let cores = cores.into_iter().map(|inbox| (inbox, Answers::default())).collect();
        Self { keyspace, shared, disk: None, poll, orders, cores, tick_at: Monotonic::LONG_AGO, is_ending: false }
    }

    pub(super) fn handle(&self) -> &Ordered {
        self.shared.services.ordered.get().expect("the handle is set before its thread starts")
    }

    pub fn run(mut self) {
        let mut events = mio::Events::with_capacity(256);
        while !self.is_ending {
            self.wait(&mut events);
            let (now, at) = self.shared.clock.read();
            self.keyspace.set_time(now, at);
            for _ in 0..self.orders.len() {
                self.orders.try_recv().into_iter().for_each(|order| order(&mut self));
            }
            if at >= self.tick_at {
                // On the beat, unless a pause has swallowed ticks.
                self.tick_at = if at < self.tick_at + TICK_MS { self.tick_at + TICK_MS } else { at + TICK_MS };
                self.keyspace.tick();
            }
            self.disk.iter_mut().for_each(|disk| disk.take_results(&mut self.keyspace, at));
            self.keyspace.flush();
            self.disk.take_if(|disk| !disk.write(&mut self.keyspace, at));
            self.answer();
        }
        self.disk.into_iter().for_each(|disk| disk.close(&self.shared.clock));
    }

    fn wait(&mut self, events: &mut mio::Events) {
        self.handle().is_asleep.store(true, SeqCst);
        let left_ms = if self.orders.is_empty() { self.tick_at.ms().saturating_sub(self.shared.clock.at().ms()) } else { 0 };
        // A signal ends the wait early, which does no harm.
        _ = self.poll.poll(events, Some(Duration::from_millis(left_ms)));
        self.handle().is_asleep.store(false, Relaxed);
    }

    fn answer(&mut self) {
        self.handle().outstanding_bytes.store(self.keyspace.outstanding_bytes(), Relaxed);
        self.keyspace.answers().drain(|client, answer| {
            self.cores[usize::from(client.core.0)].1.push(client.ticket, |bytes| bytes.extend_from_slice(answer));
        });
        for (index, (inbox, answers)) in self.cores.iter_mut().enumerate().filter(|(_, (_, answers))| !answers.is_empty()) {
            let answers = answers.take();
            _ = inbox.send(ToCore::Run(Box::new(move |core| answers.place(core))));
            self.shared.cores[index].ring_doorbell();
        }
    }
}
