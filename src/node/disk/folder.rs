//! The data folder as the property of one process.
//!
//! ```text
//!   state          names the files that count      log/          the logs of all cores
//!   members        the member table                snapshot-N/   a snapshot, and a data folder in its own right
//!   control        the socket of `pbcache backup`  aside-N/      the items of a membership that has ended
//!   ordered/       the log of ordered databases    damaged-N/    the files that a start with `--allow_loss` has loaded
//!   has-ordered    tells that `ordered/` was made  reserve       space for deletes on a full disk
//! ```
//!
//! Lives here: the lock, folders that are refused, removal of files that no longer count. Not here: the bytes of `state` (`state`).

use std::fs::{self, DirBuilder, File};
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use super::state::{self, ITEMS_PREFIX, LOG_FOLDER, Membership, SNAPSHOT_PREFIX, Snapshot, State};
use super::{redis_files, voter};
use crate::disk::FileName;
use crate::node::control::files::is_full;
use crate::node::options::{Config, Options};
use crate::node::ring::{self, members};
use crate::runtime::os::sys;

/// A locked folder.
pub(super) struct Folder {
    /// Absolute.
    pub path: PathBuf,
    /// As committed last; before the first commit, with this node as the owner.
    pub state: State,
    /// The file is known to hold `state`. Nothing is removed otherwise.
    is_committed: bool,
    /// The folder was another node's, and `--adopt` has taken it.
    is_adopted: bool,
    /// The greatest number given to a generation or a snapshot.
    number: u32,
    /// The lock is on the folder itself, so a folder that is refused gets no new file.
    _lock: File,
}

