//! Compares the stubs of a log with the flash files, for `pbcache check`. Changes nothing.
//!
//! The region of an outdated stub may have been reused, so a stub counts only if it is the last record of its key.
//!
//! Lives here: reading a cold value without an engine. Not here: the report (`tools::check`).

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::File;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use super::SavedTier;
use super::file::read_head;
use super::saved::SavedFile;
use crate::command::Value;
use crate::disk::Record;
use crate::engine::flash::Stub;
use crate::runtime::os::clock::unix_ms;
use crate::time::Timestamp;
use crate::version::Version;

/// The flash files of a data folder.
#[derive(Default)]
pub(in crate::node) struct Audit {
    /// By number.
    files: BTreeMap<usize, File>,
    /// The keys of the present log whose values are not in the files.
    lost: HashMap<Box<[u8]>, Version>,
}

impl Audit {
    /// Opens one file of the tier. Returns its path, or its fault.
    pub fn open(&mut self, tier: &SavedTier, entry: &SavedFile, data_dir: &Path) -> Result<String, String> {
        let path = entry.path_in(Some(data_dir));
        let open = || {
            // A pipe of this name must not hang the check.
            let file = File::options().read(true).custom_flags(libc::O_NONBLOCK).open(&path);
            let file = file.map_err(|error| format!("cannot be opened: {error}"))?;
            if tier.entry_of(read_head(&file)?) != Some(entry) {
                return Err("is damaged, or does not belong to this log".into());
            }
            let is_whole = file.metadata().is_ok_and(|metadata| metadata.len() >= entry.size_bytes);
            is_whole.then_some(file).ok_or_else(|| "is cut short".to_string())
        };
        self.files.insert(entry.number.into(), open().map_err(|fault| format!("{} {fault}", path.display()))?);
        Ok(path.display().to_string())
    }

    /// Takes the next record of a log.
    pub fn take(&mut self, record: &Record<'_>) {
        match record {
            Record::Stub { replica, .. }
                if !self.has(replica.value) && !replica.expiry.expired(Timestamp { unix_ms: unix_ms() }.seconds()) =>
            {
                self.lost.insert(replica.key.bytes.into(), replica.version);
            }
            Record::Stub { replica, .. } | Record::Item { replica, .. } | Record::Part { replica, is_last: true, .. } => {
                self.lost.remove(replica.key.bytes);
            }
            Record::Dropped { key, .. } => _ = self.lost.remove(key.bytes),
            Record::Fence(fence) => self.lost.retain(|_, version| *version >= *fence),
            _ => {}
        }
    }

    /// Ends a log. Returns the stored keys whose cold values are damaged or missing.
    pub fn finish(&mut self) -> BTreeSet<Box<[u8]>> {
        std::mem::take(&mut self.lost).into_keys().collect()
    }

    fn has(&self, stub: Value<'_>) -> bool {
        let Value::Bytes(bytes) = stub else { return false };
        Stub::decode(bytes).is_some_and(|stub| self.read(&stub).is_some_and(|value| stub.matches(&value)))
    }

    fn read(&self, stub: &Stub) -> Option<Vec<u8>> {
        let mut stored = vec![0; stub.stored_bytes as usize];
        self.files.get(&stub.address.file())?.read_exact_at(&mut stored, stub.address.offset()).ok()?;
        if !stub.is_compressed() {
            return Some(stored);
        }
        let mut value = vec![0; stub.value_bytes as usize];
        (lz4_flex::block::decompress_into(&stored, &mut value).ok()? == value.len()).then_some(value)
    }
}
