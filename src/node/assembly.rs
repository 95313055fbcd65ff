//! A node is put together, in the order of its start.
//!
//! ```text
//!   Config -> preflight -> folder, ring, memory -> one thread per core: all load, then all listen -> threads of the control plane -> Node
//! ```
//!
//! Lives here: the order, and the channels between the threads. Not here: the checks themselves (`start`), the stop (`Node::stop`).

#[cfg(feature = "program")]
pub(super) mod first_import;

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Once};
use std::thread::JoinHandle;

use crossbeam_channel::{Receiver, Sender, bounded, unbounded};

use super::control::rpc::Security;
use super::control::{Action, ControlHandle, Cores, Memory, resolver};
use super::control_thread::Control;
use super::disk::{self, Keeper, MemoryFile, Stage};
use super::options::ordered::OrderedOptions;
use super::options::ring_settings::{self, DatabaseOptions, Named, RingSettings};
use super::options::{Config, Options, pins};
use super::redis::keyspace::Keyspace;
use super::redis::server::cluster::watch::Watch as SlotsWatch;
use super::redis::server::config;
use super::redis::server::sentinel::election::Election;
use super::redis::{RedisState, pubsub, txn};
use super::ring::listed::Listed;
use super::ring::members::{self, Members, RingState};
use super::ring::{self, RingPlan, survey};
use super::ring_settings::Applier;
use super::start::budget::Budget;
use super::start::host::{self, Finding};
use super::start::listeners::Sockets;
use super::start::{StartError, address_space, preflight, process, start_thread, summary, tls};
use super::statistics::Facts;
use super::{Handover, Node, admin, flash, ordered, rpc_server, users};
use crate::arena::Arena;
use crate::call::Registry;
use crate::call::databases::Databases;
use crate::cluster::{Cluster, Restored};
use crate::logging::event;
use crate::observe::Observer;
use crate::routing::{Routes, ShardId};
use crate::runtime::core::cluster::Resolve;
use crate::runtime::core::{CoreDeps, ToCore};
use crate::runtime::io::listener::Listener;
use crate::runtime::mesh::Mesh;
use crate::runtime::os::clock::Clock;
use crate::runtime::shared::backend::Backend;
use crate::runtime::shared::requests::{ControlRequest, MembersRequest};
use crate::runtime::shared::services::Services;
use crate::runtime::shared::{CoreState, Shared};
use crate::runtime::{self, CoreStart, Hooks, IoBackend, Siblings};
use crate::shard::Shard;
use crate::{engine, limits, protocol};

