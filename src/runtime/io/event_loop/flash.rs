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
        while let Some(mut ask) = self.core.context.shard.engine.poll_flash() {
            let (Some(uring), Some(io)) = (self.driver.uring(), &self.core.flash) else {
                self.core.delegate_flash(ask);
                continue;
            };
            let entry = submission(&io.files, &mut ask);
            let mark = Mark::of(Op::Flash, 0, self.transfers.asks.insert(ask) as u32);
            // SAFETY: the blocks are on the heap, and the request keeps them until `handle_flash`. The core keeps the files.
            unsafe { uring.push(&entry.user_data(mark.0)) };
        }
        if self.core.context.shard.engine.has_flash_work() {
            self.arm_disk_tick();
        }
        self.core.has_news_of_flash()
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
