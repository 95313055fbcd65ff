//! Backups of a running node.
//!
//! ```text
//!   node                                         pbcache backup
//!   cuts its logs, or writes a snapshot    <--   connects to data_dir/control
//!   gives up no file from here on          -->   the manifest
//!                                          <--   a byte for each piece and each file that it has copied, then the end of the stream
//!   lets go of each copied file
//!   confirms that the files were held      -->   writes `state`, which makes the copy a data folder
//! ```
//!
//! The command copies, not the node: a service may often write nowhere but in its own folder. Clients never wait for it: a backup that falls
//! too far behind is broken off.
//!
//! The command turns a log with stubs into a snapshot (`cold_backup`). If the flash files lack a value for that, it asks for a second
//! round, in which the node writes a snapshot.
//!
//! Lives here: both ends of the socket, and the files of a backup. Not here: how a log keeps its files (`crate::disk`), the command line (`tools::backup`).

use std::fs::{self, File, Permissions};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::Shutdown;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::bounded;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::cold_backup::{ColdManifest, Failure, Folders};
use super::folder::{self, Folder, unwritable};
use super::keeper::{Done, Keeper};
use super::logging::{self, CHANGING};
use super::state::{self, Generation, ORDERED_FOLDER, State};
use super::voter::{self, Owner};
use super::{Fsync, Persistence, STOPPING, snapshots};
use crate::disk::{End, FORMAT, FileName, Log};
use crate::node::control::{Cores, await_answer};
use crate::node::ring::{self, members};
use crate::node::start::start_thread;

/// The contents of a backup.
#[derive(Serialize, Deserialize)]
pub(super) struct Manifest {
    pub format: u16,
    pub state: State,
    /// Paths inside the folder, each with the most bytes to copy. The rest of a file becomes zeros.
    pub files: Vec<(PathBuf, u64)>,
    /// The file `voter` of the copy, if the node has ordered databases.
    #[serde(default)]
    pub voter: Option<Owner>,
    /// Why the copy may lack the last acknowledged writes.
    #[serde(default)]
    pub gap: Option<String>,
    /// The log has stubs. `format` is then `COLD_FORMAT`.
    #[serde(default)]
    pub cold: Option<ColdManifest>,
}

/// A backup of a log with stubs may take two rounds.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Round {
    First,
    Fallback,
}

/// The end of a round, at the command.
enum Copied {
    /// `gap` is that of the manifest.
    Written { bytes: u64, gap: Option<String> },
    /// The command has asked for the fallback, for this reason.
    Abandoned(String),
}

/// A log that keeps its files for a copy.
struct Held {
    files: Vec<(PathBuf, u64)>,
    end: End,
}

impl Held {
    fn new(log: &mut Log) -> Self {
        Self { files: log.pin_files(), end: log.end_of_copy() }
    }
}

/// The node's end. It serves one backup at a time, until it is dropped.
pub(super) struct Socket {
    listener: Arc<UnixListener>,
    path: PathBuf,
}

impl Socket {
    /// The caller holds the folder's lock.
    pub fn open(data_dir: &Path, persistence: Persistence) -> io::Result<Self> {
        let path = data_dir.join(SOCKET_NAME);
        _ = fs::remove_file(&path);
        let listener = Arc::new(at_socket(data_dir, UnixListener::bind)?);
        fs::set_permissions(&path, Permissions::from_mode(0o600))?;
        let socket = Self { listener: listener.clone(), path };
        let accept = move || {
            for stream in listener.incoming() {
                match stream {
                    Ok(stream) => {
                        serve(&stream, &persistence).unwrap_or_else(|error| log::warn!("a backup broke off: {error}"))
                    }
                    // The listener was shut down.
                    Err(error) if error.kind() == io::ErrorKind::InvalidInput => return,
                    Err(_) => std::thread::sleep(Duration::from_secs(1)),
                }
            }
        };
        start_thread("pbcache-backup", accept).map_err(|error| io::Error::other(error.0))?;
        Ok(socket)
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        _ = socket2::SockRef::from(&*self.listener).shutdown(Shutdown::Both);
        _ = fs::remove_file(&self.path);
    }
}

/// Calls `done` when the folder has, or its log will have after a sync, all writes so far.
fn prepare_backup(keeper: &mut Keeper, round: Round, done: Done) {
    if copies_log(keeper, round) || saves_only_ordered(keeper) { done(Ok(())) } else { snapshots::queue_snapshot(keeper, done) }
}