impl Folder {
    /// Makes, locks and checks the folder.
    pub fn open(path: &Path, config: &Config, adopts: bool) -> Result<Self, String> {
        let (place, options) = (path.display(), &config.options);
        let made = std::path::absolute(path).and_then(|path| make(&path).map(|()| path));
        let path = made.map_err(|error| unmade(path, &error))?;
        let lock = lock(&path).map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => {
                format!("--data_dir {place} is in use by another process; stop it, or give another folder.")
            }
            _ => format!("--data_dir {place} cannot be locked: {error}; check the folder and its owner."),
        })?;
        let (node, cluster) = (ring::own_id(options).map_err(|error| error.0)?, options.cluster_name.clone());
        let mut state = match State::read(&path)? {
            Some(state) => state,
            None => {
                check_unused(&path, config)?;
                State { node: node.clone(), cluster: cluster.clone(), ..State::default() }
            }
        };
        let mut is_adopted = false;
        if let Err(sentence) = check_owner(&path, &state, &node, &cluster) {
            if !adopts && !has_moved(&path, &state, &node, config) {
                return Err(sentence);
            }
            log::warn!("adopting {place} from the node '{}' of the cluster {}", state.node, state.cluster);
            drop_members(&path)?;
            (state, is_adopted) = (State { node, cluster, membership: None, ..state }, adopts);
        }
        State::reserve(&path).or_else(|error| if is_full(&error) { Ok(()) } else { Err(unwritable(&path, &error)) })?;
        let number = state.log.as_ref().map(|log| log.number).max(state.snapshot.as_ref().and_then(|one| one.number));
        Ok(Self { path, state, is_committed: false, is_adopted, number: number.unwrap_or(0), _lock: lock })
    }

    /// Notes the node's membership. A new member must begin empty, because its ring has kept no deletes for it: its items are moved aside.
    pub fn enter(&mut self, membership: Option<Membership>, is_joining: bool, allows_loss: bool) -> Result<(), String> {
        let old = self.state.membership;
        let is_new = old.is_some_and(|old| old.has_ended(membership)) || (is_joining && old != membership);
        if !is_new || !self.state.has_items() {
            self.state.membership = membership;
            return Ok(());
        }
        if self.is_adopted && !allows_loss {
            return Err("--adopt would lose this folder's items, because a node joins a ring empty; \
                restore all nodes with the same --ringnode list, or start once with --allow_loss."
                .into());
        }
        if self.state.log.is_some() && self.state.flash.as_ref().is_some_and(|tier| tier.is_precious) && !allows_loss {
            return Err("this node is new in its ring and must begin empty, which would overwrite its values on flash; \
                give another --data_dir and other --flash files, or start once with --allow_loss."
                .into());
        }
        let aside = self.free_aside(ASIDE_PREFIX, old.map_or(0, |old| old.epoch));
        self.move_items(&aside).map_err(|error| unwritable(&self.path, &error))?;
        let reason =
            format!("this node is new in its ring, or had left it or was removed; its old items are in {}", aside.display());
        self.commit(State { membership, cold_reason: Some(reason), ..self.state.emptied() })
    }

    /// Gives the files that a start loads second names in a folder of their own, which is returned. They must not be written again.
    pub fn keep_damaged(&self) -> Result<PathBuf, String> {
        let aside = self.free_aside(DAMAGED_PREFIX, 1);
        let mut state = self.state.clone();
        state.snapshot.take_if(|_| state.log.is_some());
        let link = || {
            let part = |root: &Path| state.snapshot.as_ref().map_or(root.join(LOG_FOLDER), |snapshot| snapshot.folder(root));
            let (source, target) = (part(&self.path), part(&aside));
            // An attempt that was cut has left no `state`.
            unless_absent(fs::remove_dir_all(&aside))?;
            make(&target)?;
            for name in names(&source)?.iter().filter(|name| FileName::parse(name).is_some() || is_numbered(name, ITEMS_PREFIX))
            {
                fs::hard_link(source.join(name), target.join(name))?;
            }
            File::open(target)?.sync_all()?;
            state.write(&aside)
        };
        link().map_err(|error| unwritable(&aside, &error))?;
        Ok(aside)
    }

    /// Earlier such folders may hold the only copy of their items, so the operator removes them.
    fn free_aside(&self, prefix: &str, first: u32) -> PathBuf {
        let mut folders = (u64::from(first)..).map(|number| self.path.join(format!("{prefix}{number}")));
        folders.find(|folder| !folder.join(state::FILE_NAME).exists()).unwrap_or_default()
    }

    /// May be cut and done again.
    fn move_items(&self, aside: &Path) -> io::Result<()> {
        make(aside)?;
        for name in names(&self.path)?.iter().filter(|name| holds_items(name)) {
            fs::rename(self.path.join(name), aside.join(name))?;
        }
        self.state.write(aside)
    }

    /// Makes `state` the truth of the next start.
    pub fn commit(&mut self, state: State) -> Result<(), String> {
        self.is_committed = false;
        // A start on a full disk changes nothing, and so needs no block.
        let is_there = State::read(&self.path).is_ok_and(|old| old.as_ref() == Some(&state));
        let written =
            if is_there { File::open(&self.path).and_then(|folder| folder.sync_all()) } else { state.write(&self.path) };
        written.map_err(|error| unwritable(&self.path, &error))?;
        (self.state, self.is_committed) = (state, true);
        // Without the reserve, only a commit on a full disk fails.
        _ = State::reserve(&self.path);
        Ok(())
    }

    /// A number for a new generation or snapshot.
    pub fn next_number(&mut self) -> u32 {
        self.number = self.number.wrapping_add(1);
        self.number
    }

    /// Removes all logs but that of `state` and the generation that is being written.
    pub fn sweep_logs(&self, growing: Option<u32>) -> io::Result<()> {
        let (logs, current) = (self.path.join(LOG_FOLDER), self.state.log.as_ref().map(|log| log.number));
        if !self.is_committed || !logs.exists() {
            return Ok(());
        }
        for name in names(&logs)? {
            if FileName::parse(&name).is_some_and(|file| ![current, growing].contains(&Some(file.generation))) {
                unless_absent(fs::remove_file(logs.join(name)))?;
            }
        }
        File::open(logs)?.sync_all()
    }

    /// Removes all snapshots but that of `state` and the one that is being written.
    pub fn sweep_snapshots(&self, growing: Option<&Snapshot>) -> io::Result<()> {
        if !self.is_committed {
            return Ok(());
        }
        let kept: Vec<PathBuf> = self.state.snapshot.iter().chain(growing).map(|one| one.folder(&self.path)).collect();
        for name in names(&self.path)? {
            let path = self.path.join(&name);
            if is_numbered(&name, SNAPSHOT_PREFIX) && !kept.contains(&path) {
                fs::remove_dir_all(path)?;
            } else if is_numbered(&name, ITEMS_PREFIX) && !kept.contains(&self.path) {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }
}

/// Makes a folder and its parents durably, for the owner alone. The path is absolute.
pub(in crate::node) fn make(path: &Path) -> io::Result<()> {
    let missing_count = path.ancestors().take_while(|folder| !folder.exists()).count();
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    path.ancestors().skip(1).take(missing_count).try_for_each(|parent| File::open(parent)?.sync_all())
}

/// The sentence for a data folder that cannot be made. A volume that Redis has used belongs to the user of its image.
pub(in crate::node) fn unmade(path: &Path, error: &io::Error) -> String {
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.into());
    let parent = absolute.ancestors().find_map(|folder| Some((folder.display(), folder.metadata().ok()?)));
    let remedy = match (error.kind(), parent) {
        (io::ErrorKind::PermissionDenied, Some((name, facts))) if facts.uid() != 0 => {
            let owner = format!("{}:{}", facts.uid(), facts.gid());
            format!("run the node as the owner of {name} (in a Compose file, `user: \"{owner}\"`), or ")
        }
        (io::ErrorKind::PermissionDenied, Some((name, _))) => format!("give {name} to the node's user by chown, or "),
        (io::ErrorKind::ReadOnlyFilesystem, Some((name, _))) => format!("mount a writable volume on {name}, or "),
        _ => String::new(),
    };
    format!("--data_dir {} cannot be made: {error}; {remedy}give another folder.", path.display())
}

