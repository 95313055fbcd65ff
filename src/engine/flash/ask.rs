//! The I/O requests that the flash tier gives to the runtime.
//!
//! A request keeps its buffer alive, so the kernel never holds memory that the engine could free. Addresses and lengths are whole
//! blocks, for direct I/O.
//!
//! Lives here: the requests. Not here: the system calls (`runtime::os::flash_files`).

use std::sync::Arc;

use super::stub::Address;
use crate::arena::Blocks;

/// One read or write. Requests that are in flight together may be executed in any order.
#[derive(Debug)]
pub(crate) struct Ask {
    pub address: Address,
    pub action: Action,
}

#[derive(Debug)]
pub(crate) enum Action {
    /// Fills all of `blocks`, in which the value at the address `value` lies.
    Read { value: Address, blocks: Blocks },
    /// Writes all of `blocks`. With `is_synced`, they are durable when the write ends.
    Write { blocks: Arc<Blocks>, is_synced: bool },
}

/// The operating system's number of an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Errno(pub i32);

/// The tier's files, for blocking calls.
pub(crate) trait Device: Send + Sync {
    /// Executes a request, and returns the number of bytes that it has transferred.
    fn run(&self, ask: &mut Ask) -> Result<usize, Errno>;
}

impl Ask {
    /// Checks the request's result. A short read or write counts as an error.
    pub(super) fn judge(&self, result: Result<usize, Errno>) -> Result<(), Errno> {
        match (&self.action, result?) {
            (Action::Read { blocks, .. }, bytes) if bytes < blocks.len() => Err(Errno(libc::EIO)),
            (Action::Write { blocks, .. }, bytes) if bytes < blocks.len() => Err(Errno(libc::ENOSPC)),
            _ => Ok(()),
        }
    }
}
