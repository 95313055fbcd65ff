//! The process itself: background, user, locked memory, core files, process id.
//!
//! ```text
//!   limits -> core files -> background -> data folder -> user -> locked memory -> process id -> Node::start -> Parent::release
//! ```
//!
//! All before any thread starts. A node that was removed from its ring begins anew in the same process: the program is executed again, so that
//! nothing of before is left but the process id.
//!
//! Lives here: what an init script expects. Not here: limits of rings and descriptors (`preflight`).
//! Unsafe lives here: foreign calls.

use std::ffi::CString;
use std::fs::File;
use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use super::{NOT_STARTED, StartError, heap, preflight};
use crate::node::options::{Config, Options};

/// In the environment of a process that was started again: it is in the background already, if it is to be.
const AGAIN: &str = "PBCACHE_STARTED_AGAIN";
/// Time between two attempts of `when_free`.
const CLAIM_INTERVAL: Duration = Duration::from_millis(5);

/// The process that waits in the foreground until a node that goes on in the background listens.
#[must_use]
pub struct Parent(Option<OwnedFd>);

/// Applies what the options say about the process. Limits come first, because only the first user may raise them.
///
/// With `--daemon`, the process that was started stays until [`Parent::release`] or until the background one has ended, and tells
/// by its exit code which of them came: a port in use is told in the foreground.
///
/// # Errors
/// One sentence for the first thing that cannot be done.
pub fn prepare(options: &Options) -> Result<Parent, StartError> {
    prepare_config(&options.clone().into())
}

/// The same for a [`Config`]. With `--takeover`, an existing file with a process id is left to the running node until [`claim_pidfile`].
///
/// # Errors
/// As `prepare`.
pub fn prepare_config(config: &Config) -> Result<Parent, StartError> {
    let options = &config.options;
    #[cfg(target_env = "gnu")]
    give_memory_back();
    heap::claim(config);
    // A write beyond `ulimit -f` is then an error of the disk, and does not kill the node.
    // SAFETY: no handler is installed.
    unsafe { libc::signal(libc::SIGXFSZ, libc::SIG_IGN) };
    // Root may raise the hard limit. The choice of the I/O backend judges the result.
    _ = preflight::raise_memlock(options.cores);
    preflight::raise_files(options.cores, preflight::clients_possible(config)).map_err(StartError)?;
    if options.core_dumps {
        raise_core_limit().map_err(|error| {
            StartError(format!("option --enable_coredumps: cannot raise the limit: {error}; raise `ulimit -c`."))
        })?;
    }
    let parent = match options.daemon && std::env::var_os(AGAIN).is_none() {
        true => go_on_in_background()
            .map_err(|error| StartError(format!("option --daemon: cannot start the background process: {error}.")))?,
        false => Parent(None),
    };
    if let Some(user) = &options.user {
        become_user(user, options.data_dir.as_deref())?;
    }
    // After the change of the user, who must be able to open it again.
    #[cfg(feature = "program")]
    config.redis.conf.log_file.as_deref().map(super::log_lines::check_file).transpose()?;
    if options.lock_memory {
        // Only what is touched: the reserved address space is larger than memory.
        // SAFETY: no pointers.
        check(unsafe { libc::mlockall(libc::MCL_CURRENT | libc::MCL_FUTURE | libc::MCL_ONFAULT) })
            .map_err(|error| StartError(format!("option --lock_memory: cannot lock memory: {error}; raise `ulimit -l`.")))?;
    }
    if config.takeover().is_none() || !options.pidfile.as_deref().is_some_and(Path::exists) {
        write_pidfile(options)?;
    }
    Ok(parent)
}

/// Writes the process id of a node that has started with `--takeover`.
pub fn claim_pidfile(config: &Config) {
    if config.takeover().is_some()
        && let Err(StartError(sentence)) = write_pidfile(&config.options)
    {
        log::warn!("{sentence}");
    }
}

/// Only a daemon depends on the file. In the foreground the node goes on without it, as memcached does: Debian's memcached.conf names a
/// folder that only memcached's user can write to.
fn write_pidfile(options: &Options) -> Result<(), StartError> {
    let Some(path) = &options.pidfile else { return Ok(()) };
    if let Some(server) = server_named_in(path) {
        log::warn!("option --pidfile: {} is that of a running {server}; running without the file", path.display());
        return Ok(());
    }
    let Err(error) = std::fs::write(path, format!("{}\n", std::process::id())) else { return Ok(()) };
    let failure = format!("option --pidfile: {} cannot be written: {error}", path.display());
    if options.daemon {
        return Err(StartError(format!("{failure}; choose a folder that the node's user can write to.")));
    }
    log::warn!("{failure}; running without the file");
    Ok(())
}