/// Returns when every core listens.
pub(super) fn start(mut config: Config, registry: &'static Registry) -> Result<Node, StartError> {
    let given = complete_config(&mut config)?;
    let (io, users, tls) = (check(&config)?, users::Loaded::read(&config, registry)?, tls::Prepared::load(&config.tls)?);
    let tls = tls.with_second_key(ring::secret::second_key(config.tls.settings.second_secret_file.as_deref())?);
    let upstreams = config.upstreams.prepare(&config.options).map_err(StartError)?;
    let security = ring::security(&config.options, tls.between_nodes())?;
    let check_behind = check_behind(&config, security)?;
    let sockets = Sockets::claim(&mut config)?;
    let (scripts, crossing, jobs) = (config.scripts, config.crossing, std::mem::take(&mut config.jobs.jobs));
    let mut keeper = Keeper::open(config)?;
    let mut admin = admin::prepare_with(&keeper.config().options, tls.of_admin(), sockets.take_probes())?;
    admin.as_mut().map(|admin| admin.show_loading(&keeper.config().options, keeper.persistence())).transpose()?;
    let settings = ring::settings::at_start(keeper.config(), &given, security)?;
    keeper.take_settings(&settings);
    let options = keeper.config().options.clone();
    let (plan, Budget { arena_bytes, reserve_bytes, .. }, in_ring) = plan_ring(keeper.config(), security, &settings.compared)?;
    ring::upstream_rules::check_folders(&upstreams, plan.as_ref(), &options, security)?;
    let arena = map_memory(&options, arena_bytes, &keeper.config().ordered)?;
    let view = plan.as_ref().and_then(|plan| plan.view.clone());
    view.iter().try_for_each(|view| check_behind(view.ring.redundancy()))?;
    let shared = shared(keeper.config(), plan.as_ref());
    disk::open_flash(&mut keeper).map_err(StartError)?.map(|tier| shared.services.storage.flash.set(tier));
    // At once, because the settings of TLS read as their defaults until then.
    let listening = tls.configure(&shared, &options);
    apply_redis_options(keeper.config(), &shared);
    let ordered = ordered::prepare(keeper.config(), plan.as_ref(), &shared)?;
    shared.services.ring.set_may_have_other_ring(plan.as_ref().is_some_and(|plan| plan.expects_call()));
    scripts.apply(&shared.services.scripts.runs);
    keeper.config().jobs.apply(&jobs, &shared, &options);
    shared.services.multi_core.crossing.get_or_init(|| crossing);
    users.install(&shared.services.users, view.is_some())?;
    shared.services.upstreams.start(upstreams).map_err(StartError::no_thread)?;
    let (queues, requests) = queues();
    let (resolver, meet) = plan.as_ref().map(|plan| resolver::start(plan.setup.clone())).transpose()?.unzip();
    // Sessions hold it as long as they live, which nobody knows; there is one in a process.
    let (http, channels_sender) = (Box::leak(Box::new(options.http_rules())), queues.channels.clone());
    let starter = Starter {
        options: &options,
        http,
        registry,
        arena: &arena,
        shared: &shared,
        queues,
        io,
        plan: plan.as_ref(),
        resolver,
    };
    let (inboxes, threads, drained) = starter.start_cores(&mut keeper, &sockets)?;
    let cores = Cores { inboxes, shared };
    let handover =
        Handover { keeper: None, drained, memory_file: keeper.memory_file.take(), flash: keeper.flash.clone(), sockets };
    meet.iter().for_each(|meet| drop(meet.send(cores.clone())));
    let memory = Memory { arena, reserve_bytes };
    let rest = ControlPlane {
        options,
        given,
        settings,
        registry,
        plan,
        in_ring,
        memory,
        keeper,
        ordered,
        admin,
        requests,
        channels_sender,
    };
    rest.complete(cores, threads, handover, listening)
}

/// Adds what the machine and the data folder decide. Returns the ring's settings as the options gave them.
fn complete_config(config: &mut Config) -> Result<Named, StartError> {
    lower_clients(config);
    disk::redis_files::choose_data_dir(config);
    // Wrong values get their own sentences first.
    config::check(config)?;
    let given = ring_settings::given(config);
    ring::settings::of_folder(config, &given)?.configure(config);
    Ok(given)
}

fn apply_redis_options(config: &Config, shared: &Shared) {
    config.redis.sentinel.iter().for_each(|sentinel| _ = shared.services.sentinel.options.set(sentinel.clone()));
    config::guard(config, &shared.services);
    if !config.redis.conf.is_on() {
        shared.clock.keep_lifetimes();
    }
}

fn lower_clients(config: &mut Config) {
    let (wanted, possible) = (config.options.conn_limit, preflight::clients_possible(config));
    if possible < wanted {
        log::warn!(
            "maxclients is lowered from {wanted} to {possible}, because open files are limited; raise `ulimit -n` or LimitNOFILE"
        );
        config.options.conn_limit = possible;
    }
}

/// Refuses `write=behind` without copies and without a log. Returns the same check for the redundancy that a node learns from its ring.
fn check_behind(config: &Config, security: Security) -> Result<impl Fn(usize) -> Result<(), StartError> + use<>, StartError> {
    let (upstreams, has_log) = (config.upstreams.clone(), config.disk.durability.has_log());
    let check = move |redundancy| upstreams.check_behind(has_log, redundancy).map_err(StartError);
    if config.options.joins.is_empty() {
        check(usize::from(config.options.redundancy))?;
    }
    // Later, a refusal would leave no node: the predecessor has stopped by then.
    if config.takeover().is_some() && check(1).is_err() {
        ring::joining::redundancy_ahead(&config.options, security)?.map(&check).transpose()?;
    }
    Ok(check)
}

/// The parts of a node that start when its cores listen.
struct ControlPlane {
    options: Options,
    /// The values of the node's own options, and those under its ring's table.
    given: Named,
    settings: RingSettings,
    registry: &'static Registry,
    plan: Option<RingPlan>,
    in_ring: Budget,
    memory: Memory,
    keeper: Keeper,
    ordered: Option<ordered::Prepared>,
    admin: Option<admin::Prepared>,
    requests: Requests,
    channels_sender: Sender<ControlRequest>,
}

