//! Redis' own files in `dir` or `--data_dir`. A node never changes them, and must not start beside them in silence.
//!
//! Lives here: finding them, the refusal and the warning, our own folder beside them. Not here: their names in a redis.conf (`options::redis_conf`), reading them
//! (`pbcache import`, `first_import`).

use std::io::ErrorKind;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};

use super::folder;
use super::state::{self, State};
use crate::logging::event;
use crate::node::options::redis::{APPEND_FILE, APPEND_FOLDER, DUMP_FILE};
use crate::node::options::{Config, Durability};

/// Gives a node the folder `dump-PORT.pbcache` if it had it before, or if a node with another port runs on `dump.pbcache`. Several Redis
/// servers start in one directory too.
pub fn choose_data_dir(config: &mut Config) {
    let port = config.options.port;
    let Some(usual) = config.options.data_dir.as_mut().filter(|_| config.redis.conf.is_data_dir_derived) else { return };
    let own = usual.with_file_name(format!("{}-{port}.pbcache", usual.file_stem().unwrap_or_default().display()));
    if !own.exists() {
        // The holder of the lock may be this node's predecessor, which still writes its last snapshot.
        let owner = State::read(usual).ok().flatten().and_then(|state| state.node.parse::<SocketAddr>().ok());
        let is_locked = || folder::lock(usual).is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        let Some(owner) = owner.filter(|owner| owner.port() != port && is_locked()) else { return };
        log::warn!("the node {owner} runs on {}, so this one starts empty in {}", usual.display(), own.display());
    }
    *usual = own;
}

/// Refuses a start that would be expected to load Redis' files, unless the operator knows of them. Any other start gets a warning.
pub fn check(config: &Config) -> Result<(), String> {
    let (conf, data_dir) = (&config.redis.conf, config.options.data_dir.as_deref());
    let mut files = conf.files.iter().cloned().chain(data_dir.into_iter().flat_map(|folder| candidates(config, folder)));
    let Some(file) = files.find(|file| may_hold_data(file)) else { return Ok(()) };
    let path = file.to_string_lossy();
    let command = format!("pbcache import {} --node {}", shlex::try_quote(&path).unwrap_or(path.clone()), address(config));
    // A later start must not fail: Redis may have written its file once more after the switch.
    let is_first = !data_dir.is_some_and(|folder| folder.join(state::FILE_NAME).exists());
    let expects_data = conf.is_on() || config.disk.durability != Durability::None;
    if is_first && expects_data && !config.redis.ignores_files {
        let subject = if file.exists() { "holds" } else { "cannot be read, and may hold" };
        return Err(format!(
            "{path} {subject} data of Redis, which a node does not load by itself; start with --ignore_redis_files, then run `{command}`."
        ));
    }
    if config.redis.imports_files && !config.redis.ignores_files && !is_first {
        event!("{path} is Redis' and stays unchanged; only a node's first start imports it");
        return Ok(());
    }
    log::warn!("{path} is Redis' and is not loaded; if its data is still missing here, run `{command}`, or else move it away");
    Ok(())
}

/// The file or folder that holds the current data of the Redis that these directives describe.
#[cfg(feature = "program")]
pub fn current(config: &Config) -> Option<&PathBuf> {
    let conf = &config.redis.conf;
    conf.files.iter().take(conf.current_files_count).find(|file| may_hold_data(file))
}

/// Whether a name in a data folder is that of a file of Redis.
pub(super) fn is_of_redis(name: &str) -> bool {
    name == APPEND_FOLDER || name.ends_with(".rdb") || name.ends_with(".aof")
}

/// The files of a data folder that may be Redis'. A log comes first, because it is newer than the snapshot beside it.
fn candidates(config: &Config, folder: &Path) -> Vec<PathBuf> {
    let Ok(entries) = std::fs::read_dir(folder) else { return Vec::new() };
    let named = config.redis.conf.files.iter().filter_map(|file| file.file_name());
    let usual = [APPEND_FOLDER, APPEND_FILE, DUMP_FILE].map(|name| folder.join(name));
    let others = entries.flatten().filter(|entry| is_of_redis(&entry.file_name().to_string_lossy()));
    named.map(|name| folder.join(name)).chain(usual).chain(others.map(|entry| entry.path())).collect()
}

fn may_hold_data(path: &Path) -> bool {
    match path.metadata() {
        Ok(file) if file.is_dir() => path.read_dir().map_or(true, |mut entries| entries.next().is_some()),
        Ok(file) => file.len() > 0,
        Err(error) => error.kind() == ErrorKind::PermissionDenied,
    }
}

/// Where a tool on this machine reaches the node.
fn address(config: &Config) -> String {
    match config.options.addresses.first().filter(|address| address.port() != 0) {
        Some(SocketAddr::V4(any)) if any.ip().is_unspecified() => format!("{}:{}", Ipv4Addr::LOCALHOST, any.port()),
        Some(SocketAddr::V6(any)) if any.ip().is_unspecified() => format!("[{}]:{}", Ipv6Addr::LOCALHOST, any.port()),
        Some(address) => address.to_string(),
        None => "HOST:PORT".into(),
    }
}
