//! Checks the machine's limits before a core is started: each lack is one sentence with its remedy.
//!
//! Lives here: io_uring, locked memory, descriptors, CPUs, a container's limits. Not here: options, what runs later.
//! Unsafe lives here: foreign calls that read and set limits.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use super::host::{Machine, Topology};
use crate::runtime::IoBackend;
use crate::runtime::os::uring::Uring;
use crate::runtime::shared::backend::Backend;

use crate::logging::event;
use crate::node::options::machine::MemoryLimit;
use crate::node::options::{Config, IoChoice};

/// Limit on locked memory below which glommio starts no executor, in bytes.
const MEMLOCK_BYTES_MIN: u64 = 512 << 10;
/// Locked memory of a core's rings, in bytes. Measured on Linux 6.18, 1 to 4 cores: 444 KiB each and 223 KiB for the probe, which
/// the kernel takes back late.
const MEMLOCK_BYTES_PER_CORE: u64 = 448 << 10;
/// See [`MEMLOCK_BYTES_PER_CORE`].
const MEMLOCK_BYTES_BESIDE: u64 = 256 << 10;
/// Descriptors of a node beside its connections: rings, doorbell and listeners of a core, and some.
const FILES_PER_CORE: u64 = 16;
const FILES_BESIDE: u64 = 32;

/// The backend of a node's cores. `--io auto` takes epoll where io_uring cannot be had, and logs why.
///
/// # Errors
/// One sentence, when `--io` names a backend that cannot be had.
pub(crate) fn choose_backend(config: &Config) -> Result<Backend, String> {
    let (choice, cores) = (config.options.io, config.options.cores);
    if choice == IoChoice::Auto && config.wants_epoll {
        return Ok(Backend::Epoll);
    }
    if choice == IoChoice::Streams {
        return Ok(Backend::Streams);
    }
    let memlock = if config.is_embedded { check_memlock(cores) } else { raise_memlock(cores) };
    if choice != IoChoice::Auto {
        return memlock.and_then(|()| choose_io(choice)).map(Backend::from);
    }
    let reason = match (probe_ring(), memlock) {
        (Ok(()), Ok(())) => return Ok(Backend::Uring),
        (Err(error), _) if is_forbidden(&error) => forbidden(),
        (_, Err(sentence)) => sentence,
        (Err(error), _) if error.raw_os_error() == Some(libc::ENOMEM) => format!("io_uring fails: {error}{}.", remedy(&error)),
        (Err(error), _) => format!("io_uring needs Linux 6.1 or later ({error})."),
    };
    event!("the cores run on epoll, with all features and a little more CPU time: {reason}");
    Ok(Backend::Epoll)
}

/// The backend for a choice, by a probe of io_uring.
///
/// # Errors
/// One sentence, when io_uring is not allowed at all or the pump was asked for and the kernel lacks what it needs.
pub fn choose_io(choice: IoChoice) -> Result<IoBackend, String> {
    let probe = probe_ring();
    match (choice, probe) {
        (_, Err(error)) if is_forbidden(&error) => Err(forbidden()),
        (IoChoice::Streams, _) => Ok(IoBackend::Streams),
        (_, Err(error)) if error.raw_os_error() == Some(libc::ENOMEM) => Err(start_failure(&error)),
        (_, Ok(())) => Ok(IoBackend::Pump),
        (IoChoice::Auto, Err(error)) => {
            log::warn!("--io pump needs Linux 6.1 or later ({error}); using epoll");
            Ok(IoBackend::Streams)
        }
        (IoChoice::Pump, Err(error)) => Err(format!("--io pump needs Linux 6.1 or later ({error}); leave --io at auto.")),
    }
}

/// Makes a ring and throws it away, on a thread of its own because a ring belongs to its thread.
fn probe_ring() -> io::Result<()> {
    std::thread::spawn(|| Uring::new()?.enter(0, None)).join().unwrap_or_else(|_| Err(io::Error::other("the probe failed")))
}

/// Whether seccomp, a sysctl, SELinux or a kernel without io_uring has refused a call.
fn is_forbidden(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EPERM | libc::EACCES | libc::ENOSYS))
}