impl ControlPlane {
    /// Makes a node of cores that listen.
    fn complete(self, cores: Cores, threads: CoreThreads, handover: Handover, listening: String) -> Result<Node, StartError> {
        let (options, plan) = (&self.options, self.plan.as_ref());
        let (view, caller) = (plan.and_then(|plan| plan.view.clone()), plan.map(|plan| plan.caller(&self.memory.arena)));
        let mut node = Node {
            handover,
            published: Arc::new(RingState::new(view).with_caller(caller, &cores).with_options(&self.keeper.config().ring)),
            cores,
            threads,
            ordered: Arc::default(),
            control: None,
            admin: None,
            address: options.addresses.first().copied(),
            listening,
            tuning_hint: None,
            job_threads: Default::default(),
            flash_watch: None,
        };
        let summary = summary::line(self.keeper.config(), &node.cores.shared);
        match self.start(&mut node) {
            Ok(()) => {
                let io = node.cores.shared.services.event_loops.backend().name();
                event!("started release {} with --io {io}: {}; {summary}", env!("CARGO_PKG_VERSION"), node.listening);
                Ok(node)
            }
            // The program goes on, and must get its ports and its memory back. A memory file must get its items back.
            Err(error) if node.cores.shared.services.embedding.is_embedded || node.handover.memory_file.is_some() => {
                node.handover.sockets.give_back(&node.cores.shared);
                node.stop();
                Err(error)
            }
            Err(error) => Err(error),
        }
    }

    fn start(self, node: &mut Node) -> Result<(), StartError> {
        let Self {
            options,
            given,
            settings,
            registry,
            plan,
            in_ring,
            memory,
            keeper,
            ordered,
            admin,
            requests,
            channels_sender,
        } = self;
        let (cores, published, persistence) = (&node.cores, &node.published, keeper.persistence());
        let caller = published.rpc_client().map(|client| client.caller.clone());
        let config = keeper.config().clone();
        let (fixed_settings, redis_settings) = (config.fixed_settings(), Vec::from_iter(config.redis.all_settings()));
        node.handover.keeper = keeper.spawn(cores.clone())?;
        ordered
            .map(|ordered| node.ordered.start(ordered, cores, published, (&options, plan.as_ref()), registry))
            .transpose()?;
        node.flash_watch = flash::troubles::Watch::start(&cores.shared)?;
        node.job_threads.start(cores, &Routes::new(options.cores, options.buckets), registry)?;
        tls::start(&cores.shared, &cores.inboxes)?;
        claim_process(cores, &options, published);
        let (tuning_hint, findings) = look_at_machine(&options);
        node.tuning_hint = tuning_hint;
        let wanting = findings.iter().filter(|finding| finding.state == host::State::Wanting).count();
        pubsub::start(requests.channels, cores.clone(), published.clone(), caller.clone())?;
        let (actions_sender, actions) = unbounded();
        let ways = ControlHandle { cores: cores.clone(), actions: actions_sender };
        let cross_node =
            txn::start_with(requests.together, ways.clone(), registry, published.clone(), &options, persistence.clone())?;
        let begin = plan.as_ref().and_then(|plan| plan.begin(&options, (memory.arena.clone(), in_ring.arena_bytes)));
        super::ring::clock_steps::watch(&cores.shared, published);
        let applier = plan.clone().map(|plan| {
            let (cores, published, persistence) = (cores.clone(), published.clone(), persistence.clone());
            Applier { cores, published, persistence, ordered: node.ordered.clone(), registry, plan, config, given, settings }
        });
        start_members(requests.members, begin.zip(applier), cores.clone(), published.clone(), &options)?;
        let facts = Arc::new(Facts {
            shared: cores.shared.clone(),
            memory: memory.clone(),
            options: reported(options.clone(), admin.as_ref().is_some_and(admin::Prepared::has_admin_port)),
            published: published.clone(),
            io: reported_io(cores.shared.services.event_loops.backend()),
            findings,
            started: cores.shared.clock.now(),
        });
        let keyspace = Keyspace { cores: cores.clone(), published: published.clone(), caller: caller.clone(), registry };
        if plan.is_some() {
            rpc_server::start_with(requests.facts, facts.clone(), keyspace.clone(), persistence.clone(), channels_sender)?;
        }
        node.admin = admin.map(|admin| admin.start(facts.clone(), ways, caller)).transpose()?;
        let mut redis = RedisState::new(registry, keyspace, cross_node);
        redis.sentinel = Election::start(&options, &redis, move || facts.hindrances().is_empty())?;
        redis.slots_watch = SlotsWatch::start(&options, &redis)?;
        let mut control =
            Control::new(cores.clone(), memory, options, published.clone(), redis, wanting).with_persistence(persistence);
        control.node.fixed_settings = fixed_settings;
        // Only a lack of threads ends a start so late, and no test can cause that.
        if cfg!(feature = "planted_faults") && std::env::var_os("PBCACHE_LATE_FAILURE").is_some() {
            return Err(StartError("a planted failure ends the start.".into()));
        }
        node.control = Some(start_control(control, &redis_settings, requests.control, actions)?);
        let endings = published.clone();
        node.handover.sockets.offer(cores.shared.clone(), move |ending| endings.end(ending))
    }
}

