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
    Read { value: Address, blocks: Blocks, urgency: Urgency },
    /// Writes all of `blocks`. With `is_synced`, they are durable when the write ends.
    Write { blocks: Arc<Blocks>, is_synced: bool },
}

/// Clients' reads go first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Urgency {
    Client,
    Background,
}

/// The operating system's number of an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Errno(pub i32);

/// A request that has ended, and the number of bytes that it has transferred.
pub(crate) struct Finished {
    pub ask: Ask,
    pub result: Result<usize, Errno>,
}

/// The tier's files, for blocking calls.
pub(crate) trait Device: Send + Sync {
    /// Executes a request, and returns the number of bytes that it has transferred.
    fn run(&self, ask: &mut Ask) -> Result<usize, Errno>;

    /// Works like `run`, for a request that moves between threads.
    fn finish(&self, mut ask: Ask) -> Finished {
        Finished { result: self.run(&mut ask), ask }
    }

    /// Works like `finish`, but returns `None` if the caller cannot wait any longer. The request then stays in flight, because a
    /// write that was repeated could land after its region's reuse. The device must not be stalled.
    fn run_in_time(&self, ask: Ask) -> Option<Finished> {
        Some(self.finish(ask))
    }

    /// Whether a request of `run_in_time` is still in flight.
    fn is_stalled(&self) -> bool {
        false
    }

    /// Returns that request once it has ended.
    fn poll_late(&self) -> Option<Finished> {
        None
    }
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
