//! The folder `ordered` in `--data_dir`: a log, and the file `voter`, which says whose votes it has.
//!
//! A voter must remember all that it has confirmed. So a folder that is not whole ends the start, and an empty one means a new voter.
//!
//! Lives here: these rules. Not here: the log (`runtime::ordered::disk`), the bytes of `voter` and the rest of `--data_dir` (`disk`).

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::disk::{End, Log, LogOptions, Syncing};
use crate::node::disk::folder::{lock, make, unless_absent, unwritable};
use crate::node::disk::state::{LOG_FOLDER, ORDERED_FOLDER};
use crate::node::disk::voter::{self, Owner};
use crate::node::options::Config;
use crate::ordered::Restored;
use crate::runtime::ordered::disk::{self, Disk, ORIGIN, Saved, Serials};
use crate::runtime::shared::Shared;

/// The node that opens the folder.
pub(super) struct Opener {
    /// With the voter that the node becomes if it needs a new one.
    pub own: Owner,
    pub is_alone: bool,
    pub allows_loss: bool,
    pub memory_bytes: usize,
    /// The numbers of the databases that were added when they had no keys.
    pub added: Vec<u8>,
}

/// The state that a start has found. Without `--data_dir` that is nothing, and a new voter.
pub(super) struct Opened {
    pub voter: u64,
    pub restored: Restored,
    pub disk: Option<Disk>,
    pub folder: Option<Folder>,
}

/// The locked folder.
pub(super) struct Folder {
    path: PathBuf,
    owner: Owner,
    _lock: File,
}

impl Folder {
    /// Notes the end of the closed log, and unlocks the folder.
    pub fn close(mut self, end: End) {
        self.owner.end = end.0;
        // `note_together` may have added some.
        self.owner.together = Owner::read(&self.path).ok().flatten().map_or(self.owner.together, |owner| owner.together);
        if let Err(error) = self.owner.write(&self.path) {
            log::warn!("the end of the ordered log is not noted: {}", unwritable(&self.path, &error));
        }
    }
}

/// Refuses a start without ordered databases on a folder that has them: their keys would seem to be gone.
pub(in crate::node) fn check_unwanted(data_dir: &Path) -> Result<(), String> {
    let path = data_dir.join(ORDERED_FOLDER);
    // A start that the ring has refused leaves a log without saves, and its options must be easy to take back.
    let is_unused = || matches!(read(data_dir), Ok(Some((_, saved))) if saved.saves_count() == 0);
    if path.join(voter::FILE_NAME).exists() && !is_unused() {
        return Err(format!("{} holds ordered databases; give the same --database N=ordered, or remove it.", path.display()));
    }
    // The operator has given them up. A folder that cannot be written to is refused later.
    _ = fs::remove_file(data_dir.join(voter::MARK_NAME));
    Ok(())
}

/// The ordered data of a data folder; `None` if it never had any. Changes nothing.
///
/// # Errors
/// The data is not whole: a sentence without a remedy.
pub(in crate::node) fn read(data_dir: &Path) -> Result<Option<(Owner, Saved)>, String> {
    let path = data_dir.join(ORDERED_FOLDER);
    let (file, logs) = (path.join(voter::FILE_NAME), path.join(LOG_FOLDER));
    let unusable = |path: &Path, why: String| {
        format!("{} cannot be used ({})", path.display(), why.split(';').next().unwrap_or(&why).trim_end_matches('.'))
    };
    if let Some(owner) = Owner::read(&path).map_err(|why| unusable(&file, why))? {
        let saved = disk::read(&logs, End(owner.end)).map_err(|why| unusable(&logs, why))?;
        return Ok(Some((owner, saved)));
    }
    // A first start that was cut leaves a log without saves. Earlier releases made no mark.
    let was_used = data_dir.join(voter::MARK_NAME).exists() || disk::read(&logs, End(0)).is_ok_and(|log| log.saves_count() > 0);
    if was_used { Err(format!("{} is missing", file.display())) } else { Ok(None) }
}

