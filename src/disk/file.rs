//! The name and the header (`Head`) of a log or snapshot file. All numbers on disk are little-endian.
//!
//! ```text
//!   file = | head, padded to a block | the same again | frame | frame | .. | zeros, or frames of an earlier use |
//!   head = | "pbcache\n" | format 2 | generation 4 | core 2 | cores 2 | buckets 4 | block 2 | sequence 8 | size 8 | salt 8 |
//!          | salt of the file before 8 | first frame 8 | oldest file 8 | clock 8 | version floor 8 | zeros | XXH3-64 8 |     128 bytes
//! ```
//!
//! Every format keeps magic, format and checksum at these offsets, so that each release can tell a newer file from a damaged one.
//! The header is stored twice because no frame can be read without its salt.
//!
//! Lives here: file names and file headers. Not here: frames (`frame`), which files belong to a log (`survey`).

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

use super::ask::Blocks;
use super::errors::ReadError;
use super::record::Fields;
use crate::version::Version;

/// The format that this release writes. It reads every format up to this one. Format 2 adds changes of strings, which a reader of
/// format 1 would skip silently. Format 3 adds released entries and idempotent producers: a reader of format 2 would drop their streams.
/// Format 4 adds the stubs of values on flash, which a reader of format 3 would skip. Format 5 adds changes that move a string's
/// expiry, and epochs that idle logs lack: a reader of format 4 would drop those strings, and cut all logs at an old epoch.
/// Format 6 adds long keys, which a reader of format 5 would skip. Format 7 adds changes of strings that have a CAS field, which a
/// reader of format 6 would skip.
pub const FORMAT: u16 = 7;

/// The core that wrote a file, which determines the keys that the file can hold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// The generation of the logs.
    pub generation: u32,
    /// The index of the core.
    pub core: u16,
    /// The number of cores of the node.
    pub cores: u16,
    /// The number of buckets of the ring.
    pub buckets: u32,
}

/// The name of a file of a log: `GGGG-CCCC-SSSSSSSS`, in decimal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileName {
    /// The generation.
    pub generation: u32,
    /// The core.
    pub core: u16,
    /// The file's number among the files of its core, from 1.
    pub sequence: u64,
}

impl FileName {
    /// Parses a file name. `None` if no log has files of this name.
    pub fn parse(text: &str) -> Option<Self> {
        let (generation, rest) = text.split_once('-')?;
        let (core, sequence) = rest.split_once('-')?;
        let name = Self { generation: generation.parse().ok()?, core: core.parse().ok()?, sequence: sequence.parse().ok()? };
        ((1..COUNT_MAX).contains(&name.sequence) && name.to_string() == text).then_some(name)
    }

    pub(super) fn within(self, folder: &Path) -> Arc<Path> {
        folder.join(self.to_string()).into()
    }
}

impl fmt::Display for FileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:04}-{:04}-{:08}", self.generation, self.core, self.sequence)
    }
}

/// A file that holds frames.
#[derive(Clone, Debug)]
pub(super) struct File {
    pub path: Arc<Path>,
    pub head: Head,
    /// The number of frames that were written to the file, or that recovery has accepted from it.
    pub frames_count: u64,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Head {
    pub origin: Origin,
    pub block_bytes: usize,
    /// 0 in a snapshot.
    pub sequence: u64,
    /// 0 in a snapshot, whose size is not known in advance.
    pub file_bytes: u64,
    /// Seeds the checksums of the frames, so that neither a frame of the file's earlier use nor a client's
    /// value passes for a frame.
    pub salt: u64,
    pub previous_salt: u64,
    /// All frames below this number are durable. Frames of earlier files from this number on are invalid: a
    /// crash has torn their turn.
    pub first_frame: u64,
    /// The sequence of the oldest file that recovery needs.
    pub oldest: u64,
    pub clock: Version,
    /// The version at which the process that wrote the file began to issue versions.
    pub version_floor: Version,
}

impl Head {
    /// The offset of the first frame.
    pub fn frames_offset(&self) -> u64 {
        2 * self.block_bytes as u64
    }

    /// Encodes both copies of the header.
    pub fn encode(&self) -> Blocks {
        let mut blocks = Blocks::with_capacity(2 * self.block_bytes);
        blocks.put(MAGIC);
        blocks.put(&FORMAT.to_le_bytes());
        blocks.put(&self.origin.generation.to_le_bytes());
        blocks.put(&self.origin.core.to_le_bytes());
        blocks.put(&self.origin.cores.to_le_bytes());
        blocks.put(&self.origin.buckets.to_le_bytes());
        blocks.put(&(self.block_bytes as u16).to_le_bytes());
        for number in [self.sequence, self.file_bytes, self.salt, self.previous_salt, self.first_frame, self.oldest] {
            blocks.put(&number.to_le_bytes());
        }
        blocks.put(&self.clock.bits().to_le_bytes());
        blocks.put(&self.version_floor.bits().to_le_bytes());
        blocks.resize(CHECKED_BYTES);
        blocks.put(&xxh3_64(&blocks).to_le_bytes());
        blocks.resize(2 * self.block_bytes);
        blocks.copy_within(..self.block_bytes, self.block_bytes);
        blocks
    }

    /// Finds the header with this sequence in the first bytes of a file. `None` if no copy is intact, or if the header is
    /// from an earlier use of the file.
    pub fn find(bytes: &[u8], sequence: u64, path: &Path) -> Result<Option<Self>, ReadError> {
        for offset in [0].into_iter().chain(BLOCK_SIZES) {
            let Some((format, fields)) = bytes.get(offset..).and_then(checked) else { continue };
            if format > FORMAT {
                return Err(ReadError::Newer { path: path.into(), format });
            }
            if let Some(head) = Self::decode(fields).filter(|head| head.sequence == sequence) {
                return Ok(Some(head));
            }
        }
        Ok(None)
    }

    fn decode(mut fields: Fields<'_>) -> Option<Self> {
        let head = Self {
            origin: Origin { generation: fields.u32()?, core: fields.u16()?, cores: fields.u16()?, buckets: fields.u32()? },
            block_bytes: fields.u16()?.into(),
            sequence: fields.u64()?,
            file_bytes: fields.u64()?,
            salt: fields.u64()?,
            previous_salt: fields.u64()?,
            first_frame: fields.u64()?,
            oldest: fields.u64()?,
            clock: fields.version()?,
            version_floor: fields.version()?,
        };
        let is_placed = head.origin.core < head.origin.cores && head.origin.buckets > 0;
        (is_placed && BLOCK_SIZES.contains(&head.block_bytes) && head.first_frame < COUNT_MAX).then_some(head)
    }
}

/// Returns the format and the other fields of a header, if its magic and checksum are right.
fn checked(bytes: &[u8]) -> Option<(u16, Fields<'_>)> {
    let (head, rest) = bytes.split_at_checked(CHECKED_BYTES)?;
    let mut fields = Fields(head.strip_prefix(MAGIC)?);
    (Fields(rest).u64()? == xxh3_64(head)).then_some((fields.u16()?, fields))
}

/// No log has this many files or frames; numbers below it can be added without overflow.
pub(super) const COUNT_MAX: u64 = 1 << 50;
const MAGIC: &[u8] = b"pbcache\n";
const CHECKED_BYTES: usize = 120;
const BLOCK_SIZES: [usize; 4] = [512, 1024, 2048, 4096];
