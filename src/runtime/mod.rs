//! The I/O around the pure layers: sockets, files, clocks, and the threads of the cores.
//!
//! ```text
//!   start_core: thread, pinned --+-- glommio executor --> Pump on its own io_uring --+--> Core -> Connection -> Shard
//!                                +-- without io_uring --> Pump on epoll -------------+
//! ```
//!
//! A module imports only from those before it in this table. `tests/tidy/layers.rs` checks that, and lists the exceptions.
//!
//! | module | subject |
//! |---|---|
//! | `os` | system calls, clocks, io_uring, epoll, blocking files |
//! | `tls` | handshakes, records, certificates |
//! | `upstream` | the sources of upstreams, and the threads that call them |
//! | `shared` | the state that all threads share, and the requests to the control plane |
//! | [`mesh`] | the queues between cores, and access to another core's items |
//! | [`context`] | everything of a core that a connection may use |
//! | [`connection`] | one client or peer, without its socket |
//! | [`core`] | one core with all its connections, its log and its links, without sockets |
//! | `sequencer` | one order for the requests of Redis clients on all cores |
//! | `ordered` | the thread of the Raft groups |
//! | `io` | the event loop, which owns the sockets |
//!
//! Lives here: I/O, clocks, threads of the data plane. Not here: what a command does, options, the control plane (`node`).
#![allow(clippy::disallowed_methods)]

pub mod connection;
pub mod context;
pub mod core;
pub(crate) mod io;
pub mod mesh;
pub(crate) mod ordered;
pub(crate) mod os;
pub(crate) mod sequencer;
pub(crate) mod shared;
pub(crate) mod tls;
pub(crate) mod upstream;

use std::io::{Error as IoError, Result as IoResult};
use std::time::Duration;

use glommio::{LocalExecutorBuilder, Placement, PoolPlacement};

use self::core::{Core, CoreDeps};
use self::io::event_loop::{NodeListeners, Pump, Sleepers};
use self::io::listener::Listener;
use self::shared::backend::Backend;

old_paths!(runtime);

/// Which I/O a core uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IoBackend {
    /// Its own io_uring: multishot receives, one send per connection and turn.
    Pump,
    /// The same event loop on epoll.
    Streams,
}

impl From<IoBackend> for Backend {
    fn from(io: IoBackend) -> Self {
        match io {
            IoBackend::Pump => Self::Uring,
            IoBackend::Streams => Self::Streams,
        }
    }
}

/// How a core is started.
pub struct CoreOptions {
    /// CPU to pin to, if the core has one.
    pub cpu: Option<usize>,
    /// Which I/O.
    pub io: IoBackend,
    /// Seconds without traffic after which a connection is closed; 0 for never.
    pub idle_timeout_s: u32,
    /// Its listening sockets.
    pub listeners: Vec<Listener>,
}

/// The successor of the public [`CoreOptions`], with all backends and with work on the core's thread that may block.
pub(crate) struct CoreStart {
    pub cpu: Option<usize>,
    pub backend: Backend,
    pub idle_timeout_s: u32,
    pub hooks: Hooks,
    /// `None` if the cores of the node do no work for each other.
    pub siblings: Option<Siblings>,
}

/// The tables through which the event loops of a node work for each other. Each core gets a clone.
#[derive(Clone)]
pub(crate) struct Siblings {
    sleepers: Sleepers,
    listeners: NodeListeners,
}

impl Siblings {
    pub fn new(cores_count: usize) -> Self {
        Self { sleepers: Sleepers::new(cores_count), listeners: NodeListeners::new(cores_count) }
    }
}

/// Work on a core's thread that may block.
pub(crate) struct Hooks {
    /// Runs before the core serves, and returns its listeners.
    pub before: Hook<IoResult<Vec<Listener>>>,
    /// Runs after the drain and the log's last sync.
    pub after: Hook<Result<(), String>>,
}

type Hook<T> = Box<dyn FnOnce(&mut Core) -> T + Send>;

