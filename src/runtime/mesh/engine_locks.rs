//! Locks the engines of several cores for one request.
//!
//! ```text
//!   offer the own engine --> for each core, in ascending order: pass its turnstile --> borrow its engine --> run --> give all back
//!                                                                                      |
//!                                           not offered: ask for it, and wait ---------+
//! ```
//!
//! Rule 1: a core that waits offers its own engine, and all cores lock in one order. So they cannot deadlock.
//! Rule 2: an owner that is asked offers its engine after the connection at hand, until the turnstile is free again.
//! Rule 3: a wait ends after `WAIT_MAX`. Nobody waits for that owner again before it has answered.
//!
//! Requests on different cores share no lock; cores that compete take turns (`lead`). A long script gives its engines back every few milliseconds, with all their keys locked, so
//! that their cores can answer `BUSY` and `SCRIPT KILL`.
//!
//! Lives here: these rules. Not here: the loan of one engine (`offer`, `visits`), the work (`engine::commands::redis::locked`).

use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicU32, fence};
use std::sync::{Mutex, MutexGuard};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use arrayvec::ArrayVec;

use super::access::Outbox;
use super::lead::Leading;
use super::visits::{Offers, Visit};
use crate::call::Event;
use crate::engine::{Engine, EngineSet, OWNERS_MAX};
use crate::routing::ShardId;
use crate::runtime::shared::core_set::CoreSet;
use crate::sync::lock;

/// The place where other cores ask for one core's engine, one at a time.
#[derive(Default)]
pub(super) struct Turnstile {
    /// Held from the request for the engine until it is given back.
    holder: Mutex<()>,
    state: AtomicU32,
    /// The holder, while it sleeps until the engine is offered.
    sleeper: Mutex<Option<Thread>>,
}

/// The engines of some cores, until this is dropped.
pub(crate) struct Locks<'a> {
    offers: &'a Offers,
    outbox: &'a Outbox,
    own: ShardId,
    cores: CoreSet,
    held: ArrayVec<Held<'a>, OWNERS_MAX>,
    has_frozen: bool,
    /// Cores whose engines need a turn afterwards.
    to_wake: &'a mut CoreSet,
}

struct Held<'a> {
    core: ShardId,
    /// Dropped first, so that the next holder finds the engine.
    visit: Visit<'a>,
    _turnstile: MutexGuard<'a, ()>,
}

impl Turnstile {
    /// Whether the owner must offer its engine.
    #[inline]
    pub fn is_asked(&self) -> bool {
        self.state.load(Relaxed) != UNASKED
    }

    /// The owner's part: runs `call` while its engine is offered, and keeps the offer up for a core that has asked.
    #[inline]
    pub fn answer_around<R>(&self, call: impl FnOnce() -> R) -> R {
        // Either the owner sees the request, or the holder sees the offer.
        fence(SeqCst);
        if self.is_asked() {
            self.wake_holder();
        }
        let result = call();
        if self.is_asked() {
            self.wake_holder();
            drop(lock(&self.holder));
        }
        result
    }

    fn pass(&self) -> Option<MutexGuard<'_, ()>> {
        Some(lock(&self.holder))
    }

    /// As `pass`, but waits only for a holder with a few short commands.
    fn try_pass(&self) -> Option<MutexGuard<'_, ()>> {
        spin(|| self.holder.try_lock().ok())
    }

    #[cold]
    fn wake_holder(&self) {
        _ = self.state.compare_exchange(OVERDUE, UNASKED, Relaxed, Relaxed);
        let sleeper = lock(&self.sleeper).take();
        sleeper.into_iter().for_each(|sleeper| sleeper.unpark());
    }

    /// Asks for the engine, and waits until `borrow` gets it.
    #[cold]
    fn wait<T>(&self, timeout: Option<Duration>, borrow: impl Fn() -> Option<T>) -> Option<T> {
        if timeout.is_some() && self.state.load(Relaxed) == OVERDUE {
            return None;
        }
        self.state.store(ASKED, Relaxed);
        let start = Instant::now();
        let mut loan = spin(&borrow);
        while loan.is_none() && timeout.is_none_or(|timeout| start.elapsed() < timeout) {
            *lock(&self.sleeper) = Some(thread::current());
            fence(SeqCst);
            loan = borrow().or_else(|| {
                thread::park_timeout(PARK_MAX);
                borrow()
            });
            *lock(&self.sleeper) = None;
        }
        self.state.store(if loan.is_some() { UNASKED } else { OVERDUE }, Relaxed);
        loan
    }
}

impl<'a> Locks<'a> {
    /// No engine is locked yet. The engine of `own` must be offered for as long as this lives.
    pub(super) fn new(offers: &'a Offers, outbox: &'a Outbox, own: ShardId, cores: CoreSet, to_wake: &'a mut CoreSet) -> Self {
        Self { offers, outbox, own, cores, held: ArrayVec::new(), has_frozen: false, to_wake }
    }

