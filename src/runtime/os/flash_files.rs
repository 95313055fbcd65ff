//! Runs the requests of the flash tier on real files, with blocking system calls.
//!
//! Lives here: the open files, and a read or write of them. Not here: creating and checking them (`node::flash`), the io_uring
//! (`io::event_loop::flash`).

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use crate::engine::flash::{Action, Ask, Device, Errno, Options, Regions};

/// The flash tier of a node, which all its cores share.
#[derive(Debug)]
pub(crate) struct Tier {
    pub options: Options,
    pub regions: Arc<Regions>,
    pub files: Arc<FlashFiles>,
}

/// The files of a node's flash tier, by their numbers in addresses.
#[derive(Debug)]
pub(crate) struct FlashFiles {
    files: Vec<File>,
    #[cfg(feature = "planted_faults")]
    pub(in crate::runtime) switches: super::disk_faults::FlashSwitches,
}

impl FlashFiles {
    pub fn new(files: Vec<File>) -> Self {
        Self {
            files,
            #[cfg(feature = "planted_faults")]
            switches: super::disk_faults::FlashSwitches::read(),
        }
    }

    /// The file of a request.
    pub(in crate::runtime) fn file_of(&self, ask: &Ask) -> &File {
        &self.files[ask.address.file()]
    }
}

impl Device for FlashFiles {
    fn run(&self, ask: &mut Ask) -> Result<usize, Errno> {
        #[cfg(feature = "planted_faults")]
        {
            self.switches.wait();
            if self.switches.fails() {
                return Err(Errno(libc::EIO));
            }
        }
        let (file, offset) = (self.file_of(ask), ask.address.offset());
        let result = match &mut ask.action {
            Action::Read { blocks, .. } => file.read_exact_at(blocks, offset).map(|()| blocks.len()),
            Action::Write { blocks, is_synced } => file
                .write_all_at(blocks, offset)
                .and_then(|()| if *is_synced { file.sync_data() } else { Ok(()) })
                .map(|()| blocks.len()),
        };
        result.map_err(|error: io::Error| Errno(error.raw_os_error().unwrap_or(libc::EIO)))
    }
}
