//! A thread per core that makes the file system calls that would block the core.
//!
//! With the io_uring event loop, it only creates, opens, renames and removes files. With the other backends it also reads,
//! writes and syncs.
//!
//! Lives here: the thread and its queues, which hold only the few requests that `crate::disk` has in flight. Not here: the
//! system calls (`os::disk_files`).

use std::io;
use std::sync::Arc;

use crossbeam_channel::{Receiver, Sender, unbounded};

use crate::channel;
use crate::disk::Fault;
use crate::routing::ShardId;
use crate::runtime::os::disk_files::Job;
use crate::runtime::os::sys;
use crate::runtime::shared::Shared;

/// A finished job, and the number of bytes that it transferred.
pub(in crate::runtime) type Finished = (Job, Result<usize, Fault>);

/// The core's handle to the thread. The thread ends when this is dropped.
pub(in crate::runtime) struct Worker {
    jobs: Sender<Job>,
    finished: Receiver<Finished>,
    jobs_count: usize,
}

impl Worker {
    pub fn start(shared: Arc<Shared>, core: ShardId) -> io::Result<Self> {
        let ((jobs, queue), (results, finished)) = (unbounded::<Job>(), unbounded());
        std::thread::Builder::new().name(format!("pbcache-io-{}", core.0)).spawn(move || {
            sys::unpin_thread();
            for mut job in channel::messages(queue) {
                let result = job.run();
                _ = results.send((job, result));
                shared.cores[usize::from(core.0)].ring_doorbell();
            }
        })?;
        Ok(Self { jobs, finished, jobs_count: 0 })
    }

    pub fn submit(&mut self, job: Job) {
        self.jobs_count += usize::from(self.jobs.send(job).is_ok());
    }

    pub fn has_finished(&self) -> bool {
        self.jobs_count > 0 && !self.finished.is_empty()
    }

    /// Returns the oldest job if it has finished.
    pub fn poll(&mut self) -> Option<Finished> {
        if self.has_finished() { self.wait() } else { None }
    }

    /// Blocks until the oldest job has finished, and returns it; `None` if there is no job.
    pub fn wait(&mut self) -> Option<Finished> {
        self.jobs_count = self.jobs_count.checked_sub(1)?;
        channel::receive(&self.finished)
    }
}
