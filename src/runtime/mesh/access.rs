//! The two ways to another core's items that need no message: a direct read, and a borrowed engine.
//!
//! ```text
//!   a get          --> read its shard directly --in doubt--+
//!   anything else  ----------------------------------------+--> the owner is in the kernel? --yes--> execute on its engine
//!                                                                                           --no---> a message (a hop)
//! ```
//!
//! A hop to a core that is awake is cheap, because it shares the turn of many. A hop to one that sleeps or has no CPU costs two wake-ups,
//! more than the whole request. So a core offers its engine whenever it is in its io_uring. A shard still has one writer at a time.
//!
//! Lives here: one core's means for both. Not here: the protocols of either (`engine::direct`, `offer`), which request may take them
//! (`connection::direct`).
//! Unsafe lives here: a core offers its own engine.

use std::sync::{Arc, OnceLock};

use arrayvec::ArrayVec;
use crossbeam_channel::Sender;

use super::engine_locks::Locks;
use super::lead::Leading;
use super::visits::{Offers, Visit, take_news};
use crate::call::Event;
use crate::cluster::coordinator::cross_core::{OtherCores, Standing};
use crate::command::Item;
use crate::engine::Engine;
use crate::engine::direct::{self, Attempt, Exposed, Lookup, Reader, Standpoint};
use crate::key::Key;
use crate::limits::BATCH_COMMANDS_MAX;
use crate::routing::{Routes, ShardId, Ticket};
use crate::runtime::shared::Shared;
use crate::runtime::shared::core_set::CoreSet;
use crate::runtime::shared::requests::{ChannelRequest, ControlRequest, OwnedControl};
use crate::time::Timestamp;

/// `--crossing`: the most that a core may do for a key of another core.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Crossing {
    /// Send a message.
    Hop,
    /// Read its item directly.
    Read,
    /// That, and execute commands on an engine that is offered.
    #[default]
    Borrow,
}

/// One core's access to the shards of the others.
pub(crate) struct Access {
    id: ShardId,
    shards: Arc<[OnceLock<Arc<Exposed>>]>,
    engines: Offers,
    reader: Reader,
    /// The reads of one command, from `finish_more` to `end_reads`.
    reads: Vec<Read>,
    /// `None` before `open`.
    outbox: Option<Outbox>,
    /// The cores borrow each other's engines.
    borrows: bool,
    leading: Leading,
    /// The memory for the next reply of a request on locked engines.
    pub reply: Vec<u8>,
    /// Cores whose engines need a turn after a loan.
    pub(super) to_wake: CoreSet,
    pub counts: AccessCounts,
}

/// The queues to the threads that tell clients of changed keys.
pub(crate) struct Outbox {
    pub shared: Arc<Shared>,
    pub channels: Sender<ControlRequest>,
    pub together: Sender<ControlRequest>,
    pub routes: Routes,
}

/// Requests for keys of other cores that needed no message, since the start.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AccessCounts {
    pub read: u64,
    pub borrowed: u64,
    /// Turns that this core has taken for sleeping cores of a ring.
    pub visits: u64,
}

struct Read {
    core: ShardId,
    attempt: Attempt,
}

/// The keys of a batch whose index lines in other shards are on their way into the cache.
#[derive(Default)]
pub(crate) struct ForeignPrefetch(ArrayVec<Probe, BATCH_COMMANDS_MAX>);

/// A key whose index line in another shard is on its way into the cache.
#[derive(Clone, Copy)]
pub(crate) struct Probe {
    core: ShardId,
    hash: u64,
}

/// The other shards, for the commands of one frame of another node.
pub(crate) struct ReadsForPeers<'a> {
    pub access: &'a mut Access,
    pub standpoint: Standpoint,
}

/// Another core's engine, until this is dropped.
pub(crate) struct Borrowed<'a> {
    visit: Visit<'a>,
    core: ShardId,
    outbox: &'a Outbox,
    to_wake: &'a mut CoreSet,
}

impl Crossing {
    pub const NAMES: [&str; 3] = ["hop", "read", "borrow"];

    pub fn named(name: &str) -> Option<Self> {
        [Self::Hop, Self::Read, Self::Borrow].into_iter().find(|crossing| crossing.name() == name)
    }

    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }
}

impl Access {
    /// The access of each core of a node.
    pub(super) fn of_node(cores: usize, engines: Offers) -> impl Iterator<Item = Self> {
        let shards: Arc<[_]> = (0..cores).map(|_| OnceLock::new()).collect();
        (0..cores as u16).map(move |id| Self {
            id: ShardId(id),
            shards: shards.clone(),
            engines: engines.clone(),
            reader: Reader::default(),
            reads: Vec::new(),
            outbox: None,
            borrows: false,
            leading: Leading::default(),
            reply: Vec::new(),
            to_wake: CoreSet::default(),
            counts: AccessCounts::default(),
        })
    }

    /// Opens this core's engine to the others, as far as `crossing` allows.
    pub fn open(&mut self, engine: &mut Engine, crossing: Crossing, outbox: Outbox) {
        if self.shards.len() > 1 && crossing != Crossing::Hop {
            self.shards[usize::from(self.id.0)].get_or_init(|| engine.expose());
            self.borrows = crossing == Crossing::Borrow;
        }
        self.outbox = Some(outbox);
    }