/// The server that a node is to replace, if the file has its process id. Any other process may have got the id of a dead one.
fn server_named_in(pidfile: &Path) -> Option<&'static str> {
    let id: u32 = std::fs::read_to_string(Some(pidfile).filter(|path| path.is_file())?).ok()?.trim().parse().ok()?;
    let name = std::fs::read_to_string(format!("/proc/{id}/comm")).ok().filter(|_| id != std::process::id())?;
    ["redis-server", "valkey-server", "memcached"].into_iter().find(|server| *server == name.trim())
}

impl Parent {
    /// Says that the node listens; unless it is to log, the background process lets go of the terminal.
    pub fn release(self, options: &Options) {
        let Some(pipe) = self.0 else { return };
        if options.verbosity == 0
            && let Ok(null) = File::options().read(true).write(true).open("/dev/null")
        {
            for descriptor in 0..3 {
                // SAFETY: no pointers; the three descriptors are those of the standard streams.
                unsafe { libc::dup2(null.as_raw_fd(), descriptor) };
            }
        }
        // A parent that was killed needs no answer.
        let _ = File::from(pipe).write_all(b"1");
    }
}

/// Goes on as a child in a session of its own. The parent never returns from here.
fn go_on_in_background() -> io::Result<Parent> {
    let mut ends = [0; 2];
    // SAFETY: the array lives across the call.
    check(unsafe { libc::pipe2(ends.as_mut_ptr(), libc::O_CLOEXEC) })?;
    // SAFETY: both were just opened and belong to nobody else.
    let [reader, writer] = ends.map(|descriptor| unsafe { OwnedFd::from_raw_fd(descriptor) });
    // SAFETY: no other thread runs yet, so the child may use everything.
    let child = unsafe { libc::fork() };
    check(child)?;
    if child > 0 {
        drop(writer);
        let listens = File::from(reader).read(&mut [0]).is_ok_and(|count| count == 1);
        std::process::exit(if listens { 0 } else { NOT_STARTED.into() });
    }
    // SAFETY: no pointers.
    check(unsafe { libc::setsid() })?;
    Ok(Parent(Some(writer)))
}

/// Core files of any size, or of the size that the hard limit allows, as in memcached.
fn raise_core_limit() -> io::Result<()> {
    let mut limit = libc::rlimit { rlim_cur: libc::RLIM_INFINITY, rlim_max: libc::RLIM_INFINITY };
    // SAFETY: the struct lives across the calls.
    unsafe {
        if libc::setrlimit(libc::RLIMIT_CORE, &raw const limit) == 0 {
            return Ok(());
        }
        check(libc::getrlimit(libc::RLIMIT_CORE, &raw mut limit))?;
        limit.rlim_cur = limit.rlim_max;
        check(libc::setrlimit(libc::RLIMIT_CORE, &raw const limit))
    }
}

/// Writes the ports for scripts that ask for them in the environment (`MEMCACHED_PORT_FILENAME`), as memcached does: whole or not
/// at all, so that a script that waits for the file reads every line.
pub fn write_port_file(options: &Options) {
    let Some(path) = std::env::var_os("MEMCACHED_PORT_FILENAME").map(PathBuf::from) else { return };
    let family = |address: &SocketAddr| if address.is_ipv6() { "INET6" } else { "INET" };
    let lines: String =
        options.addresses.iter().map(|address| format!("TCP {}: {}\n", family(address), address.port())).collect();
    let mut draft = path.clone().into_os_string();
    draft.push(".lck");
    if let Err(error) = std::fs::write(&draft, lines).and_then(|()| std::fs::rename(&draft, &path)) {
        log::warn!("{} cannot be written: {error}", path.display());
    }
}

/// Executes the program again with the same words, and with these nodes to join. Returns only if that cannot be done.
pub fn start_again(seeds: &[String]) -> StartError {
    let mut command = again();
    seeds.iter().for_each(|seed| _ = command.args(["--join", seed]));
    let error = command.exec();
    StartError(format!(
        "this node was removed from its ring, and its automatic restart failed: {error}; start it again with --join."
    ))
}

/// Executes the program again with `--io epoll` if a core has failed under `--io auto`, and otherwise returns the error. No probe
/// foresees that failure: the kernel counts locked memory per user, and its releases differ in the amount.
#[cfg(feature = "program")]
pub(in crate::node) fn fall_back_to_epoll(config: &Config, error: StartError) -> StartError {
    let is_auto = config.options.io == crate::node::options::IoChoice::Auto && !config.wants_epoll;
    // A new program would lose the waiting parent, the predecessor's sockets, or the items of the memory file.
    let is_repeatable = !config.options.daemon && config.takeover().is_none() && config.memory_file().is_none();
    // `StartError` is public and has only its sentence. glommio reports some failures, and panics at others.
    if !(is_auto && is_repeatable && error.0.starts_with("a core ")) {
        return error;
    }
    crate::logging::event!("the cores run on epoll, with all features and a little more CPU time: {}", error.0);
    clean_up_unstarted(&config.options);
    super::log_lines::flush();
    _ = again().args(["--io", "epoll"]).exec();
    error
}

