//! `--import_redis_files`: a node's first start imports the files that Redis has left, before any client can connect.
//!
//! ```text
//!   pbcache import --socket--> a temporary node in DATA_DIR/.importing --stop, rename--> .imported --move--> DATA_DIR --> the node
//! ```
//!
//! The rename is the commit. A start that finds `.importing` begins again, and one that finds `.imported` completes the move. So the
//! data folder gets all keys or none.
//!
//! Lives here: these steps. Not here: finding Redis' files (`disk::redis_files`), reading them (`tools::transfer`).

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::call::Registry;
use crate::logging::event;
use crate::node::disk::state::{self, State};
use crate::node::disk::{folder, redis_files};
use crate::node::options::{Config, Durability, IoChoice};
use crate::node::ring::{self, members};
use crate::node::start::{process, signals, supervisor};
use crate::node::{Node, StartError};

/// Starts the node of the program `pbcache`, after the import if one is due.
///
/// # Errors
/// As [`Node::start_from`]; or the import has failed, and has left no key.
pub(in crate::node) fn start(mut config: Config, registry: &'static Registry) -> Result<Node, StartError> {
    let data_dir = config.options.data_dir.clone().unwrap_or_else(|| config.redis.conf.data_dir.clone());
    let imported = data_dir.join(IMPORTED);
    if let Some(source) = redis_files::current(&config).filter(|_| is_wanted(&config) && is_unused(&data_dir)) {
        import(&config, source, &data_dir, registry)?;
    }
    if data_dir.as_os_str().is_empty() || !imported.exists() {
        return Node::start_from(config, registry);
    }
    move_up(&imported, &data_dir).map_err(|error| StartError(folder::unwritable(&data_dir, &error)))?;
    // If this start fails, the next one may have another address.
    (config.disk.adopts, config.options.data_dir) = (true, Some(data_dir));
    let node = Node::start_from(config, registry)?;
    fs::remove_dir_all(&imported).unwrap_or_else(|error| log::warn!("{} is not removed: {error}", imported.display()));
    Ok(node)
}

/// Each node of a ring would import its own file, an upstream would get the writes, and a memory file would replace them.
fn is_wanted(config: &Config) -> bool {
    let options = &config.options;
    let is_standalone = options.joins.is_empty() && options.ringnodes.is_empty() && options.cluster_secret_file.is_none();
    let is_plain = config.upstreams.all.is_empty() && config.memory_file().is_none();
    config.redis.imports_files && !config.redis.ignores_files && is_standalone && is_plain
}

fn is_unused(data_dir: &Path) -> bool {
    ![state::FILE_NAME, IMPORTED].iter().any(|name| data_dir.join(name).exists()) && !folder::needs_no_state(data_dir)
}

/// Leaves a complete data folder at `IMPORTED`.
fn import(config: &Config, source: &Path, data_dir: &Path, registry: &'static Registry) -> Result<(), StartError> {
    let unwritable = |error| StartError(folder::unwritable(data_dir, &error));
    let made = std::path::absolute(data_dir).and_then(|path| folder::make(&path));
    made.map_err(|error| StartError(folder::unmade(data_dir, &error)))?;
    // The start itself reports a folder that another process holds, or has filled meanwhile.
    let Some(_lock) = folder::lock(data_dir).ok().filter(|_| is_unused(data_dir)) else { return Ok(()) };
    let staging = std::path::absolute(data_dir.join(IMPORTING)).map_err(unwritable)?;
    folder::unless_absent(fs::remove_dir_all(&staging)).and_then(|()| folder::make(&staging)).map_err(unwritable)?;
    let opened = File::open(&staging).map_err(unwritable)?;
    event!("importing {} through a temporary node; clients can connect afterwards", source.display());
    let node = Node::start_from(temporary(config, &staging, &opened)?, registry)?;
    let (result, saved) = (run_tool(source, &staging), node.try_stop());
    let check_saved = |()| match State::read(&staging)? {
        Some(state) if state.has_items() => Ok(()),
        _ => Err(format!("the keys of {} are not saved; {REMEDY}", source.display())),
    };
    if let Err(sentence) = result.and(saved).and_then(check_saved) {
        _ = fs::remove_dir_all(&staging);
        return Err(StartError(sentence));
    }
    fs::rename(&staging, data_dir.join(IMPORTED)).and_then(|()| File::open(data_dir)?.sync_all()).map_err(unwritable)
}