/// The sentence for a write that has failed.
pub(in crate::node) fn unwritable(path: &Path, error: &io::Error) -> String {
    let remedy = if is_full(error) { "free some space" } else { "check the disk and the folder's owner" };
    format!("{} cannot be written to: {error}; {remedy}.", path.display())
}

pub(in crate::node) fn lock(path: &Path) -> io::Result<File> {
    let folder = File::open(path)?;
    sys::flock(&folder, libc::LOCK_EX).map(|()| folder)
}

/// `--adopt` on a folder that has no `state` to name its owner, as that of a node with only ordered databases.
pub(super) fn adopt_members(path: &Path, options: &Options) -> Result<(), String> {
    let node = ring::own_id(options).map_err(|error| error.0)?;
    let Some(saved) = members::peek_file(path) else { return Ok(()) };
    if saved.id.as_str() == node && saved.table.ring().name == options.cluster_name {
        return Ok(());
    }
    let place = path.display();
    if lock(&path.join(state::ORDERED_FOLDER)).is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) {
        return Err(format!("--data_dir {place} is in use by another process; stop it, or give another folder."));
    }
    log::warn!("adopting {place} from the node '{}' of the cluster {}", saved.id, saved.table.ring().name);
    drop_members(path)
}

/// With the table of the folder's former owner, this node would appear in that node's ring.
fn drop_members(path: &Path) -> Result<(), String> {
    unless_absent(fs::rename(path.join(members::FILE_NAME), path.join("members.old"))).map_err(|error| unwritable(path, &error))
}

/// Checks, without the lock, that a folder without `state` can become a data folder.
pub(super) fn check_new(path: &Path, config: &Config) -> Result<(), String> {
    std::path::absolute(path).and_then(|path| make(&path)).map_err(|error| unwritable(path, &error))?;
    check_unused(path, config)?;
    let probe = path.join(".probe");
    fs::write(&probe, "").and_then(|()| fs::remove_file(&probe)).map_err(|error| unwritable(path, &error))
}

/// Whether the folder is that of a standalone node which is named after its machine's address, and only this address has changed: containers get
/// a new one at each start. With Redis' defaults any address may change, because Redis' files belong to none.
pub(super) fn has_moved(path: &Path, state: &State, node: &str, config: &Config) -> bool {
    let options = &config.options;
    let port = |id: &str| id.parse::<SocketAddr>().ok().map(|address| address.port());
    let is_on_all = options.addresses.first().is_some_and(|address| address.ip().is_unspecified());
    let may_differ = |old: u16| config.redis.conf.is_on() || (is_on_all && Some(old) == port(node));
    let is_derived = options.node_id.is_none() && options.advertise.is_none() && port(&state.node).is_some_and(may_differ);
    let is_alone = options.joins.is_empty() && options.ringnodes.is_empty();
    is_derived
        && is_alone
        && state.cluster == options.cluster_name
        && members::peek_file(path).is_some_and(|saved| saved.table.records().all(|record| record.id == saved.id))
}

