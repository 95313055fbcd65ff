//! One file of the flash tier: its checks, its lock, its size and its head.
//!
//! A new file gets its head before its space, so a crash leaves a file that is empty or can be recognised.
//!
//! Lives here: the system calls, and a sentence for each of their errors. Not here: the files as a set (`mod`).
//! Unsafe lives here: `access`.

use std::ffi::CString;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::head::{FORMAT, Found, Head};
use crate::arena::Blocks;
use crate::engine::flash::Regions;
use crate::node::control::files::is_full;
use crate::node::control::units;
use crate::node::options::flash::FlashFile;
use crate::node::start::process;
use crate::runtime::os::disk_files;
use crate::runtime::os::sys;
use crate::runtime::os::sys::free_bytes;

/// A file that this node has locked. The lock ends with the last use of the file, which may be a late write of a core.
pub(super) struct Locked {
    pub option: FlashFile,
    pub file: File,
    pub found: Found,
    /// Its length before this start; `None` if this start has made it.
    old_bytes: Option<u64>,
}

/// The result of looking at a file without changing it.
pub(super) struct Look {
    pub found: Found,
    pub place: Place,
    pub length_bytes: u64,
    /// The file system, by its device.
    pub device: u64,
    /// The space that the file still needs, and that its file system has.
    pub needed_bytes: u64,
    pub free_bytes: u64,
}

/// Equal for two names of one file.
#[derive(PartialEq, Eq)]
pub(super) enum Place {
    Existing { device: u64, inode: u64 },
    New(PathBuf),
}

/// Checks a file that another process may still hold. `data_dir` need not exist yet. `heads` are those of `SavedTier::heads_at`.
pub(super) fn look(option: &FlashFile, data_dir: Option<&Path>, heads: &[Head]) -> Result<Look, String> {
    let path = &option.path;
    let looked = match fs::metadata(path) {
        Ok(metadata) => look_at_file(option, &metadata, heads),
        Err(error) if error.kind() == ErrorKind::NotFound => look_at_folder(option, data_dir),
        Err(error) => Err(unusable(&error)),
    };
    looked.map_err(|fault| sentence(path, &fault))
}

fn look_at_file(option: &FlashFile, metadata: &Metadata, heads: &[Head]) -> Result<Look, String> {
    check_kind(&option.path, metadata)?;
    let file = File::options().read(true).write(true).open(&option.path).map_err(|error| unusable(&error))?;
    Ok(Look {
        found: own_head(&file, &read_first_block(&file)?, option, heads)?,
        place: Place::Existing { device: metadata.dev(), inode: metadata.ino() },
        length_bytes: metadata.len(),
        device: metadata.dev(),
        // By its length, not its blocks: a file system that compresses never gives a file all its blocks.
        needed_bytes: option.size_bytes.saturating_sub(metadata.len()),
        free_bytes: free_bytes(&option.path).unwrap_or(u64::MAX),
    })
}

fn look_at_folder(option: &FlashFile, data_dir: Option<&Path>) -> Result<Look, String> {
    let path = std::path::absolute(&option.path).map_err(|error| unusable(&error))?;
    let folder = path.parent().unwrap_or(&path);
    let existing = folder.ancestors().find(|folder| folder.exists()).unwrap_or(folder);
    if existing != folder && !is_in(&option.path, data_dir) {
        return Err(format!("cannot be made, because the folder {} does not exist; make or mount it", folder.display()));
    }
    let look = || {
        let name = CString::new(existing.as_os_str().as_bytes())?;
        // SAFETY: the string lives during the call.
        if unsafe { libc::access(name.as_ptr(), libc::W_OK | libc::X_OK) } != 0 {
            return Err(io::Error::last_os_error());
        }
        Ok(Look {
            found: Found::Empty,
            place: Place::New(existing.canonicalize()?.join(path.strip_prefix(existing).unwrap_or(&path))),
            length_bytes: 0,
            device: existing.metadata()?.dev(),
            needed_bytes: option.size_bytes,
            free_bytes: free_bytes(existing).unwrap_or(u64::MAX),
        })
    };
    look().map_err(|error| unusable(&error))
}