/// Opens the folder for this node.
pub(super) fn open(data_dir: Option<&Path>, opener: Opener, shared: &Arc<Shared>) -> Result<Opened, String> {
    let Some(data_dir) = data_dir else {
        return Ok(Opened { voter: opener.own.voter, restored: Restored::default(), disk: None, folder: None });
    };
    let path = std::path::absolute(data_dir.join(ORDERED_FOLDER)).map_err(|error| unwritable(data_dir, &error))?;
    let failed = |error: io::Error| unwritable(&path, &error);
    if !path.exists() && !opener.is_alone {
        // To move the folder away is the operator's way to make a member a new voter, which gets its groups from the others.
        unless_absent(fs::remove_file(data_dir.join(voter::MARK_NAME))).map_err(failed)?;
    }
    make(&path).map_err(failed)?;
    let lock =
        lock(&path).map_err(|error| format!("{} cannot be locked: {error}; stop the node that uses it.", path.display()))?;
    let (found, mut owner, logs) = (opener.find(data_dir)?, opener.own, path.join(LOG_FOLDER));
    found.iter().try_for_each(|(old, saved)| check_together(&path, old, saved, &owner, &opener.added))?;
    let disk_bytes = 8 * opener.memory_bytes as u64 + LOG_SLACK_BYTES;
    let options = LogOptions::new(logs.clone(), ORIGIN, Syncing::Always, disk_bytes, owner.voter);
    let file_bytes = options.file_bytes;
    let (disk, restored, old) = match found {
        Some((old, Saved { recovered, serials, restored })) => {
            // The folder may be a copy, and its first owner alive.
            if old.node == owner.node || restored.has_only_voter(old.voter) {
                owner.voter = old.voter;
            }
            owner.end = old.end;
            (Disk::start(Log::resume(options, &recovered), serials, shared)?, restored, Some(old))
        }
        None => {
            unless_absent(fs::remove_file(data_dir.join(voter::MARK_NAME))).map_err(failed)?;
            move_aside(&path).and_then(|()| make(&logs)).map_err(failed)?;
            (Disk::start(Log::create(options), Serials::default(), shared)?, Restored::default(), None)
        }
    };
    if old.as_ref() != Some(&owner) {
        owner.write(&path).map_err(failed)?;
    }
    voter::mark(data_dir).map_err(failed)?;
    let disk = disk.with_reserve(&path, file_bytes);
    Ok(Opened { voter: owner.voter, restored, disk: Some(disk), folder: Some(Folder { path, owner, _lock: lock }) })
}

/// Notes the databases that are `together`, after the ring has added one. A backup must know them; a start has the member table.
pub(in crate::node) fn note_together(config: &Config) {
    if let Some(path) = config.options.data_dir.as_ref().map(|data_dir| data_dir.join(ORDERED_FOLDER))
        && let Ok(Some(mut owner)) = Owner::read(&path)
    {
        owner.together = config.ordered.keys.together().collect();
        owner.write(&path).unwrap_or_else(|error| log::warn!("{}", unwritable(&path, &error)));
    }
}

/// Refuses to change which ordered databases are `together`: their keys would seem to be gone.
fn check_together(path: &Path, old: &Owner, saved: &Saved, own: &Owner, added: &[u8]) -> Result<(), String> {
    let differs = |number: &&u8| old.together.contains(number) != own.together.contains(number) && !added.contains(number);
    let Some(number) = old.together.iter().chain(&own.together).find(differs).filter(|_| saved.saves_count() > 0) else {
        return Ok(());
    };
    let how = if old.together.contains(number) { "with" } else { "without" };
    Err(format!(
        "{} was written {how} --database {number}=together,ordered; start so again, and move the keys with `pbcache export`.",
        path.display()
    ))
}

impl Opener {
    /// The data with which this node goes on; `None` for a new voter.
    fn find(&self, data_dir: &Path) -> Result<Option<(Owner, Saved)>, String> {
        let path = data_dir.join(ORDERED_FOLDER);
        // The groups of another ring, or of an earlier stay in this one, must not compete with those of the ring.
        if !self.is_alone && Owner::read(&path).is_ok_and(|old| old.is_some_and(|old| old.membership != self.own.membership)) {
            return Ok(None);
        }
        read(data_dir).or_else(|damage| {
            if self.allows_loss {
                log::error!("the ordered data of this node is given up: {damage}");
                return Ok(None);
            }
            // `open` may have made the folder, whose absence has a meaning.
            _ = fs::remove_dir(&path);
            Err(match self.is_alone {
                true => {
                    format!("{damage}; restore a backup, or start once with --allow_loss, which empties the ordered databases.")
                }
                false => format!("{damage}; start once with --allow_loss, and the node gets its groups from the other nodes."),
            })
        })
    }
}

/// Keeps a log that no longer counts: it may be the last copy of a group. The voter goes first, so a crash never leaves it with less.
fn move_aside(folder: &Path) -> io::Result<()> {
    let names: Vec<_> = [voter::FILE_NAME, LOG_FOLDER].into_iter().filter(|name| folder.join(name).exists()).collect();
    if names.is_empty() {
        return Ok(());
    }
    let aside: PathBuf =
        (1..).map(|number| folder.join(format!("aside-{number}"))).find(|path| !path.exists()).unwrap_or_default();
    make(&aside)?;
    for name in names {
        fs::rename(folder.join(name), aside.join(name))?;
        File::open(folder)?.sync_all()?;
    }
    log::warn!("this node begins as a new voter; its old ordered groups are in {}", aside.display());
    Ok(())
}

/// The bound of the log beyond eight times `--ordered_memory`, in bytes.
const LOG_SLACK_BYTES: u64 = 256 << 20;