/// glommio's preempt timer, practically never: the pump is the executor's only task.
///
/// Symptom: of 128 cores on two CPUs, some listened and never answered nor ended. Cause: glommio 0.9 looks at the timer before it runs the
/// first task of a turn, and where it had already fired (the thread did not run for those 5 ms) it sleeps as if there were none to run.
const PREEMPT_TIMER: Duration = Duration::from_secs(3600);
/// Memory that glommio registers for direct I/O, which data cores do without glommio.
const IO_MEMORY_BYTES: usize = 64 << 10;
/// Entries of glommio's three io_urings, which carry only its own timers and wake-ups.
const EXECUTOR_URING_DEPTH: usize = 16;

/// Starts one core on a thread of its own. `ready` is called on that thread when it listens, or with the reason why not.
///
/// # Errors
/// When the executor's thread cannot be made. What fails later goes to `ready`.
pub fn start_core(
    deps: impl FnOnce() -> CoreDeps + Send + 'static,
    options: CoreOptions,
    index: u16,
    ready: impl FnOnce(IoResult<()>) + Send + 'static,
) -> Result<std::thread::JoinHandle<Result<(), String>>, IoError> {
    let CoreOptions { cpu, io, idle_timeout_s, listeners } = options;
    let hooks = Hooks { before: Box::new(|_| Ok(listeners)), after: Box::new(|_| Ok(())) };
    start_core_with(deps, CoreStart { cpu, backend: io.into(), idle_timeout_s, hooks, siblings: None }, index, ready)
}

/// As `start_core`. An error of `hooks.before` goes to `ready`; one of `hooks.after` is the thread's result.
pub(crate) fn start_core_with(
    deps: impl FnOnce() -> CoreDeps + Send + 'static,
    start: CoreStart,
    index: u16,
    ready: impl FnOnce(IoResult<()>) + Send + 'static,
) -> Result<std::thread::JoinHandle<Result<(), String>>, IoError> {
    std::thread::Builder::new().name(format!("pbcache-{index}")).spawn(move || {
        // A core that cannot be pinned only loses some speed. glommio's own pinning fails without /sys.
        _ = start.cpu.map(|id| core_affinity::set_for_current(core_affinity::CoreId { id }));
        if start.backend.is_on_epoll() {
            return futures_lite::future::block_on(run_core(deps, start, ready));
        }
        let executor = LocalExecutorBuilder::new(Placement::Unbound)
            .name(&format!("pbcache-{index}"))
            .io_memory(IO_MEMORY_BYTES)
            .ring_depth(EXECUTOR_URING_DEPTH)
            .preempt_timer(PREEMPT_TIMER)
            .blocking_thread_pool_placement(PoolPlacement::Unbound(1))
            .make();
        match executor {
            Ok(executor) => executor.run(run_core(deps, start, ready)),
            Err(error) => report(Err(IoError::other(error.to_string())), ready),
        }
    })
}

/// The life of a core. Its I/O outlives the last hook, because other threads know the descriptors that wake it.
async fn run_core(deps: impl FnOnce() -> CoreDeps, start: CoreStart, ready: impl FnOnce(IoResult<()>)) -> Result<(), String> {
    let CoreStart { backend, idle_timeout_s, hooks, siblings, .. } = start;
    let mut pump = report(build_pump(deps, hooks.before, backend, idle_timeout_s), ready)?;
    if let Some(Siblings { sleepers, listeners }) = siblings {
        pump.join_sleepers(sleepers);
        pump.share_listeners(listeners);
    }
    let core = pump.serve().await.map_err(|error| error.to_string())?;
    core.close_log().and((hooks.after)(core))
}

/// Builds a core's event loop on the heap. Inside the future, each move on the way to the executor would leave a copy on the stack.
#[inline(never)]
fn build_pump(
    deps: impl FnOnce() -> CoreDeps,
    before: Hook<IoResult<Vec<Listener>>>,
    backend: Backend,
    idle_timeout_s: u32,
) -> IoResult<Box<Pump>> {
    let mut core = Core::new(deps());
    let listeners = before(&mut core)?;
    Pump::on(backend, core, listeners, idle_timeout_s).map(Box::new)
}

/// Tells `ready` whether the core has started.
fn report<T>(started: IoResult<T>, ready: impl FnOnce(IoResult<()>)) -> Result<T, String> {
    let (result, told) = match started {
        Ok(io) => (Ok(io), Ok(())),
        Err(error) => (Err(error.to_string()), Err(error)),
    };
    ready(told);
    result
}