/// The public `IoBackend` has no variant for epoll.
fn reported_io(backend: Backend) -> IoBackend {
    if backend == Backend::Streams { IoBackend::Streams } else { IoBackend::Pump }
}

/// Applies a node's settings to its process, unless that belongs to another program.
fn claim_process(cores: &Cores, options: &Options, published: &RingState) {
    if cores.shared.services.embedding.is_embedded {
        // A host that has taken the endings gets no signal.
        return drop(published.endings());
    }
    process::write_port_file(options);
    published.view().inspect(|view| preflight::allow_links(options.cores, options.conn_limit, view.others().count()));
}

/// Starts the control thread, with `--redis_config` in effect before its first request.
fn start_control(
    mut control: Control,
    settings: &[(String, String)],
    requests: Receiver<ControlRequest>,
    actions: Receiver<Action>,
) -> Result<JoinHandle<()>, StartError> {
    config::start(&mut control.node, &mut control.redis, settings)?;
    users::reload_on_hangup(&control.node.cores, &control.node.ring);
    let thread = std::thread::Builder::new().name("pbcache-control".into());
    thread.spawn(move || control.run(&requests, &actions)).map_err(StartError::no_thread)
}

/// The checks that need neither ports nor the folder's lock. A predecessor still serves if one of them fails.
fn check(config: &Config) -> Result<Backend, StartError> {
    let options = &config.options;
    if !config.ring.placement.choose() {
        return Err(StartError("another node of this process has another --placement; give all of them the same.".into()));
    }
    disk::redis_files::check(config).map_err(StartError)?;
    let is_in_ring = !options.joins.is_empty() || !options.ringnodes.is_empty();
    if config.needs_node_secret() && is_in_ring && options.cluster_secret_file.is_none() {
        return Err(StartError(
            "clients need TLS, but could pose as nodes without it; give all nodes --cluster_secret_file.".into(),
        ));
    }
    ordered::ring::check(config)?;
    pins::check_upstreams(config).map_err(StartError)?;
    let unwanted = options.data_dir.as_deref().filter(|_| !config.ordered.keys.is_on());
    unwanted.map(ordered::check_unwanted).transpose().map_err(StartError)?;
    if !config.is_embedded {
        preflight::raise_files(options.cores, options.conn_limit).map_err(StartError)?;
    }
    let io = preflight::choose_backend(config).map_err(StartError)?;
    Budget::new(options, false)?;
    config.memory_file().map(MemoryFile::check).transpose()?;
    disk::check_flash(config).map_err(StartError)?;
    if config.takeover().is_some() {
        // A pipe can be read only once.
        let is_plain = |path: &&Path| path.is_file() || !path.exists();
        ring::secret::read_file(options.cluster_secret_file.as_deref().filter(is_plain))?;
        if options.admin.address.port() != 0 && options.admin.token_file.as_deref().is_some_and(|path| is_plain(&path)) {
            admin::check(options)?;
        }
        disk::check(config).map_err(StartError)?;
    }
    Ok(io)
}

/// The options as other nodes learn them: without an admin port that another process holds.
fn reported(mut options: Options, has_admin: bool) -> Options {
    if !has_admin {
        options.admin.address.set_port(0);
    }
    options
}

