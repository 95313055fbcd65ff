//! The folder `ordered` in `--data_dir`: a log, and the file `voter`, which says whose votes it has.
//!
//! A voter must remember all that it has confirmed. So a log that is not whole ends the start, and an empty folder means a new voter.
//!
//! Lives here: these rules. Not here: the log (`runtime::ordered::disk`), the rest of `--data_dir` (`disk`).

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::node::disk::folder::{lock, make, unwritable};
use crate::node::disk::state::{Membership, ORDERED_FOLDER};
use crate::ordered::Restored;
use crate::runtime::mesh::Shared;
use crate::runtime::ordered::disk::{self, Disk, Serials};
use crate::storage::{Log, LogOptions, Origin, Syncing};

/// The file `voter`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Owner {
    pub voter: u64,
    pub node: String,
    /// `None` in a fixed ring.
    pub membership: Option<Membership>,
}

/// What a start has found. Without `--data_dir` that is nothing, and a new voter.
pub(super) struct Opened {
    pub voter: u64,
    pub restored: Restored,
    pub disk: Option<Disk>,
    pub lock: Option<File>,
}

/// Refuses a start without ordered databases on a folder that has them: their keys would seem to be gone.
pub(in crate::node) fn check_unwanted(data_dir: &Path) -> Result<(), String> {
    let path = data_dir.join(ORDERED_FOLDER);
    match path.join(OWNER_FILE).exists() {
        true => Err(format!("{} holds ordered databases; give the same --database N=ordered, or remove it.", path.display())),
        false => Ok(()),
    }
}

/// Opens the folder for this node, whose voter is `own.voter` if it needs a new one.
pub(super) fn open(
    data_dir: Option<&Path>,
    own: Owner,
    is_alone: bool,
    memory_bytes: usize,
    shared: &Arc<Shared>,
) -> Result<Opened, String> {
    let Some(data_dir) = data_dir else {
        return Ok(Opened { voter: own.voter, restored: Restored::default(), disk: None, lock: None });
    };
    let path = std::path::absolute(data_dir.join(ORDERED_FOLDER)).map_err(|error| unwritable(data_dir, &error))?;
    let failed = |error: io::Error| unwritable(&path, &error);
    make(&path).map_err(failed)?;
    let lock =
        lock(&path).map_err(|error| format!("{} cannot be locked: {error}; stop the node that uses it.", path.display()))?;
    let (old, logs) = (read_owner(&path)?, path.join(LOG_FOLDER));
    let origin = Origin { generation: 1, core: 0, cores: 1, buckets: 1 };
    let options = LogOptions::new(logs.clone(), origin, Syncing::Always, 8 * memory_bytes as u64 + LOG_SLACK_BYTES, own.voter);
    // The groups of another ring, or of an earlier stay in this one, must not compete with those of the ring.
    let (log, serials, restored, voter) = match old.filter(|old| old.membership == own.membership || is_alone) {
        Some(old) => {
            let (log, serials, restored) = disk::read(options).map_err(|why| unreadable(&logs, &why))?;
            // The folder may be a copy, and its first owner alive.
            let is_same = old.node == own.node || restored.has_only_voter(old.voter);
            (log, serials, restored, if is_same { old.voter } else { own.voter })
        }
        None => {
            move_aside(&path).and_then(|()| make(&logs)).map_err(failed)?;
            (Log::create(options), Serials::default(), Restored::default(), own.voter)
        }
    };
    let disk = Disk::start(log, serials, shared)?;
    write_owner(&path, &Owner { voter, ..own }).map_err(failed)?;
    Ok(Opened { voter, restored, disk: Some(disk), lock: Some(lock) })
}

fn unreadable(path: &Path, why: &str) -> String {
    format!(
        "{} cannot be used ({}); move the folder '{ORDERED_FOLDER}' away, and the node gets its groups from the other nodes.",
        path.display(),
        why.split(';').next().unwrap_or(why).trim_end_matches('.')
    )
}

fn read_owner(folder: &Path) -> Result<Option<Owner>, String> {
    let path = folder.join(OWNER_FILE);
    match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(unreadable(&path, &error.to_string())),
        Ok(bytes) => match serde_json::from_slice::<Owner>(&bytes) {
            Ok(owner) if owner.voter != 0 => Ok(Some(owner)),
            _ => Err(unreadable(&path, "it names no voter")),
        },
    }
}

fn write_owner(folder: &Path, owner: &Owner) -> io::Result<()> {
    let next = folder.join(OWNER_FILE).with_extension("new");
    let mut file = File::create(&next)?;
    file.write_all(&serde_json::to_vec(owner)?)?;
    file.sync_all()?;
    fs::rename(next, folder.join(OWNER_FILE))?;
    File::open(folder)?.sync_all()
}

/// Keeps a log that no longer counts: it may be the last copy of a group. The voter goes first, so a crash never leaves it with less.
fn move_aside(folder: &Path) -> io::Result<()> {
    if !folder.join(LOG_FOLDER).exists() {
        return Ok(());
    }
    let aside: PathBuf =
        (1..).map(|number| folder.join(format!("aside-{number}"))).find(|path| !path.exists()).unwrap_or_default();
    make(&aside)?;
    for name in [OWNER_FILE, LOG_FOLDER].into_iter().filter(|name| folder.join(name).exists()) {
        fs::rename(folder.join(name), aside.join(name))?;
        File::open(folder)?.sync_all()?;
    }
    log::warn!("this node is new in its ring, and begins as a new voter; its old ordered groups are in {}", aside.display());
    Ok(())
}

const OWNER_FILE: &str = "voter";
const LOG_FOLDER: &str = "log";
/// The bound of the log beyond eight times `--ordered_memory`, in bytes.
const LOG_SLACK_BYTES: u64 = 256 << 20;