/// The node's memory, databases and disk, behind a socket that only this user can reach, and without the rules for clients.
fn temporary(config: &Config, staging: &Path, opened: &File) -> Result<Config, StartError> {
    let mut config = config.clone();
    let options = &mut config.options;
    options.node_id = Some(ring::own_id(options)?).filter(|id| !id.is_empty());
    // The path of a socket has at most 107 bytes.
    options.unix_socket = Some(format!("/proc/self/fd/{}/{SOCKET}", opened.as_raw_fd()).into());
    (options.addresses, options.redis_port, options.shard_ports) = (Vec::new(), None, None);
    (options.flush_disabled, options.dump_disabled, options.idle_timeout_s) = (false, false, 0);
    (options.data_dir, options.io) = (Some(staging.into()), IoChoice::Auto);
    options.admin.address.set_port(0);
    (config.tls, config.users, config.monitoring) = Default::default();
    (config.redis.sentinel, config.redis.is_cluster) = (None, false);
    let conf = &mut config.redis.conf;
    (conf.requirepass, conf.users, conf.forbidden, conf.files) = Default::default();
    (conf.is_data_dir_derived, conf.keeps_default_user, config.disk.takeover) = Default::default();
    // `save ""` would turn the snapshot off.
    config.redis.conf.settings.retain(|directive| directive.name != "save");
    config.redis.settings.retain(|(name, _)| name != "save");
    if config.disk.durability == Durability::None {
        config.disk.durability = Durability::Snapshot;
    }
    // The kernel would free the locked memory of io_uring too late for the node that follows.
    (config.is_embedded, config.wants_epoll) = (true, true);
    Ok(config)
}

/// Runs `pbcache import` as a process, because it takes signals for itself. It prints its own progress and errors.
fn run_tool(source: &Path, staging: &Path) -> Result<(), String> {
    let broken = |error: io::Error| format!("the import of {} cannot run: {error}; {REMEDY}", source.display());
    let mut command = Command::new(process::program());
    command.arg("import").arg(std::path::absolute(source).map_err(broken)?).args(["--node", &format!("./{SOCKET}")]);
    // The node evicts only by the policy that Redis had, and a full cache may fit less well here.
    command.arg("--allow_eviction");
    command.current_dir(staging).env_remove("PBCACHE_PASSWORD").stdin(Stdio::null()).stdout(io::stderr());
    let (mut tool, mut asked) = (command.spawn().map_err(broken)?, Instant::now());
    loop {
        match tool.try_wait().map_err(broken)? {
            Some(status) if status.success() => return Ok(()),
            Some(_) => return Err(format!("{} is not imported, for the reason above; {REMEDY}", source.display())),
            None if signals::is_pending() => {
                _ = tool.kill().and_then(|()| tool.wait());
                return Err("a signal has ended the import; the next start begins it again.".into());
            }
            None => std::thread::sleep(POLL_PAUSE),
        }
        if asked.elapsed() >= ASK_PAUSE {
            supervisor::ask_for_time(6 * ASK_PAUSE.as_secs());
            asked = Instant::now();
        }
    }
}

/// Moves the items into the data folder. May be cut and done again.
fn move_up(imported: &Path, data_dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(imported)? {
        let entry = entry?;
        if entry.file_name() != SOCKET && entry.file_name() != members::FILE_NAME {
            fs::rename(entry.path(), data_dir.join(entry.file_name()))?;
        }
    }
    File::open(data_dir)?.sync_all()
}

const IMPORTING: &str = ".importing";
const IMPORTED: &str = ".imported";
const SOCKET: &str = "socket";
const REMEDY: &str = "mend that, or start with --ignore_redis_files and run `pbcache import` by hand.";
const POLL_PAUSE: Duration = Duration::from_millis(20);
const ASK_PAUSE: Duration = Duration::from_secs(10);
