//! Threads for commands that walk over keys, so that the control thread stays free.
//!
//! A thread is started when all others are busy, up to `THREADS_MAX`; further jobs wait. A client has one job at a time, which bounds the queue.
//!
//! Lives here: the threads and their queue. Not here: the walks (`keyspace`).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crossbeam_channel::{Receiver, Sender, unbounded};

use super::THREADS_MAX;
use crate::channel;
use crate::node::start::start_thread;

type Job = Box<dyn FnOnce() + Send>;

/// The threads; they end when this is dropped.
pub(super) struct Workers {
    sender: Sender<Job>,
    receiver: Receiver<Job>,
    threads_count: usize,
    /// Jobs that wait or run.
    jobs_count: Arc<AtomicUsize>,
}

impl Default for Workers {
    fn default() -> Self {
        let (sender, receiver) = unbounded();
        Self { sender, receiver, threads_count: 0, jobs_count: Arc::default() }
    }
}

impl Workers {
    /// Runs a job on another thread; on this one if the system gives none.
    pub fn run(&mut self, job: impl FnOnce() + Send + 'static) {
        if self.threads_count < THREADS_MAX && self.jobs_count.load(Ordering::Relaxed) >= self.threads_count {
            let (jobs, jobs_count) = (self.receiver.clone(), self.jobs_count.clone());
            let work = move || {
                for job in channel::messages(jobs) {
                    job();
                    jobs_count.fetch_sub(1, Ordering::Relaxed);
                }
            };
            self.threads_count += usize::from(start_thread("pbcache-keys", work).is_ok());
        }
        if self.threads_count == 0 {
            return job();
        }
        self.jobs_count.fetch_add(1, Ordering::Relaxed);
        _ = self.sender.send(Box::new(job));
    }
}
