//! The exported file: its version, its checksum and its name.
//!
//! ```text
//!   FILE.partial-PID:  | REDIS0009 | 254 database | key, key, .. | .. | 255 | CRC-64 |   --sync, rename-->   FILE
//! ```
//!
//! The version is that of the newest form among the keys, so it is written last. The checksum covers it, and takes a second pass.
//!
//! Lives here: these, and the servers that load a version. Not here: the keys (`values`).

use std::fs::{self, File};
use std::io::{self, BufRead, ErrorKind};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use super::output::{Output, failure};
use crate::types::keys::dump::crc64::CRC;

/// The versions that are written, each with the forms that it adds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::node::tools::transfer) enum Version {
    /// Strings, lists, sets, hashes, sorted sets, and streams without their counts.
    #[default]
    Redis5 = 9,
    /// The counts of a stream's added and read entries.
    Redis70 = 10,
    /// The times at which consumers were active.
    Redis72 = 11,
    /// Hashes with expiring fields.
    Redis74 = 12,
    /// Idempotent producers of streams.
    Redis86 = 13,
    /// Pending entries that XNACK has released.
    Redis88 = 14,
    /// Valkey's own form of hashes with expiring fields.
    Valkey9 = 80,
}

impl Version {
    pub fn head(self) -> String {
        if self == Self::Valkey9 { format!("VALKEY{:03}", self as u8) } else { format!("REDIS{:04}", self as u8) }
    }

    pub(super) fn loaders(self) -> &'static str {
        match self {
            Self::Redis5 => "Redis 5.0 or later, and Valkey",
            Self::Redis70 => "Redis 7.0 or later, and Valkey; for Redis 6.2, export with --for redis-6.2",
            Self::Redis72 => "Redis 7.2 or later, and Valkey; for an older Redis, export with --for redis-7.0 or redis-6.2",
            Self::Redis74 => "Redis 7.4 or later",
            Self::Redis86 => "Redis 8.6 or later",
            Self::Redis88 => "Redis 8.8 or later",
            Self::Valkey9 => "Valkey 9.0 or later",
        }
    }
}

/// A file that gets its name only when it is complete.
pub(super) struct Draft {
    pub output: Output,
    path: PathBuf,
    partial: PathBuf,
    replaces: bool,
}

impl Draft {
    pub fn create(path: &Path, replaces: bool) -> Result<Self, String> {
        match fs::symlink_metadata(path) {
            Ok(found) if !found.is_file() => return Err(format!("{} is no regular file; name a new file", path.display())),
            Ok(_) if !replaces => return Err(exists(path)),
            _ => {}
        }
        let mut partial = path.as_os_str().to_owned();
        partial.push(format!(".partial-{}", std::process::id()));
        // The data may be secret, whatever the umask is.
        let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&partial);
        let output = Output::new(file.map_err(|error| failure(path, &error))?, Some(path));
        let mut draft = Self { output, path: path.into(), partial: partial.into(), replaces };
        draft.output.put(Version::default().head().as_bytes())?;
        Ok(draft)
    }

    /// Completes the file, makes it durable, and names it. Returns its size.
    pub fn finish(mut self, version: Version) -> Result<u64, String> {
        self.output.put(&[END])?;
        self.output.with_file(|file| file.write_all_at(version.head().as_bytes(), 0))?;
        let (written, size) = (self.output.reader()?, self.output.size);
        self.output.with_file(|file| {
            file.write_all_at(&checksum(written)?.to_le_bytes(), size)?;
            file.sync_all()
        })?;
        self.rename().map_err(|error| match error.kind() {
            ErrorKind::AlreadyExists => exists(&self.path),
            _ => failure(&self.path, &error),
        })?;
        Ok(size + size_of::<u64>() as u64)
    }

    fn rename(&self) -> io::Result<()> {
        // Unlike a rename, a link fails if the name was taken meanwhile. Some file systems have no links.
        if self.replaces || fs::hard_link(&self.partial, &self.path).is_err() {
            if !self.replaces && fs::symlink_metadata(&self.path).is_ok() {
                return Err(ErrorKind::AlreadyExists.into());
            }
            fs::rename(&self.partial, &self.path)?;
        }
        let folder = self.path.parent().filter(|folder| !folder.as_os_str().is_empty());
        File::open(folder.unwrap_or(Path::new(".")))?.sync_all()
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        // After a rename the name is gone already.
        _ = fs::remove_file(&self.partial);
    }
}

fn exists(path: &Path) -> String {
    format!("{} exists already; name a new file, or give --replace", path.display())
}

fn checksum(mut bytes: impl BufRead) -> io::Result<u64> {
    let mut digest = CRC.digest();
    loop {
        let piece = bytes.fill_buf()?;
        if piece.is_empty() {
            return Ok(digest.finalize());
        }
        digest.update(piece);
        let size = piece.len();
        bytes.consume(size);
    }
}

pub(in crate::node::tools::transfer) const END: u8 = 255;