fn forbidden() -> String {
    let disabled = std::fs::read_to_string("/proc/sys/kernel/io_uring_disabled").unwrap_or_default();
    match disabled.trim() {
        "1" | "2" => "io_uring is disabled on this machine; allow it with `sysctl kernel.io_uring_disabled=0`.".into(),
        _ => "io_uring is not allowed here, most often by a container's seccomp profile; run with a profile that allows \
              io_uring_setup, io_uring_enter and io_uring_register."
            .into(),
    }
}

/// Raises the limits on locked memory and open files as far as they are needed.
///
/// # Errors
/// One sentence, when the hard limit is too low.
pub fn raise_limits(cores: u16, connections: u32) -> Result<(), String> {
    raise_memlock(cores)?;
    raise_files(cores, connections)
}

/// Raises the limit on locked memory as far as io_uring needs it.
pub(super) fn raise_memlock(cores: u16) -> Result<(), String> {
    raise(libc::RLIMIT_MEMLOCK, memlock_limit(cores)).map_err(|hard| too_little_locked_memory(cores, hard))
}

/// Raises the limit on open files as far as it is needed.
pub(crate) fn raise_files(cores: u16, connections: u32) -> Result<(), String> {
    let files = files_count(cores, connections);
    if let Err(hard) = raise(libc::RLIMIT_NOFILE, files) {
        return Err(format!(
            "open files are limited to {hard}, and --conn_limit {connections} needs {files}; raise it with `ulimit -n` or LimitNOFILE, or lower --conn_limit."
        ));
    }
    Ok(())
}

/// `--conn_limit`, or as many clients as the limit on open files allows if Redis would lower its `maxclients` too.
pub(in crate::node) fn clients_possible(config: &Config) -> u32 {
    let (cores, wanted) = (config.options.cores, config.options.conn_limit);
    match config.redis.conf.may_lower_clients.then(|| raise(libc::RLIMIT_NOFILE, files_count(cores, wanted))) {
        Some(Err(hard)) => hard.saturating_sub(files_count(cores, 0)).clamp(1, wanted.into()) as u32,
        _ => wanted,
    }
}

/// Looks at the limit on locked memory, and leaves all limits as the program has set them.
fn check_memlock(cores: u16) -> Result<(), String> {
    match limit_of(libc::RLIMIT_MEMLOCK) {
        Some((soft, _)) if soft < memlock_limit(cores) => Err(too_little_locked_memory(cores, soft)),
        _ => Ok(()),
    }
}

/// The least limit on locked memory, in bytes. Where nothing is counted, glommio still looks at the limit.
fn memlock_limit(cores: u16) -> u64 {
    if may_lock_memory() { MEMLOCK_BYTES_MIN } else { memlock_bytes(cores) }
}

/// Makes room for the links to `others_count` nodes beside all clients. A hard limit that is too low is a warning, once for each larger
/// ring: links are made when needed, and a node that refused to start would take its keys out of the ring.
pub fn allow_links(cores: u16, connections: u32, others_count: usize) {
    static WARNED_FILES: AtomicU64 = AtomicU64::new(0);
    let Some((_, hard)) = limit_of(libc::RLIMIT_NOFILE) else { return };
    // Each core has a link to each other node, both ways, and for a minute two more: of the first contact and of a flush. Near caches and
    // unequal nodes take more, so the soft limit goes as far as it may.
    let links = 2 * (3 * u64::from(cores) - 2) * others_count as u64;
    let files = files_count(cores, connections) + links;
    _ = raise(libc::RLIMIT_NOFILE, hard);
    if raise(libc::RLIMIT_NOFILE, files).is_err() && WARNED_FILES.fetch_max(files, Ordering::Relaxed) < files {
        log::warn!(
            "open files are limited to {hard}, and --conn_limit {connections} with {links} links to other nodes needs {files}; raise it with \
             `ulimit -n` or LimitNOFILE, or lower --conn_limit"
        );
    }
}

/// Descriptors that a standalone node needs.
pub(crate) fn files_count(cores: u16, connections: u32) -> u64 {
    u64::from(connections) + u64::from(cores) * FILES_PER_CORE + FILES_BESIDE
}

/// Why a core did not start, in a sentence with the remedy where one is known.
pub fn start_failure(error: &io::Error) -> String {
    format!("a core cannot start: {error}{}.", remedy(error))
}