/// Whether a folder without `state` is that of a node with `--durability none`, and not a copy that lacks the file.
pub(in crate::node) fn needs_no_state(path: &Path) -> bool {
    let is_of_node = |name: &String| [members::FILE_NAME, state::ORDERED_FOLDER, voter::MARK_NAME].contains(&name.as_str());
    names(path).is_ok_and(|names| names.iter().any(is_of_node) && !names.iter().any(|name| holds_items(name)))
}

/// Refuses a folder without `state` that holds items, or the files of another program.
fn check_unused(path: &Path, config: &Config) -> Result<(), String> {
    let (place, options) = (path.display(), &config.options);
    let names = names(path).map_err(|error| format!("--data_dir {place} cannot be read: {error}; check its owner."))?;
    if let Some(name) = names.iter().find(|name| holds_items(name)) {
        return Err(format!(
            "--data_dir {place} has '{name}' but no file 'state'; copy the whole folder again, or give an empty one."
        ));
    }
    if names.iter().any(|name| name == members::FILE_NAME || name == state::NEXT_NAME) {
        return Ok(());
    }
    let given = [&options.pidfile, &options.cluster_secret_file, &options.admin.token_file];
    let is_foreign = |name: &&String| {
        let is_given = given
            .into_iter()
            .flatten()
            .chain(config.flash.files.iter().map(|file| &file.path))
            .any(|file| file.ends_with(name));
        let is_socket = fs::metadata(path.join(name)).is_ok_and(|file| file.file_type().is_socket());
        !(is_given
            || is_socket
            // `redis_files` has judged them.
            || redis_files::is_of_redis(name)
            || name.starts_with('.')
            || ["lost+found", "members.new", "members.old", state::ORDERED_FOLDER, voter::MARK_NAME].contains(&name.as_str()))
    };
    match names.iter().find(is_foreign) {
        Some(name) => Err(format!("--data_dir {place} holds {name:?}, which is not a file of pbcache; give an empty folder.")),
        None => Ok(()),
    }
}

pub(super) fn check_owner(path: &Path, state: &State, node: &str, cluster: &str) -> Result<(), String> {
    let (kind, option, theirs, own) = match state.cluster == cluster {
        true if state.node == node => return Ok(()),
        true => ("node", "node_id", &state.node, node),
        false => ("cluster", "cluster_name", &state.cluster, cluster),
    };
    Err(format!(
        "--data_dir {} is that of the {kind} '{theirs}', and this is '{own}'; give the same --{option}, or --adopt to take over the items.",
        path.display()
    ))
}

fn names(folder: &Path) -> io::Result<Vec<String>> {
    fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

fn holds_items(name: &str) -> bool {
    name == LOG_FOLDER || is_numbered(name, SNAPSHOT_PREFIX) || is_numbered(name, ITEMS_PREFIX)
}

fn is_numbered(name: &str, prefix: &str) -> bool {
    name.strip_prefix(prefix).is_some_and(|number| number.parse::<u64>().is_ok())
}

pub(in crate::node) fn unless_absent(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

const ASIDE_PREFIX: &str = "aside-";
const DAMAGED_PREFIX: &str = "damaged-";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_standalone_node_without_a_name_follows_the_address_of_its_machine() {
        let path = std::env::temp_dir().join(format!("pbcache-moved-{}", std::process::id()));
        let config = |line: &str| Config::parse(line.split(' ').map(String::from), 1).unwrap();
        let options = |line: &str| config(line).options;
        let state = State { node: "127.0.0.2:7".into(), cluster: "pbcache".into(), ..State::default() };
        let moved = |node, line| has_moved(&path, &state, node, &config(line));
        assert!(!moved("127.0.0.3:7", "-p 7"), "a node of a fixed ring has no table");
        ring::plan(&Options { data_dir: Some(path.clone()), ..options("-l 127.0.0.2:7") }).unwrap();
        assert!(moved("127.0.0.3:7", "-p 7") && !moved("127.0.0.3:8", "-p 8"));
        for line in ["-l 127.0.0.3:7", "--node_id 127.0.0.3:7", "--advertise 127.0.0.3:7", "--join a", "--cluster_name b"] {
            assert!(!moved("127.0.0.3:7", line), "{line}");
        }
        fs::remove_dir_all(path).unwrap();
    }
}
