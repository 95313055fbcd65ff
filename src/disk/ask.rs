//! The I/O requests ([`Ask`]) that the log and the snapshot writer give to the runtime.
//!
//! A request owns its buffer and returns with its result, so the kernel never holds memory that this module could free.
//!
//! Lives here: the requests. Not here: the system calls (`runtime`).

use std::path::Path;
use std::sync::Arc;

use super::errors::Fault;
pub use crate::arena::blocks::Blocks;

/// An I/O request: one operation on a file. Requests that are in flight together may be executed in any order.
#[derive(Debug)]
pub struct Ask {
    /// The file, which is opened at its first use.
    pub path: Arc<Path>,
    /// The operation.
    pub action: Action,
    pub(super) lane: Lane,
    pub(super) owner: u64,
}

impl Ask {
    /// Whether the request comes from a [`SnapshotWriter`](super::SnapshotWriter), and not from a [`Log`](super::Log).
    pub fn is_for_snapshot(&self) -> bool {
        self.lane == Lane::Snapshot
    }

    /// Checks the request's result. A short read or write counts as an error.
    pub(super) fn judge(&self, result: Result<usize, Fault>) -> Result<(), Fault> {
        match (&self.action, result?) {
            (Action::Write { blocks, .. }, bytes) if bytes < blocks.len() => Err(Fault::FULL),
            (Action::Read { blocks, .. }, bytes) if bytes < blocks.len() => Err(Fault::IO),
            _ => Ok(()),
        }
    }
}

/// The operation of an [`Ask`].
#[derive(Debug)]
pub enum Action {
    /// Creates the file if it is absent, and keeps its content if not.
    Create {
        /// The file has at least this size afterwards, allocated if the file system can do that.
        bytes: u64,
    },
    /// Writes all of `blocks`.
    Write {
        /// The offset in the file.
        offset: u64,
        /// The bytes.
        blocks: Blocks,
        /// These bytes are durable when the write ends (`RWF_DSYNC`).
        sync: bool,
    },
    /// Makes all finished writes of the file durable (`fdatasync`).
    Sync,
    /// Fills all of `blocks`.
    Read {
        /// The offset in the file.
        offset: u64,
        /// The buffer to fill.
        blocks: Blocks,
    },
    /// Closes the file if it is open.
    Close,
    /// Closes the file and renames it.
    Rename {
        /// The new path. A file that is there is replaced.
        target: Arc<Path>,
    },
    /// Closes the file and removes it.
    Remove,
    /// Makes the names in a folder durable. The path is that of the folder.
    SyncFolder,
}

/// The component that made a request. Each has at most one request in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lane {
    Write,
    Sync,
    Stock,
    Cleaning,
    Snapshot,
}

/// An I/O request without its lane and owner.
pub(super) type Request = (Arc<Path>, Action);

/// Blocking reads, for recovery.
pub trait Source {
    /// Lists the names in a folder, in any order.
    fn list(&mut self, folder: &Path) -> Result<Vec<String>, Fault>;
    /// The size of a file.
    fn size(&mut self, path: &Path) -> Result<u64, Fault>;
    /// Fills `target`, or less of it at the end of the file. Address, length and offset are aligned for direct I/O.
    fn read(&mut self, path: &Path, offset: u64, target: &mut [u8]) -> Result<usize, Fault>;
}
