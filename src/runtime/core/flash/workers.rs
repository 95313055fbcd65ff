//! Threads that read and write the flash files for a core without an io_uring.
//!
//! Several threads read, because a flash device is fast only with several requests at once. One more writes, so that no read
//! waits behind a write.
//!
//! Lives here: the threads and their queues, which the engine's bounds keep short. Not here: the system calls (`os::flash_files`).

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, unbounded};

use crate::channel;
use crate::engine::flash::{Action, Ask, Device, Finished};
use crate::routing::ShardId;
use crate::runtime::os::flash_files::FlashFiles;
use crate::runtime::os::sys;
use crate::runtime::shared::Shared;

/// The core's handle to the threads, which end when it is dropped.
pub(super) struct Workers {
    reads: Sender<Ask>,
    writes: Sender<Ask>,
    finished: Receiver<Finished>,
}

impl Workers {
    pub fn start(files: &Arc<FlashFiles>, shared: &Arc<Shared>, core: ShardId) -> io::Result<Self> {
        let ((reads, read_queue), (writes, write_queue), (results, finished)) = (unbounded(), unbounded(), unbounded());
        for queue in std::iter::repeat_n(read_queue, READERS_COUNT).chain([write_queue]) {
            let (files, shared, results): (_, _, Sender<Finished>) = (files.clone(), shared.clone(), results.clone());
            std::thread::Builder::new().name(format!("pbcache-flash-{}", core.0)).spawn(move || {
                sys::unpin_thread();
                for ask in channel::messages(queue) {
                    _ = results.send(files.finish(ask));
                    shared.cores[usize::from(core.0)].ring_doorbell();
                }
            })?;
        }
        Ok(Self { reads, writes, finished })
    }

    pub fn submit(&mut self, ask: Ask) {
        let queue = if let Action::Read { .. } = ask.action { &self.reads } else { &self.writes };
        _ = queue.send(ask);
    }

    pub fn has_finished(&self) -> bool {
        !self.finished.is_empty()
    }

    pub fn poll(&mut self) -> Option<Finished> {
        self.finished.try_recv().ok()
    }
}

impl Drop for Workers {
    /// Waits for the threads: a late write must not land in files that the next process has locked.
    fn drop(&mut self) {
        (self.reads, self.writes) = (unbounded().0, unbounded().0);
        let deadline = Instant::now() + STOP_WAIT;
        while self.finished.recv_deadline(deadline).is_ok() {}
    }
}

const READERS_COUNT: usize = 4;
/// A disk that hangs must not keep the node from stopping.
const STOP_WAIT: Duration = Duration::from_secs(5);
