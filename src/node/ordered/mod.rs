//! The ordered keyspace as a part of the node: its start and its stop.
//!
//! Lives here: these two. Not here: its figures (`figures`), who looks at them (`watch`), orders (`ring::groups`),
//! the thread's work (`runtime::ordered`), the options (`options`).

pub(super) mod figures;
pub(super) mod ring;
pub(super) mod watch;

use std::thread::JoinHandle;

mod folder;

use self::folder::Owner;
pub(super) use self::folder::check_unwanted;
use super::control::Cores;
use super::disk::state::Membership;
use super::options::Options;
use super::options::ordered::OrderedOptions;
use super::ring::RingPlan;
use super::start::StartError;
use crate::call::Registry;
use crate::engine::Engine;
use crate::ordered::{self, Keyspace, Node};
use crate::placement::NodeId;
use crate::runtime::mesh::Shared;
use crate::runtime::ordered::thread::Thread;
use crate::runtime::ordered::{Inbox, Ordered};

/// A keyspace that takes requests already, and has no thread yet.
pub(super) struct Prepared {
    options: OrderedOptions,
    inbox: Inbox,
}

/// Its thread.
pub(super) struct Running(JoinHandle<()>);

/// Before the cores listen. `None` without an ordered database.
pub(super) fn prepare(options: OrderedOptions, shared: &Shared) -> Result<Option<Prepared>, StartError> {
    if !options.keys.is_on() {
        return Ok(None);
    }
    let (handle, inbox) = Ordered::new(options.wishes).map_err(StartError::no_thread)?;
    _ = shared.services.ordered.set(handle);
    Ok(Some(Prepared { options, inbox }))
}

impl Prepared {
    pub fn start(
        self,
        cores: &Cores,
        node: &Options,
        plan: Option<&RingPlan>,
        registry: &'static Registry,
    ) -> Result<Running, StartError> {
        let (Self { options, inbox }, Cores { inboxes, shared }) = (self, cores.clone());
        let id =
            NodeId::new(plan.map_or("alone", |plan| &plan.setup.identity.id)).map_err(|why| StartError(why.to_string()))?;
        shared.services.ordered.get().inspect(|ordered| ring::enter(ordered, &id, plan, registry, options.memory_bytes));
        let view = plan.and_then(|plan| plan.view.as_deref());
        let (item_bytes_max, origin) = (node.item_bytes_max, random()?);
        let own = Owner { voter: random()?, node: id.as_str().into(), membership: Membership::of(plan) };
        let saved = folder::open(node.data_dir.as_deref(), own, view.is_none(), options.memory_bytes, &shared);
        let folder::Opened { voter, restored, disk, lock } = saved.map_err(StartError)?;
        let (ready, started) = crossbeam_channel::bounded(1);
        let run = move || {
            let (numbers, scripts) = (shared.databases, shared.services.scripts.clone());
            let furnish = move |engine: &mut Engine| {
                engine.serve(registry);
                engine.number(numbers);
                engine.share_scripts(scripts.clone());
            };
            let memory_bytes = options.memory_bytes;
            let options = ordered::Options {
                memory_bytes,
                item_bytes_max,
                has_disk: disk.is_some(),
                ..ordered::Options::new(Node::of(&id), (voter, origin), furnish)
            };
            let (now, at) = shared.clock.read();
            match Keyspace::new(options, restored, now, at) {
                Ok(keyspace) => {
                    _ = ready.send(Ok(()));
                    let mut thread = Thread::new(keyspace, inbox, shared, inboxes);
                    thread.disk = disk;
                    thread.run();
                    drop(lock);
                }
                Err(error) => {
                    _ = ready.send(Err(StartError(format!("--ordered_memory cannot be mapped ({error}); lower it."))))
                }
            }
        };
        let thread = std::thread::Builder::new().name("pbcache-ordered".into()).spawn(run).map_err(StartError::no_thread)?;
        started.recv().unwrap_or_else(|_| Err(StartError("the ordered keyspace did not start; the log tells why.".into())))?;
        Ok(Running(thread))
    }
}

impl Running {
    /// When the cores have ended.
    pub fn stop(self, shared: &Shared) {
        shared.services.ordered.get().into_iter().for_each(|ordered| ordered.order(|thread| thread.is_ending = true));
        _ = self.0.join();
    }
}

/// An id that is not 0.
fn random() -> Result<u64, StartError> {
    getrandom::u64()
        .map(|number| number.max(1))
        .map_err(|error| StartError(format!("the system gives no random numbers: {error}.")))
}
