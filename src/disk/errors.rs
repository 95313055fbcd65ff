//! The errors of disk I/O, with their messages.
//!
//! Lives here: errors of single system calls (`Fault`), of a running log (`Trouble`), and of recovery (`ReadError`).
//! Not here: how a node reacts to them (`node::disk`).

use std::path::Path;
use std::sync::Arc;
use std::{fmt, io};

use super::file::FORMAT;

/// The error number of a failed system call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fault(pub i32);

impl Fault {
    /// No space is left.
    pub const FULL: Self = Self(libc::ENOSPC);
    /// The device has failed.
    pub const IO: Self = Self(libc::EIO);
    /// There is no such file.
    pub const ABSENT: Self = Self(libc::ENOENT);
    /// A snapshot lacks a value that cannot be read from flash.
    pub(crate) const COLD_VALUE: Self = Self(libc::ENODATA);
}

impl From<io::Error> for Fault {
    fn from(error: io::Error) -> Self {
        error.raw_os_error().map_or(Self::IO, Self)
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        io::Error::from_raw_os_error(self.0).fmt(f)
    }
}

impl std::error::Error for Fault {}

/// The reason why a log refuses clients' writes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Trouble {
    /// The file system is full. Nothing is lost; the log tries again each second.
    Full {
        /// The file that needs the space.
        path: Arc<Path>,
        /// The size of a file.
        missing_bytes: u64,
    },
    /// The log is still at its size limit after a whole round of cleaning. Nothing is lost; the log tries again
    /// when items have been removed.
    Bound {
        /// The size limit.
        disk_bytes: u64,
    },
    /// A file cannot be created or written. Nothing is lost; the log tries again each second.
    Failing {
        /// The file.
        path: Arc<Path>,
        /// The last error.
        fault: Fault,
    },
    /// A sync has failed, or written frames cannot be read back. The log lacks records and stops: a second sync could succeed
    /// although the data is gone. The remedy is a new generation, written from memory.
    Broken {
        /// The file.
        path: Arc<Path>,
        /// The error.
        fault: Fault,
    },
}

impl Trouble {
    /// Whether this log will never work again.
    pub fn is_final(&self) -> bool {
        matches!(self, Self::Broken { .. })
    }

    pub(super) fn passing(path: Arc<Path>, fault: Fault, missing_bytes: u64) -> Self {
        match fault.0 {
            libc::ENOSPC | libc::EDQUOT => Self::Full { path, missing_bytes },
            _ => Self::Failing { path, fault },
        }
    }
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Full { path, missing_bytes } => {
                write!(f, "the disk is full: {} needs {missing_bytes} bytes; free some space there", path.display())
            }
            Self::Bound { disk_bytes } => {
                write!(f, "the items of one core do not fit into its {disk_bytes} bytes of log; raise --disk_size")
            }
            Self::Failing { path, fault } => write!(f, "cannot write {}: {fault}; check the disk", path.display()),
            Self::Broken { path, fault } => {
                write!(f, "the disk has lost a part of {}: {fault}; check the disk", path.display())
            }
        }
    }
}

/// The reason why a log or a snapshot cannot be read. Nothing on the disk has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReadError {
    /// A later release has written the file.
    Newer {
        /// The file.
        path: Arc<Path>,
        /// Its format.
        format: u16,
    },
    /// The file belongs to another program or another log, or both copies of its header are destroyed.
    Foreign {
        /// The file.
        path: Arc<Path>,
    },
    /// A file that belongs to the log is absent.
    Missing {
        /// The file.
        path: Arc<Path>,
    },
    /// The file is truncated.
    Cut {
        /// The file.
        path: Arc<Path>,
    },
    /// A system call has failed.
    Unreadable {
        /// The file or folder.
        path: Arc<Path>,
        /// The error.
        fault: Fault,
    },
}

impl ReadError {
    pub(super) fn of(path: &Path, fault: Fault) -> Self {
        if fault == Fault::ABSENT { Self::Missing { path: path.into() } } else { Self::Unreadable { path: path.into(), fault } }
    }
}

impl fmt::Display for ReadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const REMEDY: &str = "restore a whole copy, or move the data away to start empty";
        match self {
            Self::Newer { path, format } => write!(
                f,
                "{} was written by a newer pbcache (format {format}), and this one reads up to format {FORMAT}; use the newer release",
                path.display()
            ),
            Self::Foreign { path } => write!(f, "{} is destroyed or does not belong to this data; {REMEDY}", path.display()),
            Self::Missing { path } => write!(f, "{} is missing; {REMEDY}", path.display()),
            Self::Cut { path } => write!(f, "{} is cut short; {REMEDY}", path.display()),
            Self::Unreadable { path, fault } => {
                write!(f, "cannot read {}: {fault}; check its permissions and the disk", path.display())
            }
        }
    }
}

impl std::error::Error for ReadError {}