/// The file of this program, also after an upgrade has removed it.
pub(in crate::node) fn program() -> PathBuf {
    std::env::current_exe().ok().filter(|path| path.exists()).unwrap_or_else(|| "/proc/self/exe".into())
}

/// The command that executes this program again, with the same words.
pub(in crate::node) fn again() -> Command {
    let mut words = std::env::args_os();
    let mut command = Command::new(program());
    words.next().into_iter().for_each(|name| _ = command.arg0(name));
    command.args(words).env(AGAIN, "1");
    command
}

/// Removes what `prepare` left in the file system.
pub fn clean_up(options: &Options) {
    clean_up_unstarted(options);
    if let Some(path) = &options.unix_socket {
        let _ = std::fs::remove_file(path);
    }
}

/// Removes the file with the process id of a node that did not start. A unix socket may be another node's and stays.
pub fn clean_up_unstarted(options: &Options) {
    let is_own = |path: &&PathBuf| {
        path.is_file() && std::fs::read_to_string(path).is_ok_and(|text| text.trim().parse() == Ok(std::process::id()))
    };
    if let Some(path) = options.pidfile.as_ref().filter(is_own) {
        let _ = std::fs::remove_file(path);
    }
}

/// Lets the allocator give large blocks back to the system when they are freed, whatever their history: requests that are held
/// for a moment would otherwise stay in the process's memory. musl's allocator does so unasked.
#[cfg(target_env = "gnu")]
fn give_memory_back() {
    /// Blocks from this size on have pages of their own, in bytes.
    const LARGE_BLOCK_BYTES: i32 = crate::limits::HEAP_MAPPED_BYTES as i32;
    // SAFETY: no pointers; before any thread runs.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, LARGE_BLOCK_BYTES);
        libc::mallopt(libc::M_TRIM_THRESHOLD, 2 * LARGE_BLOCK_BYTES);
    }
}

/// Repeats `claim` for at most `wait`, while another process has its address or lock. The kernel ends the io_uring requests of a
/// killed node after its process, and they hold its sockets and files until then.
pub(in crate::node) fn when_free<T>(wait: Duration, claim: impl Fn() -> io::Result<T>) -> io::Result<T> {
    let end = Instant::now() + wait;
    loop {
        match claim() {
            Err(error)
                if matches!(error.kind(), io::ErrorKind::AddrInUse | io::ErrorKind::WouldBlock) && Instant::now() < end =>
            {
                std::thread::sleep(CLAIM_INTERVAL);
            }
            result => return result,
        }
    }
}

/// The user whose rights the process has.
pub(in crate::node) fn user_id() -> u32 {
    // SAFETY: no pointers.
    unsafe { libc::geteuid() }
}

fn become_user(user: &str, data_dir: Option<&Path>) -> Result<(), StartError> {
    if user_id() != 0 {
        return Ok(());
    }
    let unknown = || StartError(format!("option --user: there is no user '{user}'; create the user or name another."));
    let name = CString::new(user).map_err(|_| unknown())?;
    // SAFETY: a C string; the answer is read before any other call of the family.
    let entry = unsafe { libc::getpwnam(name.as_ptr()).as_ref().map(|entry| (entry.pw_uid, entry.pw_gid)) };
    // Charts give a number, for which an image has no entry. It is the group's number too; the largest one means "no change".
    let number = user.parse().ok().filter(|id| *id != u32::MAX);
    let (uid, gid) = entry.or(number.map(|id| (id, id))).ok_or_else(unknown)?;
    // A folder that exists keeps its owner. A folder that the user cannot write to is reported when the node opens it.
    if let Some(folder) = data_dir
        && std::fs::DirBuilder::new().mode(0o700).create(folder).is_ok()
    {
        _ = std::os::unix::fs::lchown(folder, Some(uid), Some(gid));
    }
    // SAFETY: no pointers kept; groups first, because the user may not change them afterwards.
    let done = unsafe { check(libc::initgroups(name.as_ptr(), gid)).and_then(|()| check(libc::setgid(gid))) };
    // SAFETY: no pointers.
    done.and_then(|()| check(unsafe { libc::setuid(uid) }))
        .map_err(|error| StartError(format!("option --user: cannot become '{user}': {error}.")))
}

fn check(result: i32) -> io::Result<()> {
    if result >= 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