/// Whether a file lies directly in this folder.
pub(in crate::node) fn is_in(path: &Path, folder: Option<&Path>) -> bool {
    let resolve = |path: &Path| path.canonicalize().or_else(|_| std::path::absolute(path)).ok();
    let parent = std::path::absolute(path).ok().and_then(|path| resolve(path.parent()?));
    parent.is_some() && parent == folder.and_then(resolve)
}

impl Locked {
    /// Opens or creates the file, and changes nothing in it.
    pub fn open(option: &FlashFile, heads: &[Head]) -> Result<Self, String> {
        let path = &option.path;
        let open = || {
            let is_new = !path.exists();
            let file = File::options().read(true).write(true).create(true).truncate(false).mode(0o600).open(path);
            let file = file.map_err(|error| unusable(&error))?;
            process::when_free(LOCK_WAIT, || sys::flock(&file, libc::LOCK_EX)).map_err(|error| unlockable(&error))?;
            let metadata = file.metadata().map_err(|error| unusable(&error))?;
            check_kind(path, &metadata)?;
            let block = read_first_block(&file)?;
            let found = own_head(&file, &block, option, heads)?;
            if matches!(found, Found::Whole(_)) && Head::decode(&block) != found {
                log::warn!("{}", sentence(path, "has a damaged head, which is written again; check that disk"));
            }
            Ok(Self { option: option.clone(), file, found, old_bytes: (!is_new).then_some(metadata.len()) })
        };
        open().map_err(|fault: String| sentence(path, &fault))
    }

    pub fn old_bytes(&self) -> u64 {
        self.old_bytes.unwrap_or(0)
    }

    /// Gives the file at least its size. A file without a head of pbcache gets this one.
    pub fn allocate(&self, head: Head) -> Result<(), String> {
        let allocate = || {
            if self.old_bytes() == 0 {
                sys::forbid_copy_on_write(&self.file);
            }
            if matches!(self.found, Found::Empty | Found::Foreign) {
                self.write_head(head)?;
                sync_name(&self.option.path)?;
            }
            match disk_files::allocate(&self.file, self.option.size_bytes) {
                // btrfs asks for the space of an existing file again. A full disk must not keep its values from being read.
                Err(error) if is_full(&error) && matches!(self.found, Found::Whole(_)) => {
                    disk_files::allocate_range(&self.file, self.old_bytes()..self.option.size_bytes)?;
                }
                allocated => allocated?,
            }
            self.file.sync_all()
        };
        allocate().map_err(|error| self.unwritable(&error))
    }

    /// Takes back `open` and `allocate`, as far as that is possible.
    pub fn undo(&self) {
        _ = self.old_bytes.map_or_else(|| fs::remove_file(&self.option.path), |bytes| self.file.set_len(bytes));
    }

    /// Replaces the head durably, and frees the space beyond the file's size.
    pub fn stamp(&self, head: Head) -> Result<(), String> {
        let stamped = self.write_head(head).and_then(|()| match self.old_bytes() > self.option.size_bytes {
            true => self.file.set_len(self.option.size_bytes),
            false => Ok(()),
        });
        stamped.map_err(|error| self.unwritable(&error))
    }

    /// Writes the file again under its name, if it was deleted meanwhile.
    pub fn rescue(&self) -> Result<(), String> {
        let path = &self.option.path;
        if self.file.metadata().is_ok_and(|metadata| metadata.nlink() > 0) {
            return Ok(());
        }
        log::warn!("{}", sentence(path, "was deleted, and is written again"));
        let rescue = || {
            let copy = File::options().write(true).create_new(true).mode(0o600).open(path)?;
            let mut blocks = Blocks::zeroed(COPY_BYTES);
            for offset in (0..self.option.size_bytes).step_by(COPY_BYTES) {
                let count = self.file.read_at(&mut blocks, offset)?;
                copy.write_all_at(&blocks[..count], offset)?;
            }
            copy.sync_all()?;
            sync_name(path)
        };
        rescue()
            .map_err(|error| sentence(path, &format!("was deleted, and cannot be written again: {error}; restore a backup")))
    }

