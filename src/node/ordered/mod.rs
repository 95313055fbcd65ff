//! The ordered keyspace as a part of the node: its start and its stop.
//!
//! Lives here: these two. Not here: its figures (`figures`), who looks at them (`watch`), orders (`ring::ordered`),
//! the thread's work (`runtime::ordered`), the options (`options`).

pub(super) mod figures;
pub(super) mod ring;
pub(super) mod watch;

use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

pub(super) mod folder;

pub(super) use self::folder::check_unwanted;
use self::folder::{Opened, Opener};
use self::watch::Watch;
use super::control::Cores;
use super::disk::state::Membership;
use super::disk::voter::Owner;
use super::options::ordered::OrderedOptions;
use super::options::{Config, Options};
use super::ring::RingPlan;
use super::ring::members::RingState;
use super::start::StartError;
use crate::call::Registry;
use crate::engine::Engine;
use crate::limits;
use crate::ordered::{self, Keyspace, Node};
use crate::placement::NodeId;
use crate::runtime::ordered::thread::{Furnish, Thread};
use crate::runtime::ordered::{Inbox, Ordered};
use crate::runtime::shared::Shared;
use crate::sync::lock;

/// A keyspace that takes requests already, and has no thread yet.
pub(super) struct Prepared {
    options: OrderedOptions,
    inbox: Inbox,
    id: NodeId,
    opened: Opened,
}

/// Its threads. They may start late, when a running ring gets its first ordered database.
#[derive(Default)]
pub(super) struct Threads(Mutex<Running>);

#[derive(Default)]
struct Running {
    keyspace: Option<JoinHandle<()>>,
    watch: Option<Watch>,
    /// The node stops, so no thread may start.
    is_closed: bool,
}

/// Opens the folder, before the cores load: a refusal must not cost the items of a memory file. `None` without an ordered database.
pub(super) fn prepare(config: &Config, plan: Option<&RingPlan>, shared: &Arc<Shared>) -> Result<Option<Prepared>, StartError> {
    let options = config.ordered.clone();
    if !options.keys.is_on() {
        return Ok(None);
    }
    let id = NodeId::new(plan.map_or("alone", |plan| &plan.setup.identity.id)).map_err(|why| StartError(why.to_string()))?;
    let mut own = Owner::new(random()?, id.as_str(), Membership::of(plan));
    own.together = options.keys.together().collect();
    let opener = Opener {
        own,
        is_alone: plan.is_none_or(|plan| plan.view.is_none()),
        allows_loss: config.disk.allows_loss,
        memory_bytes: options.memory_bytes,
        added: options.added.clone(),
    };
    let opened = folder::open(config.options.data_dir.as_deref(), opener, shared).map_err(StartError)?;
    let (handle, inbox) = Ordered::new(options.wishes).map_err(StartError::no_thread)?;
    _ = shared.services.ordered.set(handle);
    Ok(Some(Prepared { options, inbox, id, opened }))
}

impl Prepared {
    fn start(
        self,
        cores: &Cores,
        node: &Options,
        plan: Option<&RingPlan>,
        registry: &'static Registry,
    ) -> Result<JoinHandle<()>, StartError> {
        let (Self { options, inbox, id, opened }, Cores { inboxes, shared }) = (self, cores.clone());
        ring::enter(&shared, &id, plan, registry, options.memory_bytes);
        let (item_bytes_max, origin) = (node.item_bytes_max.min(limits::ORDERED_ITEM_BYTES_MAX as u32), random()?);
        let Opened { voter, restored, disk, folder } = opened;
        let (ready, started) = crossbeam_channel::bounded(1);
        let run = move || {
            let (numbers, scripts) = (shared.databases, shared.services.scripts.clone());
            let furnish: Furnish = Arc::new(move |engine: &mut Engine| {
                engine.serve(registry);
                engine.number(numbers);
                // `--ordered_memory` is the only bound: a backlog is often one list.
                engine.limit_collections(Some(100));
                engine.share_scripts(scripts.clone());
            });
            let (memory_bytes, copies, own_furnish) = (options.memory_bytes, options.keys.copies, furnish.clone());
            let options = ordered::Options {
                memory_bytes,
                item_bytes_max,
                has_disk: disk.is_some(),
                ..ordered::Options::new(Node::of(&id), (voter, origin), move |engine| own_furnish(engine))
            };
            let (now, at) = shared.clock.read();
            match Keyspace::new(options, restored, now, at) {
                Ok(keyspace) => {
                    let mut thread = Thread::new(keyspace, furnish, inbox, shared, inboxes);
                    (thread.disk, thread.copies) = (disk, copies);
                    _ = ready.send(Ok(()));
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
        Ok(thread)
    }
}

impl Threads {
    pub fn start(
        &self,
        prepared: Prepared,
        cores: &Cores,
        published: &Arc<RingState>,
        (node, plan): (&Options, Option<&RingPlan>),
        registry: &'static Registry,
    ) -> Result<(), StartError> {
        let mut running = lock(&self.0);
        if !running.is_closed {
            running.keyspace = Some(prepared.start(cores, node, plan, registry)?);
            running.watch = Watch::start(cores, published)?;
        }
        Ok(())
    }

    /// Starts them on a running node. If its folder cannot be used, the node votes without a disk, as one without `--data_dir` does.
    pub fn add(
        &self,
        config: &Config,
        plan: &RingPlan,
        cores: &Cores,
        published: &Arc<RingState>,
        registry: &'static Registry,
    ) {
        let prepared = prepare(config, Some(plan), &cores.shared).or_else(|StartError(why)| {
            log::error!("this node keeps ordered keys only in memory until it starts again: {why}");
            let mut config = config.clone();
            config.options.data_dir = None;
            prepare(&config, Some(plan), &cores.shared)
        });
        let start = |prepared| self.start(prepared, cores, published, (&config.options, Some(plan)), registry);
        if let Err(StartError(why)) = prepared.and_then(|prepared| prepared.map_or(Ok(()), start)) {
            log::error!("this node cannot serve the ring's new ordered database until it starts again: {why}");
        }
    }

    /// The first step of a stop.
    pub fn stop_watching(&self) {
        let mut running = lock(&self.0);
        running.is_closed = true;
        running.watch.take().into_iter().for_each(Watch::stop);
    }

    /// When the cores have ended.
    pub fn stop(&self, shared: &Shared) {
        shared.services.ordered.get().into_iter().for_each(|ordered| ordered.order(|thread| thread.is_ending = true));
        lock(&self.0).keyspace.take().into_iter().for_each(|thread| _ = thread.join());
    }
}

/// An id that is not 0.
fn random() -> Result<u64, StartError> {
    getrandom::u64()
        .map(|number| number.max(1))
        .map_err(|error| StartError(format!("the system gives no random numbers: {error}.")))
}
