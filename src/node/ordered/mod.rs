//! The ordered keyspace as a part of the node: its start and its stop.
//!
//! Lives here: these two. Not here: its figures (`figures`), who looks at them (`watch`), orders (`ring::ordered`),
//! the thread's work (`runtime::ordered`), the options (`options`).

pub(super) mod figures;
pub(super) mod ring;
pub(super) mod watch;

use std::sync::Arc;
use std::thread::JoinHandle;

pub(super) mod folder;

pub(super) use self::folder::check_unwanted;
use self::folder::{Opened, Opener};
use super::control::Cores;
use super::disk::state::Membership;
use super::disk::voter::Owner;
use super::options::ordered::OrderedOptions;
use super::options::{Config, Options};
use super::ring::RingPlan;
use super::start::StartError;
use crate::call::Registry;
use crate::engine::Engine;
use crate::limits;
use crate::ordered::{self, Keyspace, Node};
use crate::placement::NodeId;
use crate::runtime::ordered::thread::Thread;
use crate::runtime::ordered::{Inbox, Ordered};
use crate::runtime::shared::Shared;

/// A keyspace that takes requests already, and has no thread yet.
pub(super) struct Prepared {
    options: OrderedOptions,
    inbox: Inbox,
    id: NodeId,
    opened: Opened,
    /// `--collection_memory`, if it raises the default of an eighth.
    collection_percent: Option<u8>,
}

/// Its thread.
pub(super) struct Running(JoinHandle<()>);

/// Opens the folder, before the cores load: a refusal must not cost the items of a memory file. `None` without an ordered database.
pub(super) fn prepare(config: &Config, plan: Option<&RingPlan>, shared: &Arc<Shared>) -> Result<Option<Prepared>, StartError> {
    let options = config.ordered.clone();
    if !options.keys.is_on() {
        return Ok(None);
    }
    let (handle, inbox) = Ordered::new(options.wishes).map_err(StartError::no_thread)?;
    _ = shared.services.ordered.set(handle);
    let id = NodeId::new(plan.map_or("alone", |plan| &plan.setup.identity.id)).map_err(|why| StartError(why.to_string()))?;
    let mut own = Owner::new(random()?, id.as_str(), Membership::of(plan));
    own.together = options.keys.together().collect();
    let opener = Opener {
        own,
        is_alone: plan.is_none_or(|plan| plan.view.is_none()),
        allows_loss: config.disk.allows_loss,
        memory_bytes: options.memory_bytes,
    };
    let opened = folder::open(config.options.data_dir.as_deref(), opener, shared).map_err(StartError)?;
    let collection_percent = config.redis.collection_percent.filter(|percent| *percent > 100 / 8);
    Ok(Some(Prepared { options, inbox, id, opened, collection_percent }))
}

impl Prepared {
    pub fn start(
        self,
        cores: &Cores,
        node: &Options,
        plan: Option<&RingPlan>,
        registry: &'static Registry,
    ) -> Result<Running, StartError> {
        let (Self { options, inbox, id, opened, collection_percent }, Cores { inboxes, shared }) = (self, cores.clone());
        ring::enter(&shared, &id, plan, registry, options.memory_bytes);
        let (item_bytes_max, origin) = (node.item_bytes_max.min(limits::ORDERED_ITEM_BYTES_MAX as u32), random()?);
        let Opened { voter, restored, disk, folder } = opened;
        let (ready, started) = crossbeam_channel::bounded(1);
        let run = move || {
            let (numbers, scripts) = (shared.databases, shared.services.scripts.clone());
            let furnish = move |engine: &mut Engine| {
                engine.serve(registry);
                engine.number(numbers);
                engine.limit_collections(collection_percent);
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
                    if let Some((end, folder)) = thread.run().zip(folder) {
                        folder.close(end);
                    }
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
