//! Backups of a running node.
//!
//! ```text
//!   node                                         pbcache backup
//!   syncs its log, or writes a snapshot    <--   connects to data_dir/control
//!   gives up no file from here on          -->   the manifest
//!                                          <--   a byte for each piece that it has copied, then the end of the stream
//!   confirms that the files were held      -->   writes `state`, which makes the copy a data folder
//! ```
//!
//! The command copies, not the node: a service may often write nowhere but in its own folder.
//!
//! Lives here: both ends of the socket. Not here: which files count (`logging`, `snapshots`), the command line (`tools::backup`).

use std::fs::{self, File, Permissions};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::Shutdown;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::bounded;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::folder::{self, unwritable};
use super::keeper::{Done, Keeper};
use super::logging::CHANGING;
use super::state::State;
use super::{Persistence, STOPPING, logging, snapshots};
use crate::node::ring::members;
use crate::node::start::start_thread;
use crate::storage::FORMAT;

/// The contents of a backup.
#[derive(Serialize, Deserialize)]
pub(super) struct Manifest {
    pub format: u16,
    pub state: State,
    /// Paths inside the folder, each with the most bytes to copy. The rest of a file becomes zeros.
    pub files: Vec<(PathBuf, u64)>,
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
fn prepare_backup(keeper: &mut Keeper, done: Done) {
    if keeper.logging.is_on { done(Ok(())) } else { snapshots::queue_snapshot(keeper, done) }
}

fn begin_backup(keeper: &mut Keeper) -> Result<Manifest, String> {
    let folder = keeper.claim()?;
    let (path, whole) = (folder.path.clone(), folder.state.clone());
    let mut state = whole.emptied();
    let mut files = match (whole.log, whole.snapshot) {
        (Some(log), _) => {
            state.log = Some(log);
            logging::hold_log(keeper)?
        }
        (None, Some(snapshot)) if !keeper.logging.is_on && whole.cold_reason.is_none() => {
            let snapshot = state.snapshot.insert(snapshot);
            (0..snapshot.layout.cores).map(|core| (snapshot.path(&path, core), u64::MAX)).collect()
        }
        _ => return Err(CHANGING.into()),
    };
    // Without its table a restored member would count as new, and begin empty.
    files.extend(Some((path.join(members::FILE_NAME), u64::MAX)).filter(|(table, _)| table.exists()));
    keeper.is_copied = true;
    let relative = |(file, bytes): (PathBuf, u64)| (file.strip_prefix(&path).unwrap_or(&file).into(), bytes);
    Ok(Manifest { format: FORMAT, state, files: files.into_iter().map(relative).collect() })
}

/// An answer proves that this process has held the files until now.
fn end_backup(keeper: &mut Keeper) -> Result<(), String> {
    keeper.is_copied = false;
    logging::on_disks(keeper, |disk, _| disk.storage_mut().unpin_files());
    keeper.wants_sweep = true;
    Ok(())
}

fn serve(mut stream: &UnixStream, persistence: &Persistence) -> io::Result<()> {
    stream.set_read_timeout(Some(SILENCE_MAX))?;
    stream.set_write_timeout(Some(SILENCE_MAX))?;
    let (sender, prepared) = bounded(1);
    persistence.send(|keeper| prepare_backup(keeper, Box::new(move |result| drop(sender.send(result)))));
    let prepared = prepared.recv().unwrap_or_else(|_| Err(STOPPING.into()));
    let manifest = prepared.and_then(|()| persistence.call(begin_backup));
    let copied = send(stream, &manifest).and_then(|()| io::copy(&mut stream, &mut io::sink()));
    let held = persistence.call(end_backup);
    copied.and_then(|_| if manifest.is_ok() { send(stream, &held) } else { Ok(()) })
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
            _ => "give the --data_dir of a running node with --durability, or copy a stopped node's folder with cp",
        };
        format!("no node answers in {}: {error}; {remedy}.", data_dir.display())
    })?;
    folder::make(target).map_err(|error| unwritable(target, &error))?;
    let mut answers = BufReader::new((&stream).take(ANSWERS_BYTES_MAX));
    let manifest: Manifest = receive(&mut answers)?;
    if manifest.format != FORMAT {
        return Err(format!("the node writes format {}, and this program {FORMAT}; use the node's release.", manifest.format));
    }
    let mut total_bytes = 0;
    for (name, bytes) in &manifest.files {
        total_bytes += copy_file((data_dir, target), name, *bytes, &stream).map_err(|error| {
            format!("{} was not copied: {error}; empty {} and try again.", name.display(), target.display())
        })?;
    }
    _ = stream.shutdown(Shutdown::Write);
    receive::<()>(&mut answers)?;
    manifest.state.write(target).map_err(|error| unwritable(target, &error))?;
    Ok(total_bytes)
}

fn copy_file((data_dir, target): (&Path, &Path), name: &Path, bytes: u64, mut node: &UnixStream) -> io::Result<u64> {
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
        node.write_all(b".")?;
    }
    copy.sync_all()?;
    File::open(parent)?.sync_all()?;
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
/// A command that has stopped must not keep the log from being cleaned.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// Copied between two signs of life.
const PIECE_BYTES: u64 = 16 << 20;
/// Room for the names of a million files.
const ANSWERS_BYTES_MAX: u64 = 64 << 20;
