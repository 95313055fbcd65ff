//! The file of `--memory_file`: a head, and one snapshot for each core, in stripes of 1 MiB.
//!
//! ```text
//!   file = | head | core 0 | core 1 | core 0 | core 1 | hole | core 1 |
//!   head = | MAGIC 16 | format 2 | length 4 | XXH3-64 of the label 8 | label |        little-endian; length 0: the items do not count
//! ```
//!
//! Stripes let all cores write and read at once without a table. The label is written last, and erased before a node serves.
//!
//! Lives here: the layout, the lock, holes. Not here: the label's content and the items (`warm`), a snapshot's bytes (`crate::disk`).
//! Unsafe lives here: foreign calls on the file's descriptor.

use std::fs::{File, Permissions};
use std::io::{self, ErrorKind};
use std::mem::MaybeUninit;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

use xxhash_rust::xxh3::xxh3_64;

use crate::node::start::process;
use crate::runtime::os::sys;

/// An open memory file.
pub(super) struct StripedFile(File);

/// The state of the file, according to its head.
pub(super) enum Head {
    /// No node has used the file.
    New,
    /// The last node did not finish the file.
    Unsealed,
    Damaged,
    /// The file is whole, and has this label.
    Sealed(Vec<u8>),
}

/// The stripes of one core.
#[derive(Clone, Copy)]
pub(super) struct Lane {
    pub core: u16,
    pub cores: u16,
}

impl StripedFile {
    /// Opens or creates the file, and changes nothing in it. Errors are half a sentence with the remedy, as in `head` and `lock`.
    pub fn open(path: &Path) -> Result<Self, String> {
        let unusable = |error| format!("cannot be opened: {error}; choose a file that the node's user can write to");
        let file =
            File::options().read(true).write(true).create(true).truncate(false).mode(MODE).open(path).map_err(unusable)?;
        let metadata = file.metadata().map_err(unusable)?;
        if !metadata.is_file() {
            return Err("is no regular file; choose another path".into());
        }
        // Anybody can create a file in /dev/shm, and would then read the items or supply them.
        if metadata.uid() != process::user_id() {
            return Err("belongs to another user; give it to the node's user, or choose another path".into());
        }
        Ok(Self(file))
    }

    /// Keeps other nodes out until the file is closed.
    pub fn lock(&self) -> Result<(), String> {
        sys::flock(&self.0, libc::LOCK_EX).map_err(|error| match error.kind() {
            ErrorKind::WouldBlock => "is in use by another node; stop that node, or choose another path".into(),
            _ => format!("cannot be locked: {error}; choose another file system"),
        })
    }

    /// Refuses a file of another program or of a newer format.
    pub fn head(&self) -> Result<Head, String> {
        let unreadable = |error| format!("cannot be read: {error}; delete it to start empty");
        let mut bytes = vec![0; self.0.metadata().map_err(unreadable)?.len().min(STRIPE_BYTES) as usize];
        self.0.read_exact_at(&mut bytes, 0).map_err(unreadable)?;
        if bytes.is_empty() {
            return Ok(Head::New);
        }
        let rest = bytes.strip_prefix(MAGIC).ok_or("is no memory file of pbcache; delete it, or choose another path")?;
        let Some((format, rest)) = rest.split_first_chunk() else { return Ok(Head::Damaged) };
        match u16::from_le_bytes(*format) {
            ..=FORMAT => Ok(decode(rest).unwrap_or(Head::Damaged)),
            format => Err(format!(
                "was written by a newer pbcache (format {format}), and this one reads up to {FORMAT}; run that release, or delete the file to start empty"
            )),
        }
    }