/// The end of a sentence about an error of io_uring's setup; empty if no remedy is known.
fn remedy(error: &io::Error) -> &'static str {
    // The limit is the user's, not the process's.
    match error.raw_os_error() {
        Some(libc::ENOMEM) if !may_lock_memory() => {
            "; other processes of this user may have used up the locked memory: raise `ulimit -l` or LimitMEMLOCK"
        }
        _ => "",
    }
}

/// Whether this process has CAP_IPC_LOCK: then the kernel counts none of its locked memory.
fn may_lock_memory() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let effective = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    effective.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).is_some_and(|mask| (mask >> CAP_IPC_LOCK) & 1 == 1)
}

/// capabilities(7).
const CAP_IPC_LOCK: u32 = 14;

/// Locked memory that a node needs.
pub(crate) fn memlock_bytes(cores: u16) -> u64 {
    MEMLOCK_BYTES_MIN.max(cores as u64 * MEMLOCK_BYTES_PER_CORE + MEMLOCK_BYTES_BESIDE)
}

fn too_little_locked_memory(cores: u16, limit_bytes: u64) -> String {
    format!(
        "locked memory is limited to {} KiB, and --cores {cores} needs {} KiB; raise it with `ulimit -l` or LimitMEMLOCK=infinity.",
        limit_bytes >> 10,
        memlock_bytes(cores) >> 10
    )
}

/// Most descriptors that this process may have; 0 where that cannot be told.
pub fn descriptors_max() -> u64 {
    limit_of(libc::RLIMIT_NOFILE).map_or(0, |(soft, _)| soft)
}

/// The type of `RLIMIT_NOFILE` and its relatives, which differs between C libraries.
#[cfg(target_env = "gnu")]
type Resource = libc::__rlimit_resource_t;
#[cfg(not(target_env = "gnu"))]
type Resource = libc::c_int;

/// The soft and the hard limit.
fn limit_of(resource: Resource) -> Option<(u64, u64)> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the struct lives across the call.
    (unsafe { libc::getrlimit(resource, &raw mut limit) } == 0).then_some((limit.rlim_cur, limit.rlim_max))
}

/// Raises a soft limit to at least `needed`; as root the hard one too. `Err` holds the hard limit that is in the way.
fn raise(resource: Resource, needed: u64) -> Result<(), u64> {
    let Some((soft, hard)) = limit_of(resource) else { return Ok(()) };
    if soft >= needed {
        return Ok(());
    }
    for wanted in
        [libc::rlimit { rlim_cur: needed.min(hard), rlim_max: hard }, libc::rlimit { rlim_cur: needed, rlim_max: needed }]
    {
        // SAFETY: the struct lives across the call.
        if wanted.rlim_cur >= needed && unsafe { libc::setrlimit(resource, &raw const wanted) } == 0 {
            return Ok(());
        }
    }
    Err(hard)
}

/// The CPU of each core: whole physical cores before SMT siblings, and on one memory node where they fit, the network card's if possible.
///
/// None is pinned when there are more cores than CPUs that this process may use, or under a quota: the nodes of all containers on a machine
/// would choose the same CPUs.
pub fn assign_cpus(cores: u16) -> Vec<Option<usize>> {
    let (cpus, allowed) = (core_affinity::get_core_ids().unwrap_or_default(), cpus_count());
    if cores as usize > allowed {
        log::warn!("{cores} cores share {allowed} CPUs: they are not pinned, and the extra cores add no speed");
    }
    if cores as usize > allowed || allowed != cpus.len() || crate::node::options::machine::has_cpu_quota() {
        return vec![None; cores as usize];
    }
    let topology = Topology::read(&Machine::default(), cpus.iter().map(|cpu| cpu.id));
    topology.choose(cores.into()).into_iter().map(Some).collect()
}

/// CPUs that this process may use: those of its affinity mask, or the whole CPUs of its cgroup's quota if they are fewer.
pub fn cpus_count() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Bytes of the machine's memory that this process may use: the lowest limit of its cgroup and those above it, version 1 or 2.
pub fn memory_allowed(machine_bytes: usize) -> usize {
    MemoryLimit::within(machine_bytes).bytes
}
