//! Submits the reads and writes of the flash tier, in the same `enter` as the turn's sends. On epoll, worker threads do them.
//!
//! Lives here: their submissions and completions, and the polling for a single read. Not here: the requests
//! (`engine::flash`), the workers (`core::flash`).
//! Unsafe lives here: submissions point into the blocks of requests, which `Transfers` keeps until their completions.

use std::os::fd::AsRawFd;

use io_uring::{opcode, squeue, types};

use super::Pump;
use crate::engine::flash::{Action, Ask, Errno, Urgency};
use crate::runtime::os::flash_files::FlashFiles;
use crate::runtime::os::uring::{Mark, Op};

/// Decides whether a core polls for a read instead of sleeping.
///
/// On a virtual machine, a wake-up takes more than half as long as a fast disk's read. The core polls only for a client's read
/// that is alone: with several in flight it has other work, and their wake-ups overlap.
#[derive(Default)]
pub(super) struct ReadPolling {
    /// The start of the read that is the only request in flight.
    since_ns: Option<u64>,
    /// The last such read took less than `POLL_NS_MAX`. Polling for a slower disk would only waste CPU time.
    is_disk_quick: bool,
}

impl ReadPolling {
    fn on_submitted(&mut self, is_single_read: bool, ns: u64) {
        self.since_ns = is_single_read.then_some(ns);
    }

    fn on_completed(&mut self, ns: u64) {
        if let Some(since_ns) = self.since_ns.take() {
            self.is_disk_quick = ns < since_ns + POLL_NS_MAX;
        }
    }

    fn is_due(&self, ns: u64) -> bool {
        self.is_disk_quick && self.since_ns.is_some_and(|since_ns| ns < since_ns + POLL_NS_MAX)
    }
}

/// The longest polling for one read.
const POLL_NS_MAX: u64 = 200_000;

impl Pump {
    /// Submits the requests of this turn. Returns whether there is more to do at once.
    pub(super) fn submit_flash(&mut self) -> bool {
        #[cfg(feature = "planted_faults")]
        for index in std::mem::take(&mut self.transfers.held_asks) {
            self.push_flash(index);
        }
        while let Some(ask) = self.core.context.shard.engine.poll_flash() {
            if self.driver.uring().is_some() {
                let is_single_read =
                    self.transfers.asks.is_empty() && matches!(ask.action, Action::Read { urgency: Urgency::Client, .. });
                self.transfers.polling.on_submitted(is_single_read && self.scheduling.has_own_cpu(), self.core.context.ns);
                let index = self.transfers.asks.insert(ask);
                self.push_flash(index);
            } else {
                self.core.delegate_flash(ask);
            }
        }
        if self.core.context.shard.engine.has_flash_work() {
            self.arm_disk_tick();
        }
        self.core.has_news_of_flash() || self.transfers.polling.is_due(self.core.context.ns)
    }

    fn push_flash(&mut self, index: usize) {
        let (Some(uring), Some(io)) = (self.driver.uring(), &self.core.flash) else { return };
        let mark = Mark::of(Op::Flash, 0, index as u32);
        #[cfg(feature = "planted_faults")]
        if io.files.switches.holds_request() {
            return self.transfers.held_asks.push(index);
        } else if io.files.switches.fails() {
            return self.handle_flash(mark, -libc::EIO);
        }
        let entry = submission(&io.files, &mut self.transfers.asks[index]);
        // SAFETY: the blocks are on the heap, and the request keeps them until `handle_flash`. The core keeps the files.
        unsafe { uring.push(&entry.user_data(mark.0)) };
    }

    pub(super) fn handle_flash(&mut self, mark: Mark, result: i32) {
        let Some(ask) = self.transfers.asks.try_remove(mark.index() as usize) else { return };
        self.transfers.polling.on_completed(self.core.context.ns);
        match -result {
            // These errors are not the disk's: see `handle_disk`.
            libc::EAGAIN | libc::EINTR | libc::ECANCELED => self.core.delegate_flash(ask),
            errno => self.core.context.shard.engine.handle_flash(ask, usize::try_from(result).map_err(|_| Errno(errno))),
        }
    }
}

fn submission(files: &FlashFiles, ask: &mut Ask) -> squeue::Entry {
    let (fd, offset) = (types::Fd(files.file_of(ask).as_raw_fd()), ask.address.offset());
    match &mut ask.action {
        Action::Read { blocks, .. } => opcode::Read::new(fd, blocks.as_mut_ptr(), blocks.len() as u32).offset(offset).build(),
        Action::Write { blocks, is_synced } => {
            let write = opcode::Write::new(fd, blocks.as_ptr(), blocks.len() as u32);
            write.offset(offset).rw_flags(if *is_synced { libc::RWF_DSYNC } else { 0 }).build()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_core_polls_briefly_for_a_single_read_of_a_quick_disk() {
        let mut polling = ReadPolling::default();
        let mut read = |is_single: bool, duration_ns: u64| {
            polling.on_submitted(is_single, 0);
            let polls = polling.is_due(0);
            assert!(!polling.is_due(POLL_NS_MAX));
            polling.on_completed(duration_ns);
            assert!(!polling.is_due(0));
            polls
        };
        assert!(!read(true, 1), "the disk is unknown");
        assert!(!read(false, POLL_NS_MAX), "a read among others is not polled, and says nothing of the disk");
        assert!(read(true, POLL_NS_MAX));
        assert!(!read(true, 1), "the last read was slow");
        assert!(read(true, 1));
    }
}
