//! Reads cold values from the flash files without an engine, for `pbcache check` and `pbcache backup`. Changes nothing.
//!
//! The reads bypass the page cache, which could keep outdated bytes of a file that a node is writing. A log names values mostly in
//! the order of their writing, so a read that follows the last one reads ahead.
//!
//! Lives here: these reads. Not here: which stubs count (`shard::LastStubs`).

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use super::SavedTier;
use super::file::read_head;
use super::saved::SavedFile;
use crate::arena::Blocks;
use crate::engine::flash::{Address, Stub};
use crate::limits::DISK_BLOCK_BYTES;
use crate::runtime::os::disk_files::bypass_page_cache;

/// The flash files of a data folder.
#[derive(Default)]
pub(in crate::node) struct ColdValues {
    /// By number.
    files: BTreeMap<usize, File>,
    window: Option<Window>,
}

/// The blocks of the last read.
struct Window {
    start: Address,
    blocks: Blocks,
}

impl ColdValues {
    /// Opens one file of the tier. Returns its path, or its fault.
    pub fn open(&mut self, tier: &SavedTier, entry: &SavedFile, data_dir: &Path) -> Result<String, String> {
        let path = entry.path_in(Some(data_dir));
        let open = || {
            // A pipe of this name must not hang the command.
            let file = File::options().read(true).custom_flags(libc::O_NONBLOCK).open(&path);
            let file = file.map_err(|error| format!("cannot be opened: {error}"))?;
            bypass_page_cache(&file);
            if tier.entry_of(read_head(&file)?) != Some(entry) {
                return Err("is damaged, or does not belong to this log".into());
            }
            let is_whole = file.metadata().is_ok_and(|metadata| metadata.len() >= entry.size_bytes);
            is_whole.then_some(file).ok_or_else(|| "is cut short".to_string())
        };
        self.files.insert(entry.number.into(), open().map_err(|fault| format!("{} {fault}", path.display()))?);
        Ok(path.display().to_string())
    }

    /// The value of a stub. `None` if it cannot be read, or does not match its checksum.
    pub fn read(&mut self, stub: &Stub) -> Option<Vec<u8>> {
        if self.window.as_ref().is_none_or(|window| window.bytes_of(stub).is_none()) {
            let gap_bytes =
                self.window.as_ref().and_then(|window| window.offset_of(stub).map(|at| at.saturating_sub(window.blocks.len())));
            let ahead = gap_bytes.filter(|bytes| *bytes < AHEAD_BYTES).and_then(|_| self.read_window(stub, AHEAD_BYTES));
            // The blocks behind the value may be unreadable, or beyond the end of the file.
            self.window = ahead.or_else(|| self.read_window(stub, 0));
        }
        let stored = self.window.as_ref()?.bytes_of(stub)?;
        let value = match stub.is_compressed() {
            true => lz4_flex::block::decompress(stored, stub.value_bytes as usize).ok()?,
            false => stored.to_vec(),
        };
        stub.matches(&value).then_some(value)
    }

    fn read_window(&self, stub: &Stub, least_bytes: usize) -> Option<Window> {
        let (file, inner_bytes) = (stub.address.file(), stub.address.offset() as usize % DISK_BLOCK_BYTES);
        let start = Address::new(file, stub.address.offset() - inner_bytes as u64);
        let bytes = (inner_bytes + stub.stored_bytes as usize).max(least_bytes).next_multiple_of(DISK_BLOCK_BYTES);
        let mut blocks = Blocks::zeroed(bytes);
        self.files.get(&file)?.read_exact_at(&mut blocks, start.offset()).ok()?;
        Some(Window { start, blocks })
    }
}

impl Window {
    /// The distance of a value from the start. `None` if it lies before it, or in another file.
    fn offset_of(&self, stub: &Stub) -> Option<usize> {
        let offset = stub.address.offset().checked_sub(self.start.offset())?;
        (stub.address.file() == self.start.file()).then_some(offset as usize)
    }

    fn bytes_of(&self, stub: &Stub) -> Option<&[u8]> {
        self.blocks.get(self.offset_of(stub)?..)?.get(..stub.stored_bytes as usize)
    }
}

const AHEAD_BYTES: usize = 256 << 10;