/// The ring of a node, how its memory is divided, and how that would be in a ring.
fn plan_ring(
    config: &Config,
    security: Security,
    compared: &DatabaseOptions,
) -> Result<(Option<RingPlan>, Budget, Budget), StartError> {
    let options = &config.options;
    let (properties, digest) = (compared.properties.clone(), ordered::ring::digest(&compared.pinned, &compared.ordered.keys));
    let plan = ring::plan_with(&Options { properties, ..options.clone() }, &config.ring, security, digest)?;
    seed_collections(options, plan.as_ref());
    let is_ring = plan.as_ref().is_some_and(|plan| plan.view.is_some());
    let budget = Budget::new(options, is_ring)?;
    // The budget after others have joined.
    let in_ring = if is_ring { budget } else { Budget::new(options, plan.is_some()).unwrap_or(budget) };
    let plan = plan.map(|plan| plan.with_memory(in_ring.handoff_bytes));
    Ok((plan, budget, in_ring))
}

/// Keeps clients from choosing elements that all lie in one page of a large collection.
///
/// The nodes of a ring share the number, or one of them would not understand the cursors of another: so only with a secret is it one that
/// clients cannot know there. A node that starts alone takes any; whoever lets others join it later gives it a secret, or scans a collection
/// by one node.
fn seed_collections(options: &Options, plan: Option<&RingPlan>) {
    let mut number = [0; 8];
    if let Some(key) = plan.and_then(|plan| plan.setup.key) {
        number.copy_from_slice(&blake3::derive_key("pbcache elements of collections 1", &key)[..8]);
    } else if options.ringnodes.is_empty() && options.joins.is_empty() {
        // Without random numbers they lie where they always do.
        _ = getrandom::fill(&mut number);
    }
    // The number is the process's: a second node that changed it would hide the elements of the first node's collections.
    static SEEDED: Once = Once::new();
    SEEDED.call_once(|| crate::types::collection::entry::seed(u64::from_le_bytes(number)));
}

/// Room for all items, and for more of them should the limit be raised.
fn map_memory(options: &Options, arena_bytes: usize, ordered: &OrderedOptions) -> Result<Arc<Arena>, StartError> {
    let ordered_bytes = if ordered.keys.is_on() { crate::ordered::address_bytes(ordered.memory_bytes) } else { 0 };
    Arena::new(arena_bytes, address_space::ceiling_bytes(options, ordered_bytes)?, options.cores as usize)
        .map_err(|error| StartError(format!("--memory_size {} cannot be mapped ({error}); lower it.", options.memory_mb)))
}

/// The state that the cores share.
fn shared(config: &Config, plan: Option<&RingPlan>) -> Arc<Shared> {
    let options = &config.options;
    let (peers, is_ring) = plan.map_or((0, false), |plan| (limits::BOARD_PEERS_MAX, plan.view.is_some()));
    let mut services = Services::new(options.incoming.clone().into(), options.conn_limit, is_ring);
    (services.embedding.is_embedded, services.embedding.is_closed_to_clients) =
        (config.is_embedded, config.is_closed_to_clients);
    services.channels.monitors.are_disabled.store(options.watch_disabled, Ordering::Relaxed);
    Arc::new(Shared {
        clock: Clock::default(),
        cores: (0..options.cores).map(|_| CoreState::new(peers)).collect(),
        services,
        numbered: AtomicU64::new(0),
        databases: Box::leak(Box::new(
            Databases::with(options.properties.iter().copied())
                .limited_to(options.databases)
                .in_cluster(config.redis.is_cluster)
                .with_pinned(config.pinned.clone())
                .with_ordered(config.ordered.keys.clone()),
        )),
        listening: AtomicU32::new(options.cores.into()),
        leaving: AtomicBool::new(false),
    })
}

/// The start's hint about the machine, and the findings behind it. Logs each wrong setting at the level `info`.
fn look_at_machine(options: &Options) -> (Option<String>, Vec<Finding>) {
    let needs = host::Needs { cores: options.cores, connections: options.conn_limit };
    let findings = host::check(&host::Machine::default(), needs);
    let wanting = findings.iter().filter(|finding| finding.state == host::State::Wanting);
    wanting.for_each(|finding| log::info!("{}", finding.sentence()));
    (host::hint(&findings, needs).filter(|_| !options.tuning_hint_disabled), findings)
}