fn copies_log(keeper: &Keeper, round: Round) -> bool {
    keeper.logging.is_on && (keeper.flash.is_none() || (round == Round::First && keeper.logging.growing.is_none()))
}

/// A snapshot would make such a node load its cache at later starts.
fn saves_only_ordered(keeper: &Keeper) -> bool {
    let saves_items = keeper.logging.is_on || keeper.saving.is_on;
    keeper.config.ordered.keys.is_on() && !saves_items && keeper.folder.as_ref().is_none_or(|folder| !folder.state.has_items())
}

fn begin_backup(keeper: &mut Keeper, round: Round) -> Result<Manifest, String> {
    let options = &keeper.config.options;
    let path = options.data_dir.as_ref().and_then(|path| std::path::absolute(path).ok()).unwrap_or_default();
    let state = match &keeper.folder {
        Some(folder) => folder.state.emptied(),
        None => {
            let (node, cluster) = (ring::own_id(options).map_err(|error| error.0)?, options.cluster_name.clone());
            State { node, cluster, membership: keeper.membership, ..State::default() }
        }
    };
    let mut manifest = Manifest { format: FORMAT, state, files: Vec::new(), voter: None, gap: None, cold: None };
    // Without its table a restored member would count as new, and begin empty.
    manifest.files.extend(Some((path.join(members::FILE_NAME), u64::MAX)).filter(|(table, _)| table.exists()));
    let mut logs = add_items(keeper, round, &mut manifest)?;
    if keeper.config.ordered.keys.is_on() {
        let held =
            on_ordered_log(keeper, Held::new).ok_or("the ordered log has failed or does not answer; see the node's log.")?;
        let owner = Owner::read(&path.join(ORDERED_FOLDER)).ok().flatten();
        let mut owner = owner.ok_or("the file ordered/voter is damaged or missing; stop the node, which writes it again.")?;
        (owner.node, owner.end) = (String::new(), held.end.0);
        manifest.voter = Some(owner);
        logs.push(held);
    }
    // The oldest files of all logs first: cleaning reaches them first.
    let longest = logs.iter().map(|log| log.files.len()).max().unwrap_or(0);
    manifest.files.extend((0..longest).flat_map(|index| logs.iter().filter_map(move |log| log.files.get(index).cloned())));
    for (file, _) in &mut manifest.files {
        *file = file.strip_prefix(&path).unwrap_or(file).into();
    }
    keeper.is_copied = true;
    Ok(manifest)
}

/// Names the log or the snapshot in the manifest, and holds the logs of the cores.
fn add_items(keeper: &Keeper, round: Round, manifest: &mut Manifest) -> Result<Vec<Held>, String> {
    let Some(Folder { path, state, .. }) = keeper.folder.as_ref().filter(|_| !saves_only_ordered(keeper)) else {
        return Ok(Vec::new());
    };
    match (state.log.clone().filter(|_| keeper.flash.is_none() || copies_log(keeper, round)), state.snapshot.clone()) {
        (Some(log), _) if keeper.logging.growing.is_none() => {
            let cores = keeper.cores()?;
            cut_logs(cores)?;
            // A log that takes no writes is worth a copy all the more. In `always` it has every acknowledged write.
            let synced = logging::sync_cores(cores, logging::SYNC_WAIT);
            manifest.gap = synced.err().filter(|_| keeper.handle.settings().fsync != Fsync::Always);
            let logs = cores.ask(|core| core.disk().map(|(disk, _)| Held::new(disk.storage_mut())));
            let logs: Vec<_> = logs.into_iter().flatten().collect();
            manifest.state.log = Some(Generation { ends: logs.iter().map(|log| log.end.0).collect(), ..log });
            if keeper.flash.is_some() {
                (manifest.format, manifest.cold) = (COLD_FORMAT, Some(ColdManifest::of(keeper).ok_or(CHANGING)?));
            }
            if logs.len() == cores.inboxes.len() { Ok(logs) } else { Err("a core does not answer; try again.".into()) }
        }
        (None, Some(snapshot)) if !copies_log(keeper, round) && state.cold_reason.is_none() => {
            manifest.files.extend((0..snapshot.layout.cores).map(|core| (snapshot.path(path, core), u64::MAX)));
            manifest.state.snapshot = Some(snapshot);
            manifest.gap.clone_from(&keeper.saving.damage);
            Ok(Vec::new())
        }
        _ => Err(CHANGING.into()),
    }
}