    /// Waits until all writes are on the disk.
    pub fn sync(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    /// Makes the stripes count. They must be synced.
    pub fn seal(&self, label: &[u8]) -> io::Result<()> {
        self.0.write_all_at(&encode(label), 0)?;
        self.sync()
    }

    /// Makes the stripes count for nothing, also after a power loss.
    pub fn unseal(&self) -> io::Result<()> {
        self.seal(&[])
    }

    /// Unseals the file and gives its space back.
    pub fn clear(&self) -> io::Result<()> {
        self.unseal()?;
        // Some file systems have no modes.
        _ = self.0.set_permissions(Permissions::from_mode(MODE));
        self.0.set_len(encode(&[]).len() as u64)
    }

    /// The length of the file, holes included.
    pub fn size(&self) -> u64 {
        self.0.metadata().map_or(0, |metadata| metadata.len())
    }

    /// Writes at an offset of a core's snapshot.
    pub fn write(&self, lane: Lane, offset: u64, bytes: &[u8]) -> io::Result<()> {
        lane.pieces(offset, bytes.len()).try_for_each(|(place, range)| self.0.write_all_at(&bytes[range], place))
    }

    /// Reads at an offset of a core's snapshot.
    pub fn read(&self, lane: Lane, offset: u64, target: &mut [u8]) -> io::Result<()> {
        lane.pieces(offset, target.len()).try_for_each(|(place, range)| self.0.read_exact_at(&mut target[range], place))
    }

    /// Gives the space of one stripe back. A file system without holes keeps it until `clear`.
    pub fn discard(&self, lane: Lane, stripe: u64) {
        let mode = libc::FALLOC_FL_PUNCH_HOLE | libc::FALLOC_FL_KEEP_SIZE;
        // SAFETY: no pointers.
        unsafe { libc::fallocate(self.0.as_raw_fd(), mode, lane.place(stripe) as i64, STRIPE_BYTES as i64) };
    }

    /// Whether somebody has deleted the file since it was opened.
    pub fn is_deleted(&self) -> bool {
        self.0.metadata().is_ok_and(|metadata| metadata.nlink() == 0)
    }

    /// Whether the file's bytes take memory.
    pub fn is_on_tmpfs(&self) -> bool {
        // The field is signed in glibc, and unsigned in musl.
        self.file_system().is_some_and(|system| i128::from(system.f_type) == i128::from(libc::TMPFS_MAGIC))
    }

    /// Free bytes of the file system, if it has a size.
    pub fn free_bytes(&self) -> Option<u64> {
        self.file_system()
            .filter(|system| system.f_blocks > 0)
            .map(|system| system.f_bavail.saturating_mul(system.f_bsize as u64))
    }

    fn file_system(&self) -> Option<libc::statfs> {
        let mut system = MaybeUninit::uninit();
        // SAFETY: the struct lives across the call, which fills it if it succeeds.
        unsafe { (libc::fstatfs(self.0.as_raw_fd(), system.as_mut_ptr()) == 0).then(|| system.assume_init()) }
    }
}

impl Lane {
    /// Offset of a stripe in the file.
    fn place(self, stripe: u64) -> u64 {
        (1 + stripe * u64::from(self.cores) + u64::from(self.core)) * STRIPE_BYTES
    }

    /// Cuts a buffer at the borders of stripes: each piece's offset in the file, and its range in the buffer.
    fn pieces(self, offset: u64, length: usize) -> impl Iterator<Item = (u64, Range<usize>)> {
        let end = offset + length as u64;
        (offset / STRIPE_BYTES..end.div_ceil(STRIPE_BYTES)).map(move |stripe| {
            let (first, last) = (offset.max(stripe * STRIPE_BYTES), end.min((stripe + 1) * STRIPE_BYTES));
            (self.place(stripe) + first % STRIPE_BYTES, (first - offset) as usize..(last - offset) as usize)
        })
    }
}

fn encode(label: &[u8]) -> Vec<u8> {
    [MAGIC, &FORMAT.to_le_bytes(), &(label.len() as u32).to_le_bytes(), &xxh3_64(label).to_le_bytes(), label].concat()
}

/// Decodes the head behind its format.
fn decode(bytes: &[u8]) -> Option<Head> {
    let (length, rest) = bytes.split_first_chunk()?;
    let (digest, rest) = rest.split_first_chunk()?;
    let label = rest.get(..u32::from_le_bytes(*length) as usize).filter(|label| xxh3_64(label).to_le_bytes() == *digest)?;
    Some(if label.is_empty() { Head::Unsealed } else { Head::Sealed(label.into()) })
}

const MAGIC: &[u8] = b"pbcache memory\n\0";
/// The head has the format of its snapshots, so that a successor can refuse the file while its predecessor still serves.
const FORMAT: u16 = crate::disk::FORMAT;
const MODE: u32 = 0o600;
/// Part of the format.
pub(super) const STRIPE_BYTES: u64 = 1 << 20;
