//! The clients that want invalidations of changed keys: `CLIENT TRACKING`, for all cores of a node.
//!
//! ```text
//!   CLIENT TRACKING ON --> this thread --> all cores: remember who reads, and which prefixes count
//!   a core: k has changed, these have read it --> this thread --> the cores of those clients --> their sockets
//! ```
//!
//! Each core remembers who has read its own keys, in the order in which they are read and written: so nothing that changes behind a read is
//! missed, whichever core the client is on. A key is told once, until it is read again.
//!
//! Lives here: who is told, and in whose place. Not here: who has read what (`engine`), how it is said (`runtime::connection::redis::tracking`).

use std::collections::{BTreeSet, HashMap};

use crate::call::batch::{self, Batch};
use crate::call::{Answer, Protocol, Registry};
use crate::engine::{Invalidated, Wanted};
use crate::key::KeyName;
use crate::node::control::Cores;
use crate::routing::{Reader, Routes, Ticket};
use crate::runtime::connection::redis::tracking::{self, NO_CLIENT};
use crate::runtime::core::{Core, ToCore};
use crate::runtime::shared::broker::Push;
use crate::runtime::shared::requests::Tracking;

/// The clients that want to hear.
pub(crate) struct Trackers {
    cores: Cores,
    clients: HashMap<Reader, Tracker, ahash::RandomState>,
    /// Those that hear of prefixes.
    broadcasts: Vec<Reader>,
    /// `tracking-table-max-keys`.
    keys_max: usize,
}

struct Tracker {
    /// Its socket: by this, cores tell who has written.
    descriptor: i32,
    /// The connection that receives its invalidations.
    target: Option<Reader>,
    skips_own: bool,
    prefixes: Vec<Box<[u8]>>,
}

type Names = Vec<Box<[u8]>>;

impl Trackers {
    pub fn new(cores: Cores) -> Self {
        Self { cores, clients: HashMap::default(), broadcasts: Vec::new(), keys_max: KEYS_MAX }
    }

    /// A client wants to hear of keys, and is answered once all cores know.
    pub fn add(&mut self, reader: Reader, ticket: Ticket, tracking: Tracking) {
        let target = match tracking.redirect {
            0 => Ok(None),
            id => self.cores.ask(move |core| find(core, id)).into_iter().flatten().next().map(Some).ok_or(NO_CLIENT),
        };
        let mut bytes = Vec::new();
        let mut answer = Answer::new(&mut bytes, Protocol::Resp2);
        match target {
            Err(line) => answer.error(line),
            Ok(target) => {
                let Tracking { skips_own, ref prefixes, is_broadcast, .. } = tracking;
                let prefixes = prefixes.clone();
                self.clients.insert(reader, Tracker { descriptor: ticket.descriptor, target, skips_own, prefixes });
                self.broadcasts.retain(|other| *other != reader);
                self.broadcasts.extend(is_broadcast.then_some(reader));
                self.tell_cores();
                self.cores.send(reader.0.0.into(), ToCore::Run(Box::new(move |core| core.track(reader, tracking))));
                answer.ok();
            }
        }
        self.cores.send(reader.0.0.into(), ToCore::Answer { ticket, bytes, close: false });
    }

    /// A client has gone, or wants to hear of nothing any more.
    pub fn remove(&mut self, reader: Reader) {
        if self.clients.remove(&reader).is_some() {
            self.broadcasts.retain(|other| *other != reader);
            self.tell_cores();
        }
    }

    /// How many keys are remembered from now on, on all cores together.
    pub fn remember(&mut self, keys_max: usize) {
        self.keys_max = if keys_max == 0 { usize::MAX } else { keys_max };
        self.tell_cores();
    }

    /// Tells all cores what is to be remembered, and waits until they know.
    fn tell_cores(&self) {
        let prefixes: BTreeSet<_> = self.clients.values().flat_map(|tracker| &tracker.prefixes).cloned().collect();
        let wanted = Wanted {
            reads: self.clients.len() > self.broadcasts.len(),
            prefixes: prefixes.into_iter().collect(),
            keys_max: self.keys_max.div_ceil(self.cores.inboxes.len().max(1)),
        };
        let asks_writers = self.clients.values().any(|tracker| tracker.skips_own);
        self.cores.tell_all(move |core| {
            core.context.shard.engine.track(&wanted);
            core.context.shard.observer.ask_writers(asks_writers);
        });
    }