/// Lets the copies of all logs end at one point in the order of commands: an element that moves between cores is in them exactly once.
fn cut_logs(cores: &Cores) -> Result<(), String> {
    let Some(sequencer) = cores.shared.services.multi_core.sequencer.get() else { return Ok(()) };
    let (sender, signs) = bounded(cores.inboxes.len());
    sequencer.run_everywhere(&cores.shared.cores, move |core| {
        // Nobody would let go of the files of a backup that has given up.
        if sender.send(()).is_ok() {
            core.end_copy_here();
        }
    });
    let is_cut = cores.inboxes.iter().all(|_| await_answer(&signs).is_some());
    is_cut.then_some(()).ok_or_else(|| "a script or a core keeps the node busy; try again.".into())
}

fn release_file(keeper: &Keeper, path: &Path) {
    let Some(FileName { core, sequence, .. }) = path.file_name().and_then(|name| FileName::parse(name.to_str()?)) else {
        return;
    };
    if path.starts_with(ORDERED_FOLDER) {
        on_ordered_log(keeper, move |log| log.unpin_file(sequence));
    } else if let Ok(cores) = keeper.cores() {
        cores.ask_one(core.into(), move |core| core.disk().map(|(disk, _)| disk.storage_mut().unpin_file(sequence)));
    }
}

fn release_logs(keeper: &Keeper) {
    logging::on_disks(keeper, |disk, _| disk.storage_mut().unpin_files());
    on_ordered_log(keeper, Log::unpin_files);
}

/// Breaks off a backup before its files stop the writes. Returns the time until the next look.
pub(super) fn tend_backup(keeper: &mut Keeper) -> Option<Duration> {
    let cores = keeper.cores().ok().filter(|_| keeper.is_copied)?;
    let of_cores = cores.ask(|core| core.disk().is_some_and(|(disk, _)| disk.storage().is_copy_in_the_way()));
    if of_cores.contains(&true) || on_ordered_log(keeper, |log| log.is_copy_in_the_way()) == Some(true) {
        log::warn!("{OVERTAKEN}");
        _ = end_backup(keeper);
    }
    Some(LOOK)
}

/// A success proves that this process has held the files until they were copied.
fn end_backup(keeper: &mut Keeper) -> Result<(), String> {
    release_logs(keeper);
    keeper.wants_sweep = true;
    if std::mem::take(&mut keeper.is_copied) { Ok(()) } else { Err(OVERTAKEN.into()) }
}

/// `None` without such a log.
fn on_ordered_log<T: Send + 'static>(keeper: &Keeper, task: impl FnOnce(&mut Log) -> T + Send + 'static) -> Option<T> {
    let ordered = keeper.cores().ok()?.shared.services.ordered.get()?;
    ordered.ask(ORDERED_WAIT, |thread| thread.disk.as_mut().map(|disk| task(disk.log())))?
}

fn serve(stream: &UnixStream, persistence: &Persistence) -> io::Result<()> {
    stream.set_read_timeout(Some(SILENCE_MAX))?;
    stream.set_write_timeout(Some(SILENCE_MAX))?;
    match serve_round(stream, persistence, Round::First)? {
        Some(round) => serve_round(stream, persistence, round).map(drop),
        None => Ok(()),
    }
}

/// Returns the next round, if the command asks for one.
fn serve_round(stream: &UnixStream, persistence: &Persistence, round: Round) -> io::Result<Option<Round>> {
    let (sender, prepared) = bounded(1);
    persistence.send(move |keeper| prepare_backup(keeper, round, Box::new(move |result| drop(sender.send(result)))));
    let prepared = prepared.recv().unwrap_or_else(|_| Err(STOPPING.into()));
    let manifest = prepared.and_then(|()| persistence.call(move |keeper| begin_backup(keeper, round)));
    let next = send(stream, &manifest).and_then(|()| follow(stream, manifest.iter().flat_map(|one| &one.files), persistence));
    let held = persistence.call(end_backup);
    match next? {
        None if manifest.is_ok() => send(stream, &held).map(|()| None),
        next => Ok(next),
    }
}

/// Lets go of each file that the command has copied, until the command ends its stream or asks for another round.
fn follow<'a>(
    stream: &UnixStream,
    files: impl Iterator<Item = &'a (PathBuf, u64)>,
    persistence: &Persistence,
) -> io::Result<Option<Round>> {
    let mut files = files.peekable();
    for sign in BufReader::new(stream).bytes() {
        match sign? {
            FILE_COPIED => {
                if let Some((path, _)) = files.next().cloned() {
                    // The command may go on for long, and needs no later file.
                    let is_last = files.peek().is_none();
                    persistence.send(move |keeper| if is_last { release_logs(keeper) } else { release_file(keeper, &path) });
                }
            }
            FALLBACK_WANTED => return Ok(Some(Round::Fallback)),
            _ => {}
        }
    }
    Ok(None)
}

