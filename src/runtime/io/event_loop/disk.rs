//! Submits the reads, writes and syncs of the core's open files, in the same `enter` as the turn's sends. Epoll cannot wait
//! for files, so there the core's worker thread does them.
//!
//! Lives here: their submissions and completions. Not here: the content of the files (`shard::Disk`), opening and renaming them
//! (`core::disk`).
//! Unsafe lives here: submissions point into the blocks of jobs, which `Transfers` keeps until their completions.

use std::io;
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

use io_uring::{opcode, squeue, types};
use slab::Slab;

use super::Pump;
use super::driver::Delay;
use super::flash::ReadPolling;
use crate::disk::{Action, Fault};
use crate::engine::flash;
use crate::runtime::core::disk::TICK;
use crate::runtime::os::disk_files::Job;
use crate::runtime::os::uring::{Mark, Op};

static TICK_TIME: Delay = Delay::new(TICK);
/// A stop waits this long for the requests of the flash tier. No acknowledged write depends on them.
const FLASH_TIMEOUT: Duration = Duration::from_millis(crate::limits::STARVED_MS_MAX);

/// The jobs that are in flight in the io_uring.
#[derive(Default)]
pub(super) struct Transfers {
    jobs: Slab<Job>,
    /// The requests of the flash tier.
    pub asks: Slab<flash::Ask>,
    pub polling: ReadPolling,
    /// Those that an injected fault keeps from the kernel.
    #[cfg(feature = "planted_faults")]
    pub held_asks: Vec<usize>,
    pub is_ticking: bool,
}

impl Drop for Transfers {
    /// Leaks the jobs that a broken io_uring has left. A device may still use their blocks, and cannot be cancelled.
    fn drop(&mut self) {
        self.jobs.drain().for_each(std::mem::forget);
        self.asks.drain().for_each(std::mem::forget);
    }
}

impl Pump {
    /// Logs the turn's changes, and submits the resulting jobs. Returns whether there is more to do at once.
    pub(super) fn attend_disk(&mut self) -> bool {
        let has_more = self.core.log_turn_outside_lock();
        while let Some(mut job) = self.core.poll_job() {
            let (Some(uring), Some(entry)) = (self.driver.uring(), submission(&mut job)) else {
                self.core.delegate(job);
                continue;
            };
            let mark = Mark::of(Op::Disk, 0, self.transfers.jobs.insert(job) as u32);
            // SAFETY: the blocks are on the heap, and the job keeps them and the file until `handle_disk`.
            unsafe { uring.push(&entry.user_data(mark.0)) };
        }
        if !self.transfers.is_ticking && self.core.has_disk_work() {
            self.arm_disk_tick();
        }
        has_more
    }

    pub(super) fn arm_disk_tick(&mut self) {
        if !std::mem::replace(&mut self.transfers.is_ticking, true) {
            self.driver.tick(Op::DiskTick, &TICK_TIME);
            self.core.context.shard.engine.set_log_tick(true);
        }
    }

    pub(super) fn handle_disk_tick(&mut self) {
        self.transfers.is_ticking = false;
        self.core.context.shard.engine.set_log_tick(false);
    }

    pub(super) fn handle_disk(&mut self, mark: Mark, result: i32) {
        let Some(job) = self.transfers.jobs.try_remove(mark.index() as usize) else { return };
        match -result {
            // These errors are not the disk's: the kernel could not start a thread for the job, or a signal reached that thread.
            libc::EAGAIN | libc::EINTR | libc::ECANCELED => self.core.delegate(job),
            errno => self.core.finish_job(job, usize::try_from(result).map_err(|_| Fault(errno))),
        }
    }

    /// Waits for the jobs in flight. Called when all sockets are closed.
    pub(super) fn finish_transfers(&mut self) -> io::Result<()> {
        let start = Instant::now();
        loop {
            for completion in std::mem::take(&mut self.completions) {
                if matches!(completion.mark.op(), Op::Disk | Op::Flash) {
                    self.handle_completion(completion);
                }
            }
            if self.transfers.jobs.is_empty() && (self.transfers.asks.is_empty() || start.elapsed() > FLASH_TIMEOUT) {
                return Ok(());
            }
            self.driver.enter(1, self.transfers.jobs.is_empty().then_some(TICK))?;
            self.collect();
        }
    }
}

/// The submission entry for a job that reads, writes or syncs an open file.
fn submission(job: &mut Job) -> Option<squeue::Entry> {
    let fd = types::Fd(job.file.as_ref()?.as_raw_fd());
    match &mut job.ask.action {
        Action::Write { offset, blocks, sync } => {
            let write = opcode::Write::new(fd, blocks.as_ptr(), blocks.len().try_into().ok()?);
            Some(write.offset(*offset).rw_flags(if *sync { libc::RWF_DSYNC } else { 0 }).build())
        }
        Action::Read { offset, blocks } => {
            Some(opcode::Read::new(fd, blocks.as_mut_ptr(), blocks.len().try_into().ok()?).offset(*offset).build())
        }
        Action::Sync => Some(opcode::Fsync::new(fd).flags(types::FsyncFlags::DATASYNC).build()),
        _ => None,
    }
}