    pub fn unwritable(&self, error: &io::Error) -> String {
        let size = units::bytes(self.option.size_bytes as f64);
        let fault = match error.kind() {
            _ if is_full(error) => format!("finds no room for {size}; free some space, or give a smaller size"),
            ErrorKind::FileTooLarge => format!("cannot be as large as {size} here; give several smaller files"),
            _ => format!("cannot be written: {error}; check the disk"),
        };
        sentence(&self.option.path, &fault)
    }

    fn write_head(&self, head: Head) -> io::Result<()> {
        self.file.write_all_at(&head.encode(), 0)?;
        self.file.sync_data()
    }
}

/// Makes the name of a new file durable.
fn sync_name(path: &Path) -> io::Result<()> {
    let path = path.canonicalize()?;
    File::open(path.parent().unwrap_or(&path))?.sync_all()
}

/// Errors are half a sentence with the remedy, as in the functions below.
fn unlockable(error: &io::Error) -> String {
    match error.kind() {
        ErrorKind::WouldBlock => "is in use by another process; stop it, or give another path".into(),
        _ => format!("cannot be locked: {error}; choose another file system"),
    }
}

fn read_first_block(file: &File) -> Result<Vec<u8>, String> {
    let mut block = Blocks::zeroed(Regions::HEAD_BYTES as usize);
    let count = file.read_at(&mut block, 0).map_err(|error| format!("cannot be read: {error}; check the disk"))?;
    Ok(block[..count].to_vec())
}

pub(super) fn read_head(file: &File) -> Result<Found, String> {
    known_head(&read_first_block(file)?)
}

fn known_head(block: &[u8]) -> Result<Found, String> {
    match Head::decode(block) {
        Found::Newer { format } => Err(format!(
            "was written by a newer pbcache (format {format}), and this one reads up to format {FORMAT}; use the newer release"
        )),
        found => Ok(found),
    }
}

/// Refuses a file that this node may not overwrite. A damaged head counts as the one of `heads` that it was: the values have checksums.
fn own_head(file: &File, block: &[u8], option: &FlashFile, heads: &[Head]) -> Result<Found, String> {
    if !matches!(Head::decode(block), Found::Whole(_)) {
        if begins_with_zeros(file) {
            return Ok(Found::Empty);
        } else if let Some(head) = heads.iter().find(|head| head.is_damaged_in(block)) {
            return Ok(Found::Whole(*head));
        }
    }
    match known_head(block)? {
        Found::Foreign if !option.replaces_foreign => {
            Err("is not a flash file of pbcache; delete it, or give another path".into())
        }
        found => Ok(found),
    }
}

/// Whether a file looks like one of `fallocate` or `truncate`. The images of file systems have their first bytes earlier.
fn begins_with_zeros(file: &File) -> bool {
    let mut blocks = Blocks::zeroed(COPY_BYTES);
    file.read_at(&mut blocks, 0).is_ok() && blocks.iter().all(|byte| *byte == 0)
}

fn check_kind(path: &Path, metadata: &Metadata) -> Result<(), String> {
    match metadata.file_type() {
        kind if kind.is_dir() => Err(format!("is a folder; name a file in it, such as {}", path.join("flash").display())),
        kind if kind.is_block_device() => Err("is a block device; make a file system on it, and name a file there".into()),
        kind if !kind.is_file() => Err("is no regular file; give another path".into()),
        // Anybody can create a file in /var/tmp, and would then read the values.
        _ if metadata.uid() != process::user_id() => {
            Err("belongs to another user; give it to the node's user, or give another path".into())
        }
        _ => Ok(()),
    }
}

fn unusable(error: &io::Error) -> String {
    format!("cannot be opened: {error}; give a path that the node's user can write to")
}

pub(super) fn sentence(path: &Path, fault: &str) -> String {
    format!("--flash {} {fault}.", path.display())
}

/// Longest wait for a file's lock, which a killed node keeps until its requests to the disk have ended. After 4 s, a disk counts as hung.
const LOCK_WAIT: Duration = Duration::from_secs(5);
/// The bytes of one read of a whole file.
const COPY_BYTES: usize = 1 << 20;