/// Copies the items of the node that runs on `data_dir` into a new or empty folder. Returns the number of bytes.
pub fn copy(data_dir: &Path, target: &Path) -> Result<u64, String> {
    let target = &std::path::absolute(target).map_err(|error| unwritable(target, &error))?;
    if fs::read_dir(target)
        .is_ok_and(|mut entries| entries.any(|entry| !entry.is_ok_and(|one| one.file_name() == "lost+found")))
    {
        return Err(format!("{} is not empty; give a new folder.", target.display()));
    }
    let stream = at_socket(data_dir, UnixStream::connect).map_err(|error| {
        let remedy = match error.kind() {
            io::ErrorKind::PermissionDenied => "run this command as the node's user",
            _ => "give the --data_dir of a running node with --durability or ordered databases, or copy a stopped node's folder with cp",
        };
        format!("no node answers in {}: {error}; {remedy}.", data_dir.display())
    })?;
    folder::make(target).map_err(|error| unwritable(target, &error))?;
    let mut answers = BufReader::new((&stream).take(ANSWERS_BYTES_MAX));
    let (folders, place) = (Folders { data_dir, target }, target.display());
    let reason = match copy_round(folders, &stream, &mut answers)? {
        Copied::Written { bytes, gap: None } => return Ok(bytes),
        Copied::Written { gap: Some(why), .. } => {
            return Err(format!("{place} has the data on the node's disk, but may lack its last writes: {why}"));
        }
        Copied::Abandoned(reason) => reason,
    };
    empty(target).map_err(|error| unwritable(target, &error))?;
    Err(match copy_round(folders, &stream, &mut answers)? {
        Copied::Written { gap: Some(damage), .. } => {
            format!("{place} can be restored, but is not of one instant, and {damage}")
        }
        Copied::Written { gap: None, .. } => format!(
            "{place} can be restored, but is not of one instant, because {reason}; try again with a faster target, or when fewer writes come."
        ),
        Copied::Abandoned(reason) => format!("{reason}; empty {place} and try again."),
    })
}

/// Copies the files of the next manifest.
fn copy_round(folders: Folders<'_>, mut stream: &UnixStream, answers: &mut impl BufRead) -> Result<Copied, String> {
    let Folders { data_dir, target } = folders;
    let mut manifest: Manifest = receive(answers)?;
    if manifest.format != if manifest.cold.is_some() { COLD_FORMAT } else { FORMAT } {
        return Err(format!("the node writes format {}, and this program {FORMAT}; use the node's release.", manifest.format));
    }
    if manifest.voter.is_none() && data_dir.join(ORDERED_FOLDER).join(voter::FILE_NAME).exists() {
        return Err("the node's release cannot back up its ordered databases; stop the node, and copy its folder.".into());
    }
    // Until `state` is whole, neither a start nor a check takes the copy for a data folder.
    fs::write(target.join(state::FILE_NAME), "").map_err(|error| unwritable(target, &error))?;
    let (mut bytes, mut log_bytes) = (0, 0);
    for (name, most_bytes) in &manifest.files {
        let file_bytes = copy_file(folders, name, *most_bytes, stream).map_err(|error| {
            // A file may be gone because the node has broken the backup off.
            _ = stream.shutdown(Shutdown::Write);
            let reason = receive::<()>(answers).err().filter(|_| error.kind() == io::ErrorKind::NotFound);
            reason.unwrap_or_else(|| {
                format!("{} was not copied: {error}; empty {} and try again.", name.display(), target.display())
            })
        })?;
        *if name.starts_with(state::LOG_FOLDER) { &mut log_bytes } else { &mut bytes } += file_bytes;
    }
    match manifest
        .cold
        .as_ref()
        .and_then(|cold| Some(cold.convert(manifest.state.log.take()?, folders, &mut heartbeat(stream))))
    {
        None => bytes += log_bytes,
        Some(Ok(converted)) => (manifest.state.snapshot, bytes) = (Some(converted.snapshot), bytes + converted.bytes),
        Some(Err(Failure::Target(sentence))) => return Err(sentence),
        Some(Err(Failure::Source(reason))) => {
            // A node that has gone shows at its next answer.
            _ = stream.write_all(&[FALLBACK_WANTED]);
            return Ok(Copied::Abandoned(reason));
        }
    }
    _ = stream.shutdown(Shutdown::Write);
    receive::<()>(answers)?;
    if let Some(owner) = &manifest.voter {
        owner
            .write(&target.join(ORDERED_FOLDER))
            .and_then(|()| voter::mark(target))
            .map_err(|error| unwritable(target, &error))?;
    }
    manifest.state.write(target).map_err(|error| unwritable(target, &error))?;
    Ok(Copied::Written { bytes, gap: manifest.gap })
}