/// Starts the thread that takes orders: the actor of the member table, or its stand-in where the ring is an explicit list.
fn start_members(
    requests: Receiver<MembersRequest>,
    begin: Option<(members::MembersConfig, Applier)>,
    cores: Cores,
    published: Arc<RingState>,
    options: &Options,
) -> Result<(), StartError> {
    if let Some((begin, applier)) = begin {
        let mut members = Members::new(begin, cores, published);
        members.settings = Some(Mutex::new(Box::new(applier)));
        return start_thread("pbcache-members", move || members.run(&requests));
    }
    let Some((view, client)) = published.view().zip(published.rpc_client().cloned()) else { return Ok(()) };
    let listed = Listed { view, cores, published, client, pace: options.handoff_rate, last: survey::Last::default() };
    start_thread("pbcache-members", move || listed.run(&requests))
}

/// From the cores to the threads of the control plane, which end with the last sender.
struct Queues {
    control: Sender<ControlRequest>,
    together: Sender<ControlRequest>,
    channels: Sender<ControlRequest>,
    members: Sender<MembersRequest>,
    facts: Sender<MembersRequest>,
}

/// The other ends of [`Queues`].
struct Requests {
    control: Receiver<ControlRequest>,
    together: Receiver<ControlRequest>,
    channels: Receiver<ControlRequest>,
    members: Receiver<MembersRequest>,
    facts: Receiver<MembersRequest>,
}

fn queues() -> (Queues, Requests) {
    let (control, together, channels, members) = (unbounded(), unbounded(), unbounded(), unbounded());
    let facts = bounded(limits::FACTS_QUESTIONS_MAX);
    (
        Queues { control: control.0, together: together.0, channels: channels.0, members: members.0, facts: facts.0 },
        Requests { control: control.1, together: together.1, channels: channels.1, members: members.1, facts: facts.1 },
    )
}

/// The life of a core around its serving: the steps of one stage, the wait for its sockets, the steps of the other stage.
fn hooks(loading: &mut Stage, listeners: Receiver<Vec<Listener>>, drained: &mut Stage) -> Hooks {
    let (load, save) = (loading.add_core(), drained.add_core());
    Hooks {
        before: Box::new(move |core| {
            load(core);
            listeners.recv().map_err(std::io::Error::other)
        }),
        after: Box::new(move |core| {
            save(core);
            Ok(())
        }),
    }
}

type CoreThreads = Vec<JoinHandle<Result<(), String>>>;
type Started = (Vec<Sender<ToCore>>, CoreThreads, Stage);

struct Starter<'a> {
    options: &'a Options,
    http: &'static protocol::http::Rules,
    registry: &'static Registry,
    arena: &'a Arc<Arena>,
    shared: &'a Arc<Shared>,
    queues: Queues,
    io: Backend,
    plan: Option<&'a RingPlan>,
    resolver: Option<Sender<Resolve>>,
}