    pub fn borrows(&self) -> bool {
        self.borrows
    }

    /// Sends the news of this core's engine, and serves its blocked clients. See `Engine::take_events_told` for `tells_of`.
    pub fn tell_own_news(&mut self, engine: &mut Engine, tells_of: impl Fn(&Event) -> bool) {
        if let Some(outbox) = &self.outbox {
            outbox.tell_news(self.id, engine, tells_of);
            outbox.serve_arrivals(CoreSet::only(self.id.0.into()), engine, &mut self.to_wake);
        }
    }

    /// The memory that direct reads take on this core.
    pub fn bytes(&self) -> usize {
        self.reader.bytes() + self.reads.capacity() * size_of::<Read>() + Exposed::TABLES_BYTES
    }

    /// Runs a system call, during which others may borrow this core's engine.
    #[inline]
    pub fn offering<R>(&mut self, engine: &mut Engine, call: impl FnOnce() -> R) -> R {
        self.leading.resign(&self.engines.lead);
        if !(self.borrows && (engine.may_be_offered() || engine.is_frozen())) {
            return call();
        }
        // SAFETY: only the one `Access` with this id offers here, and it is borrowed uniquely.
        unsafe { self.engines.of(self.id).during(engine, || self.engines.turnstile(self.id).answer_around(call)) }
    }

    /// Whether another core waits for this one's engine.
    #[inline]
    pub fn is_asked(&self) -> bool {
        self.engines.turnstile(self.id).is_asked()
    }

    /// Runs `work` with the engines of these cores locked. `engine` is this core's own. `None` if an owner has not answered in time.
    pub fn with_locks<R>(&mut self, engine: &mut Engine, cores: CoreSet, work: impl FnOnce(&mut Locks<'_>) -> R) -> Option<R> {
        let Self { id, engines, outbox: Some(outbox), to_wake, leading, .. } = self else { return None };
        let lock_and_work = || {
            // A block, because `drop` would copy these kilobytes.
            let result = {
                let mut locks = Locks::new(engines, outbox, *id, cores, to_wake);
                locks.acquire(leading).then(|| work(&mut locks))
            };
            leading.end_request(&engines.lead);
            result
        };
        // SAFETY: as in `offering`.
        unsafe { engines.of(*id).during(engine, || engines.turnstile(*id).answer_around(lock_and_work)) }
    }

    /// Runs `work` while nobody can use the engines of those of these cores that are offered and `is_meant`. Passes it their set.
    pub fn holding<R>(
        &self,
        cores: impl Iterator<Item = usize>,
        is_meant: impl Fn(usize, &Engine) -> bool,
        work: impl FnOnce(CoreSet) -> R,
    ) -> R {
        let mut held = CoreSet::default();
        let hold = |core: usize| {
            let visit = self.engines.begin(ShardId(core as u16))?;
            (!visit.peek().is_frozen() && is_meant(core, visit.peek())).then(|| held.insert(core)).map(|()| visit)
        };
        let _visits: Vec<Visit<'_>> = cores.filter_map(hold).collect();
        work(held)
    }

    /// See [`Reader::get`].
    #[inline(always)]
    pub fn read(&mut self, core: ShardId, key: &Key<'_>, standpoint: Standpoint) -> Option<Option<Item<'_>>> {
        let found = self.reader.get(self.shards[usize::from(core.0)].get()?, key, standpoint)?;
        self.counts.read += 1;
        Some(found)
    }

    /// As `read`, for a key that was looked up on this core.
    #[inline(always)]
    pub fn finish(
        &mut self,
        core: ShardId,
        lookup: &Lookup,
        key: &Key<'_>,
        standpoint: Standpoint,
    ) -> Option<Option<Item<'_>>> {
        let found = self.reader.finish(self.shards[usize::from(core.0)].get()?, lookup, key, standpoint)?;
        self.counts.read += 1;
        Some(found)
    }

    /// As `finish` for one of several keys, and not counted.
    #[inline(always)]
    pub fn finish_more(
        &mut self,
        core: ShardId,
        lookup: &Lookup,
        key: &Key<'_>,
        standpoint: Standpoint,
    ) -> Option<Option<Item<'_>>> {
        self.reads.push(Read { core, attempt: lookup.attempt });
        self.reader.finish(self.shards[usize::from(core.0)].get()?, lookup, key, standpoint)
    }

    /// See [`direct::guess_copied_bytes`].
    pub fn guess_copied_bytes(&self, core: ShardId, key: &Key<'_>) -> Option<usize> {
        direct::guess_copied_bytes(self.shards[usize::from(core.0)].get()?, key)
    }

    /// Whether all their cores are quiet, and the items are unchanged after that.
    #[inline]
    pub fn end_reads(&mut self, is_quiet: impl Fn(ShardId) -> bool) -> bool {
        let are_quiet = self.reads.iter().all(|read| is_quiet(read.core));
        let shard = |read: &Read| self.shards[usize::from(read.core.0)].get();
        self.reads.drain(..).all(|read| are_quiet && shard(&read).is_some_and(|shard| read.attempt.is_valid(shard)))
    }

