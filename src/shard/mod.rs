//! The state that one core owns: its part of the ring, its items, its counters. Pure: no I/O, no clock.
//!
//! ```text
//!   command --> route --+-- Here     -> execute -> Reply (counted)
//!                       +-- Core(k)  -> the runtime sends it over the link to core k
//!                       +-- in a ring: `Turn`, which may ask and tell other nodes before it answers
//! ```
//!
//! Lives here: routing and local execution; the way to a disk and back (`disk`); answers that wait for an upstream (`upstream`)
//! or for a cold value (`flash`).
//! Not here: how a command travels (`runtime::mesh::record`), protocols, sockets.

use crate::cluster::{Cluster, Turn};
use crate::command::{Command, Reply};
use crate::engine::Engine;
use crate::key::Key;
use crate::metrics::Counters;
use crate::observe::events::{Batch, Kinds};
use crate::observe::{Client, ItemBefore, Observer};
#[doc(hidden)] // also their paths in an earlier release: see `compat`
pub use crate::routing::{Place, Routes, ShardId};
use crate::time::{Monotonic, Timestamp};

mod disk;
pub(crate) mod flash;
pub(crate) mod replay;
pub(crate) mod upstream;

pub use disk::{Disk, LoadError, Loaded, Loader, Saver};
pub(crate) use disk::{LastStubs, Role};

old_paths!(shard);

/// One core's items, counters and view of who owns what.
pub struct Shard {
    /// Which core this is.
    pub id: ShardId,
    /// The items.
    pub engine: Engine,
    /// The counters since the start.
    pub counters: Counters,
    /// Records commands for the clients that have asked to observe them.
    pub observer: Observer,
    /// Which core owns which key.
    pub routes: Routes,
    /// Its part of a ring of nodes; `None` on a standalone node.
    pub cluster: Option<Box<Cluster>>,
}

impl Shard {
    /// A shard without items.
    pub fn new(id: ShardId, routes: Routes, engine: Engine) -> Self {
        Self { id, engine, counters: Counters::default(), observer: Observer::default(), routes, cluster: None }
    }

    /// Where the key with this routing hash lives. About 2 ns.
    #[inline]
    pub fn route(&self, hash: u64) -> Place {
        match self.routes.core_of(hash) {
            core if core == self.id => Place::Here,
            core => Place::Core(core),
        }
    }

    /// Lets the engine fetch what commands on these keys will need, as far as they are its own.
    #[inline]
    pub fn prepare<'k>(&mut self, keys: impl Iterator<Item = &'k Key<'k>>) {
        let Self { engine, routes, id, .. } = self;
        engine.prepare(keys.filter(|key| routes.core_of(key.hash) == *id));
    }

    /// Everything of this core at one moment, where it is part of a ring. `at` never goes back.
    #[inline]
    pub fn turn(&mut self, now: Timestamp, at: Monotonic) -> Option<Turn<'_>> {
        let Self { id, engine, counters, observer, routes, cluster } = self;
        cluster.as_deref_mut().map(|cluster| Turn { engine, counters, observer, cluster, core: *id, routes, now, at })
    }

    /// Executes a command on this core's items and counts it. `Reply::Busy` is not counted: the command comes again.
    ///
    /// One way out, so that the reply is written where the caller has it: a copy of one just written stalls on its many small fields.
    #[inline]
    pub fn execute<'s>(&'s mut self, command: &Command<'_>, client: Client, now: Timestamp) -> Reply<'s> {
        let Self { engine, counters, observer, .. } = self;
        let before = observer.is_on().then(|| glance(engine, observer, command, client, now));
        let reply = engine.execute(command, now);
        counters.record(&command.verb, &reply);
        if let Some(before) = before {
            observer.record(command, client, before, &reply, now);
        }
        reply
    }

    /// Notes events of these kinds from now on.
    pub fn watch(&mut self, kinds: Kinds) {
        self.observer.watch(kinds);
        self.engine.watch_evictions(kinds.intersects(Kinds::EVICTIONS));
    }

    /// Takes the events noted so far.
    pub fn take_events(&mut self) -> [Batch; 2] {
        [self.observer.events.take(), self.engine.take_evictions()]
    }
}

/// The state of the item just before an observed command.
#[cold]
fn glance(engine: &mut Engine, observer: &Observer, command: &Command<'_>, client: Client, now: Timestamp) -> ItemBefore {
    engine.set_writer(client.descriptor);
    engine.glance_for(observer, command, now)
}