impl Starter<'_> {
    /// Starts the threads, has them load their items, and only then lets them listen: clients would hang in the backlog.
    fn start_cores(self, keeper: &mut Keeper, sockets: &Sockets) -> Result<Started, StartError> {
        let cpus = match self.shared.services.embedding.is_embedded {
            true => vec![None; self.options.cores.into()],
            false => preflight::assign_cpus(self.options.cores),
        };
        _ = self.shared.services.event_loops.cpus.set(cpus.clone());
        let (ready_sender, ready) = bounded(cpus.len());
        let (mut inboxes, mut threads, mut gates) = (Vec::new(), Vec::new(), Vec::new());
        let (mut loading, mut drained, restored) = (Stage::default(), Stage::default(), Restored::default());
        let (siblings, idle_timeout_s) = (Siblings::new(cpus.len()), self.options.idle_timeout_s);
        for (index, mesh) in Mesh::of_node(self.shared).into_iter().enumerate() {
            let ((inbox_sender, inbox), (gate, listeners)) = (unbounded(), bounded(1));
            inboxes.push(inbox_sender);
            gates.push(gate);
            let deps = self.deps(index as u16, mesh, inbox, restored.clone(), keeper.config());
            let (hooks, ready) = (hooks(&mut loading, listeners, &mut drained), ready_sender.clone());
            let start =
                CoreStart { cpu: cpus[index], backend: self.io, idle_timeout_s, hooks, siblings: Some(siblings.clone()) };
            let started = runtime::start_core_with(deps, start, index as u16, move |result| drop(ready.send(result)));
            threads.push(started.map_err(StartError::no_thread)?);
        }
        drop(ready_sender);
        disk::recover(keeper, &loading, self.shared.databases, self.plan).map_err(|sentence| match ready.try_recv() {
            Ok(Err(error)) => StartError(preflight::start_failure(&error)),
            _ => StartError(sentence),
        })?;
        // No core may serve unless all can: an error unlocks the folder.
        let sockets: Result<Vec<_>, _> = (0..self.options.cores).map(|index| sockets.of_core(self.options, index)).collect();
        if let Some(file) = keeper.memory_file.take_if(|_| sockets.is_err()) {
            let view = self.plan.and_then(|plan| plan.view.as_deref());
            file.save(&loading, view).unwrap_or_else(|sentence| log::error!("{sentence}"));
        }
        drop(loading);
        gates.iter().zip(sockets?).for_each(|(gate, listeners)| drop(gate.send(listeners)));
        for _ in &threads {
            match ready.recv() {
                Ok(Ok(())) => {}
                Ok(Err(error)) => return Err(StartError(preflight::start_failure(&error))),
                Err(_) => return Err(StartError("a core ended before it listened; the log tells why.".into())),
            }
        }
        Ok((inboxes, threads, drained))
    }

    fn engine_options(&self, core: u16) -> engine::Options {
        let options = self.options;
        engine::Options {
            item_bytes_max: options.item_bytes_max,
            core,
            cores: options.cores,
            eviction_disabled: options.evictions_disabled,
            replication: self.plan.filter(|plan| plan.view.is_some()).map(|plan| plan.replication(options)),
        }
    }

    /// An engine is made on the thread of its core.
    fn engine(&self, core: u16, collection_percent: Option<u8>) -> impl FnOnce() -> engine::Engine + Send + use<> {
        let (options, arena) = (self.engine_options(core), self.arena.clone());
        let (registry, numbers) = (self.registry, self.shared.databases);
        let Services { scripts, embedding, upstreams, .. } = &self.shared.services;
        let (scripts, jobs) = (scripts.clone(), embedding.jobs.clone());
        let policies = crate::runtime::core::upstream_writes::policies(upstreams);
        move || {
            let mut engine = engine::Engine::new(options, arena);
            engine.serve(registry);
            engine.number(numbers);
            engine.share_scripts(scripts);
            engine.share_jobs(jobs);
            engine.save_to(policies);
            engine.limit_collections(collection_percent);
            engine
        }
    }

    fn deps(
        &self,
        index: u16,
        mesh: Mesh,
        inbox: Receiver<ToCore>,
        restored: Restored,
        config: &Config,
    ) -> impl FnOnce() -> CoreDeps + Send + use<> {
        let (options, engine) = (self.options, self.engine(index, config.redis.collection_percent));
        let protocol = protocol::Options {
            item_bytes_max: options.item_bytes_max,
            protocols: options.protocols,
            flush_disabled: options.flush_disabled,
            dump_disabled: options.dump_disabled,
            cas_disabled: options.cas_disabled,
            databases: options.databases,
            numbers: self.shared.databases,
            registry: self.registry,
            http: self.http,
        };
        let routes = Routes::new(options.cores, options.buckets);
        let (arena, control) = (self.arena.clone(), self.queues.control.clone());
        let (together, channels) = (self.queues.together.clone(), self.queues.channels.clone());
        let members = self.plan.is_some().then(|| self.queues.members.clone());
        let facts = self.plan.is_some().then(|| self.queues.facts.clone());
        let (plan, resolver, slow_ms) = (self.plan.cloned(), self.resolver.clone(), options.slow_ms);
        let (delimiter, detail) = (options.delimiter, options.detail);
        let (conflicts, ring_options) = (self.shared.services.ring.conflicts.clone(), config.ring.clone());
        let frequencies = Some(self.shared.services.usage.frequencies.clone());
        move || {
            let (mut engine, mut observer) = (engine(), Observer::new(delimiter, detail));
            (engine.frequencies, observer.frequencies) = (frequencies.clone(), frequencies);
            CoreDeps {
                shard: Shard {
                    cluster: plan.as_ref().and_then(|plan| {
                        let view = plan.view.clone()?;
                        let mut cluster = Cluster::new(view, ShardId(index), plan.options.clone()).with_restored(restored);
                        cluster.share_conflicts(conflicts);
                        ring_options.configure(&mut cluster);
                        Some(Box::new(cluster))
                    }),
                    observer,
                    ..Shard::new(ShardId(index), routes, engine)
                },
                peer_setup: plan.map(|plan| plan.setup),
                resolver,
                mesh,
                arena,
                protocol,
                control,
                together,
                channels,
                members,
                facts,
                slow_ms,
                inbox,
            }
        }
    }
}