/// Returns a function that sends a sign of life if the last one is old.
fn heartbeat(mut node: &UnixStream) -> impl FnMut() {
    let mut sent_at = Instant::now();
    move || {
        if sent_at.elapsed() > SILENCE_MAX / 60 {
            sent_at = Instant::now();
            _ = node.write_all(&[PIECE_COPIED]);
        }
    }
}

/// Removes the files of an abandoned round. The folder had no others.
fn empty(target: &Path) -> io::Result<()> {
    for entry in fs::read_dir(target)? {
        let entry = entry?;
        if !entry.file_type()?.is_dir() {
            fs::remove_file(entry.path())?;
        } else if entry.file_name() != "lost+found" {
            fs::remove_dir_all(entry.path())?;
        }
    }
    Ok(())
}

fn copy_file(Folders { data_dir, target }: Folders<'_>, name: &Path, bytes: u64, mut node: &UnixStream) -> io::Result<u64> {
    // The command may run as root, and the node does not.
    if !name.components().all(|part| matches!(part, Component::Normal(_))) {
        return Err(io::ErrorKind::InvalidFilename.into());
    }
    let source = File::options().read(true).custom_flags(libc::O_NOFOLLOW).open(data_dir.join(name))?;
    let (size, path) = (source.metadata()?.len(), target.join(name));
    let (bytes, parent) = (bytes.min(size), path.parent().unwrap_or(target));
    folder::make(parent)?;
    let mut copy = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
    copy.set_len(size)?;
    for offset in (0..bytes).step_by(PIECE_BYTES as usize) {
        let piece_bytes = PIECE_BYTES.min(bytes - offset);
        if io::copy(&mut (&source).take(piece_bytes), &mut copy)? < piece_bytes {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        copy.sync_data()?;
        node.write_all(&[PIECE_COPIED])?;
    }
    copy.sync_all()?;
    File::open(parent)?.sync_all()?;
    node.write_all(&[FILE_COPIED])?;
    Ok(bytes)
}

fn send<T: Serialize>(mut stream: &UnixStream, answer: &Result<T, String>) -> io::Result<()> {
    writeln!(stream, "{}", serde_json::to_string(answer)?)
}

fn receive<T: DeserializeOwned>(answers: &mut impl BufRead) -> Result<T, String> {
    let answer = answers.lines().next().and_then(|line| serde_json::from_str(&line.ok()?).ok());
    answer.unwrap_or_else(|| Err("the node broke the backup off; empty the target and try again.".into()))
}

/// The path of a socket has at most 107 bytes. A longer one goes through the folder's descriptor.
fn at_socket<T>(data_dir: &Path, open: impl Fn(PathBuf) -> io::Result<T>) -> io::Result<T> {
    match open(data_dir.join(SOCKET_NAME)) {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
            let folder = File::open(data_dir)?;
            open(format!("/proc/self/fd/{}/{SOCKET_NAME}", folder.as_raw_fd()).into())
        }
        result => result,
    }
}

const SOCKET_NAME: &str = "control";
/// The command's signs. Earlier releases send only the first, and take both for signs of life.
const PIECE_COPIED: u8 = b'.';
const FILE_COPIED: u8 = b'+';
/// Only the answer to a manifest with stubs.
const FALLBACK_WANTED: u8 = b'!';
/// The format in such a manifest. The commands of earlier releases refuse it: they would copy the stubs without their values.
const COLD_FORMAT: u16 = FORMAT + 200;
/// How often the node looks whether the backup is in the way of its writes.
const LOOK: Duration = Duration::from_millis(100);
/// Longest wait for the thread of the ordered keyspace.
const ORDERED_WAIT: Duration = Duration::from_secs(10);
const OVERTAKEN: &str = "the backup was broken off, because it fell so far behind the writes that they lacked space; use a faster target, or free some space.";
/// A command that has stopped must not keep the log from being cleaned.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// Copied between two signs of life.
const PIECE_BYTES: u64 = 16 << 20;
/// Room for the names of a million files.
const ANSWERS_BYTES_MAX: u64 = 64 << 20;