    /// The engine of a core, if it is offered.
    #[inline]
    pub fn borrow(&mut self, core: ShardId, now: Timestamp) -> Option<Borrowed<'_>> {
        let mut borrowed = self.begin_loan(core)?;
        borrowed.engine().count_uses(now);
        Some(borrowed)
    }

    /// As `borrow`, for one plain request on this key.
    #[inline]
    pub fn borrow_for(&mut self, core: ShardId, key: &Key<'_>, now: Timestamp) -> Option<Borrowed<'_>> {
        let mut borrowed = self.begin_loan(core)?;
        borrowed.engine().count_uses_before(key, now);
        Some(borrowed)
    }

    #[inline(always)]
    fn begin_loan(&mut self, core: ShardId) -> Option<Borrowed<'_>> {
        let (outbox, mut visit) = (self.outbox.as_ref().filter(|_| self.borrows)?, self.engines.begin(core)?);
        visit.engine().may_be_borrowed().then(|| Borrowed { visit, core, outbox, to_wake: &mut self.to_wake })
    }

    /// Asks the cache for the index line of a key of another core. `None` if that core is not read directly.
    #[inline(always)]
    pub fn prefetch_line(&self, core: ShardId, key: &Key<'_>) -> Option<Probe> {
        Some(Probe { core, hash: direct::prefetch_line(self.shards[usize::from(core.0)].get()?, key) })
    }

    /// Searches that line, and asks the cache for the item. `None` while the key may be changing.
    #[inline(always)]
    pub fn look_up(&self, probe: Probe) -> Option<Lookup> {
        Lookup::ahead(self.shards[usize::from(probe.core.0)].get()?, probe.hash)
    }
}

impl OtherCores for ReadsForPeers<'_> {
    #[inline]
    fn standing(&self, core: ShardId) -> Option<Standing> {
        let shard = self.access.shards[usize::from(core.0)].get()?;
        Some(Standing { view: shard.view()?, fence: shard.fence(), peers_up_until: shard.peers_up_until() })
    }

    fn prefetch(&self, keys: &mut dyn Iterator<Item = (ShardId, &Key<'_>)>) {
        let mut prefetch = ForeignPrefetch::default();
        keys.take(BATCH_COMMANDS_MAX).for_each(|(core, key)| prefetch.add(self.access, core, key));
        prefetch.prefetch_items(self.access);
    }

    fn read(&mut self, core: ShardId, key: &Key<'_>) -> Option<Option<Item<'_>>> {
        self.access.reader.get(self.access.shards[usize::from(core.0)].get()?, key, self.standpoint)
    }
}

impl ForeignPrefetch {
    /// Asks the cache for the index line of a key of another core.
    #[inline(always)]
    pub fn add(&mut self, access: &Access, core: ShardId, key: &Key<'_>) {
        self.0.extend(access.prefetch_line(core, key));
    }

    /// Asks the cache for the items that those lines point to.
    #[inline]
    pub fn prefetch_items(&self, access: &Access) {
        self.0.iter().for_each(|&probe| _ = access.look_up(probe));
    }
}

impl Borrowed<'_> {
    #[inline]
    pub fn engine(&mut self) -> &mut Engine {
        self.visit.engine()
    }
}

impl Outbox {
    /// Sends an engine's events and invalidations. A borrower does so before its loan ends, so that the events of a key keep their order, and precede the
    /// writer's reply.
    #[cold]
    pub(super) fn tell_news(&self, core: ShardId, engine: &mut Engine, tells_of: impl Fn(&Event) -> bool) {
        take_news(engine, tells_of).into_iter().for_each(|control| self.send(core, control));
    }

    /// Sends the events and messages of a request that has run on the engines of these cores.
    pub(super) fn tell_events(&self, core: ShardId, cores: CoreSet, events: Vec<Event>) {
        if !events.is_empty() {
            let control = OwnedControl::Channels(ChannelRequest::Events { events });
            self.shared.tell_channels(&self.channels, cores, ControlRequest::internal(core, Ticket::NOBODY, control));
        }
    }

    /// Sends news of the engine of `core`.
    pub(super) fn send(&self, core: ShardId, control: OwnedControl) {
        let request = ControlRequest::internal(core, Ticket::NOBODY, control);
        match request.control {
            // The queue closes only when the node ends.
            OwnedControl::Together(_) => _ = self.together.send(request),
            _ => self.shared.tell_channels(&self.channels, CoreSet::only(core.0.into()), request),
        }
    }
}

impl Drop for Borrowed<'_> {
    #[inline]
    fn drop(&mut self) {
        if self.engine().has_news() {
            self.outbox.tell_news(self.core, self.visit.engine(), |_| true);
            self.outbox.serve_arrivals(CoreSet::only(self.core.0.into()), self.visit.engine(), self.to_wake);
        }
        self.engine().publish_writes();
        if self.visit.leave_work() {
            self.to_wake.insert(self.core.0.into());
        }
    }
}
