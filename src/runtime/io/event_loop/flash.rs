//! Submits the reads and writes of the flash tier, in the same `enter` as the turn's sends. On epoll, worker threads do them.
//!
//! Lives here: their submissions and completions. Not here: the requests (`engine::flash`), the workers (`core::flash`).
//! Unsafe lives here: submissions point into the blocks of requests, which `Transfers` keeps until their completions.

use std::os::fd::AsRawFd;

use io_uring::{opcode, squeue, types};

use super::Pump;
use crate::engine::flash::{Action, Ask, Errno};
use crate::runtime::os::flash_files::FlashFiles;
use crate::runtime::os::uring::{Mark, Op};

impl Pump {
    /// Submits the requests of this turn. Returns whether there is more to do at once.
    pub(super) fn submit_flash(&mut self) -> bool {
        #[cfg(feature = "planted_faults")]
        for index in std::mem::take(&mut self.transfers.held_asks) {
            self.push_flash(index);
        }
        while let Some(ask) = self.core.context.shard.engine.poll_flash() {
            if self.driver.uring().is_some() {
                let index = self.transfers.asks.insert(ask);
                self.push_flash(index);
            } else {
                self.core.delegate_flash(ask);
            }
        }
        if self.core.context.shard.engine.has_flash_work() {
            self.arm_disk_tick();
        }
        self.core.has_news_of_flash()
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