    /// Tells who must know that keys have changed.
    pub fn tell(&self, changes: Vec<Invalidated>) {
        let mut broadcast: HashMap<(Reader, &[u8]), BTreeSet<&[u8]>> = HashMap::new();
        for Invalidated { key, readers, writer } in &changes {
            let is_own = |tracker: &Tracker| tracker.skips_own && tracker.descriptor == *writer;
            for reader in readers {
                // A client that has gone over to prefixes hears of the key by those.
                if let Some(tracker) =
                    self.clients.get(reader).filter(|tracker| !is_own(tracker) && tracker.prefixes.is_empty())
                {
                    self.send(*reader, tracker.target, Some(vec![key.name.clone()]));
                }
            }
            for reader in &self.broadcasts {
                let tracker = self.clients.get(reader).filter(|tracker| !is_own(tracker));
                let prefix = tracker.and_then(|tracker| tracker.prefixes.iter().find(|prefix| key.name.starts_with(prefix)));
                if let Some(prefix) = prefix {
                    broadcast.entry((*reader, prefix)).or_default().insert(&key.name);
                }
            }
        }
        for ((reader, _), names) in broadcast {
            let target = self.clients.get(&reader).and_then(|tracker| tracker.target);
            self.send(reader, target, Some(names.into_iter().map(Box::from).collect()));
        }
    }

    /// Tells everybody that everything may have changed.
    pub fn tell_all(&self) {
        if self.clients.is_empty() {
            return;
        }
        // Readers from now on are remembered anew; the message invalidates all earlier reads.
        self.cores.tell_all(|core| core.context.shard.engine.forget_readers());
        self.clients.iter().for_each(|(reader, tracker)| self.send(*reader, tracker.target, None));
        for &reader in &self.broadcasts {
            self.cores.send(reader.0.0.into(), ToCore::Run(Box::new(move |core| close_in_ring(core, reader))));
        }
    }

    fn send(&self, reader: Reader, target: Option<Reader>, names: Option<Names>) {
        let (hearer, shared) = (target.unwrap_or(reader), &self.cores.shared);
        if shared
            .services
            .channels
            .broker
            .push(hearer, Push::Invalidation { keys: names, redirected_from: target.map(|_| reader) })
        {
            shared.cores[usize::from(hearer.0.0)].ring_doorbell();
        }
    }

    /// Tells a client that nobody hears for it any more.
    pub fn lose_redirect(&self, reader: Reader) {
        self.cores.send(reader.0.0.into(), ToCore::Run(Box::new(move |core| core.lose_redirect(reader))));
    }
}

/// Has the keys of the tracked commands of a batch watched in a ring: each by the core over which the caller reads it next.
pub(super) fn watch_batch(cores: &Cores, registry: &Registry, routes: &Routes, batch: &Batch, reader: Reader) {
    for (call, words) in batch::calls(&batch.bytes).filter(|(call, _)| call.is_tracked) {
        _ = batch::each_key(registry, call, words, |database, name| {
            let key = KeyName { database, name: name.into() };
            let core = routes.core_of(key.routing_hash()).0.into();
            let watch = move |core: &mut Core| tracking::watch_key(&mut core.context, key.database, &key.name, reader);
            cores.send(core, ToCore::Run(Box::new(watch)));
        });
    }
}

/// Closes a client that hears of prefixes, if its standalone node has become part of a ring: it would wait in vain.
fn close_in_ring(core: &mut Core, reader: Reader) {
    if core.context.shard.cluster.is_some() && core.connection_of(reader).is_some() {
        core.dismiss(reader.1);
    }
}

/// The client with this number on a core, which it does not leave from now on.
fn find(core: &mut Core, id: u64) -> Option<Reader> {
    let own = core.id();
    let (place, connection) = core.connections.iter_mut().find(|(_, connection)| connection.identity.id == id)?;
    connection.identity.is_target = true;
    Some((own, place as u32, connection.generation))
}

/// Keys that are remembered unless somebody says otherwise: as in Redis.
pub const KEYS_MAX: usize = 1_000_000;
