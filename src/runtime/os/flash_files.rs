//! Runs the requests of the flash tier on real files, with blocking system calls.
//!
//! Lives here: the open files, and a read or write of them. Not here: creating and checking them (`node::flash`), the io_uring
//! (`io::event_loop::flash`).

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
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

    /// Whether a file has lost its last name.
    pub fn has_deleted(&self) -> bool {
        self.files.iter().any(|file| file.metadata().is_ok_and(|metadata| metadata.nlink() == 0))
    }

    /// Lets go of the files, although threads may still use this value. A request in flight keeps its file, and so its lock, until it ends.
    pub fn close(&self) -> io::Result<()> {
        self.files.iter().try_for_each(super::sys::detach)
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arena::Blocks;
    use crate::engine::flash::Address;
    use crate::runtime::os::sys::flock;

    /// Symptom: a stop unlocked the files while a stalled write was still to come, which then destroyed values of the next process.
    #[test]
    fn closed_files_take_no_write_and_stay_locked_while_one_is_in_flight() {
        let path = std::env::temp_dir().join(format!("pbcache-closed-{}", std::process::id()));
        let (file, successor) = (File::create(&path).unwrap(), File::open(&path).unwrap());
        std::fs::remove_file(&path).unwrap();
        flock(&file, libc::LOCK_EX).unwrap();
        let (in_flight, files) = (file.try_clone().unwrap(), FlashFiles::new(vec![file]));
        assert!(files.has_deleted());
        files.close().unwrap();
        let action = Action::Write { blocks: Arc::new(Blocks::zeroed(4096)), is_synced: false };
        assert!(files.run(&mut Ask { address: Address::new(0, 0), action }).is_err());
        assert_eq!(successor.metadata().unwrap().len(), 0);
        assert!(flock(&successor, libc::LOCK_EX).is_err());
        drop(in_flight);
        successor.lock().unwrap();
    }
}