    /// Locks all engines. False if an owner has not answered in time.
    pub(super) fn acquire(&mut self, leading: &mut Leading) -> bool {
        let lead = &self.offers.lead;
        if !leading.is_leader() {
            if !lead.has_used(self.cores) && self.lock_each(Some(WAIT_MAX), Turnstile::try_pass) {
                return true;
            }
            self.release();
            leading.wait(lead);
        }
        leading.note_used(lead, self.cores);
        self.lock_each(Some(WAIT_MAX), Turnstile::pass)
    }

    fn lock_each(&mut self, timeout: Option<Duration>, pass: impl Fn(&'a Turnstile) -> Option<MutexGuard<'a, ()>>) -> bool {
        let offers = self.offers;
        self.cores.members().map(|core| ShardId(core as u16)).all(|core| {
            let turnstile = offers.turnstile(core);
            let Some(guard) = pass(turnstile) else { return false };
            let visit = offers.begin(core).or_else(|| turnstile.wait(timeout, || offers.begin(core)));
            visit.map(|visit| self.held.push(Held { core, visit, _turnstile: guard })).is_some()
        })
    }

    /// Each engine with its core.
    pub fn engines(&mut self) -> impl Iterator<Item = (ShardId, &mut Engine)> {
        self.held.iter_mut().map(|held| (held.core, held.visit.engine()))
    }

    /// Ends a request that has run after all pending batches: sends its events, and serves the waiters that it has woken.
    pub fn finish(&mut self, events: Vec<Event>) {
        self.tell(events);
        if self.engines().any(|(_, engine)| engine.has_arrivals()) {
            self.engines().for_each(|(_, engine)| engine.thaw());
            let (outbox, mut to_wake) = (self.outbox, *self.to_wake);
            outbox.serve_arrivals(self.cores, self, &mut to_wake);
            *self.to_wake = to_wake;
        }
    }

    /// Sends the engines' news and then a request's events, before a later request on its keys can send its own.
    fn tell(&mut self, events: Vec<Event>) {
        let outbox = self.outbox;
        self.engines()
            .filter(|(_, engine)| engine.has_news())
            .for_each(|(core, engine)| outbox.tell_news(core, engine, |_| true));
        outbox.tell_events(self.own, self.cores, events);
    }

    fn release(&mut self) {
        for mut held in self.held.drain(..) {
            if held.visit.leave_work() {
                self.to_wake.insert(held.core.0.into());
            }
        }
    }
}

impl EngineSet for Locks<'_> {
    fn first(&self) -> &Engine {
        self.held[0].visit.peek()
    }

    fn get(&mut self, index: usize) -> &mut Engine {
        self.held[index].visit.engine()
    }

    fn list<'s>(&'s mut self, engines: &mut ArrayVec<&'s mut Engine, OWNERS_MAX>) {
        engines.extend(self.held.iter_mut().map(|held| held.visit.engine()));
    }

    fn cores(&self) -> Vec<u16> {
        self.held.iter().map(|held| held.core.0).collect()
    }

    fn pause(&mut self) {
        self.engines().for_each(|(_, engine)| engine.freeze());
        self.release();
        thread::sleep(PAUSE);
        self.lock_each(None, Turnstile::pass);
        self.has_frozen = true;
    }
}

impl Drop for Locks<'_> {
    fn drop(&mut self) {
        self.tell(Vec::new());
        let has_frozen = self.has_frozen;
        for Held { core, visit, .. } in &mut self.held {
            let engine = visit.engine();
            if has_frozen {
                engine.thaw();
            }
            // A move must not overtake the pending batches of another engine.
            if engine.has_arrivals() {
                self.outbox.serve_arrivals(CoreSet::only(core.0.into()), engine, self.to_wake);
            }
            if has_frozen {
                engine.publish(None);
                engine.leave_turn();
            }
            engine.publish_writes();
        }
        self.cores.members().filter(|_| has_frozen).for_each(|core| self.to_wake.insert(core));
        self.release();
    }
}

/// Repeats an attempt for a few microseconds.
fn spin<T>(attempt: impl Fn() -> Option<T>) -> Option<T> {
    attempt().or_else(|| (0..SPINS_MAX).inspect(|_| std::hint::spin_loop()).find_map(|_| attempt()))
}

const UNASKED: u32 = 0;
const ASKED: u32 = 1;
/// The owner has not answered in time.
const OVERDUE: u32 = 2;
/// Attempts before a core sleeps: a few microseconds, in which another one that has a CPU ends most connections' requests.
const SPINS_MAX: u32 = 64;
/// The longest sleep between two attempts. The end of another core's short loan wakes nobody.
const PARK_MAX: Duration = Duration::from_micros(200);
/// The longest wait for one engine. It exceeds a time slice of the kernel, for which an owner may lack a CPU.
const WAIT_MAX: Duration = Duration::from_millis(8);
/// The time for which a long script gives its engines back.
const PAUSE: Duration = Duration::from_micros(500);
