//! The record of a flash tier that `state` or a memory file keeps beside its stubs.
//!
//! Each start gives the files a new identity before it writes a value. So stubs meet only the files that they were written with:
//! not those of another node, not an older copy, and not files that a later start has reused. With a data folder, a crash may come
//! between any two of these steps:
//!
//! ```text
//!   state: identity 1, next 2  -->  each head: identity 2  -->  state: identity 2  -->  regions are written
//! ```
//!
//! Lives here: the record, and which file it means. Not here: the steps (`disk::tier`).

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::head::{Found, Head};
use crate::engine::flash::{Address, Regions};

/// The names of the fields are part of the format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SavedTier {
    pub identity: u64,
    /// The identity that a start was giving to the files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<u64>,
    pub region_bytes: u32,
    /// The node was more than a cache, so a start may not drop these values unasked.
    pub is_precious: bool,
    pub files: Vec<SavedFile>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SavedFile {
    pub number: u8,
    pub size_bytes: u64,
    /// Absolute, or a name in the data folder, which may be moved.
    pub path: String,
    /// The last run has stopped with no value in the file. Releases before this field ignore it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unused: bool,
}

impl SavedTier {
    pub fn is_valid(&self) -> bool {
        let is_valid =
            |file: &SavedFile| usize::from(file.number) < Address::FILES_MAX && file.size_bytes <= Address::FILE_BYTES_MAX;
        Regions::is_region_size(self.region_bytes.into()) && self.files.iter().all(is_valid)
    }

    /// Drops the files, and the ends of files, that a new tier lacks.
    pub fn restrict_to(&mut self, new: &Self) {
        self.files.retain_mut(|file| {
            let kept = new.files.iter().find(|kept| kept.number == file.number);
            kept.map(|kept| file.size_bytes = file.size_bytes.min(kept.size_bytes)).is_some()
        });
    }

    /// Whether the region with this address lies in the files.
    pub fn has_region(&self, address: Address) -> bool {
        let region_bytes = u64::from(self.region_bytes);
        let has_it = |file: &SavedFile| address.offset() / region_bytes < file.size_bytes / region_bytes;
        self.files.iter().any(|file| usize::from(file.number) == address.file() && has_it(file))
    }

    pub(super) fn has_identity(&self, identity: u64) -> bool {
        identity == self.identity || Some(identity) == self.next
    }

    /// The heads that the file at this path may have had.
    pub(super) fn heads_at(&self, path: &Path, data_dir: Option<&Path>) -> Vec<Head> {
        let is_it = |file: &&SavedFile| {
            file.path_in(data_dir).canonicalize().is_ok_and(|saved| path.canonicalize().is_ok_and(|path| path == saved))
        };
        let Some(&SavedFile { number, .. }) = self.files.iter().find(is_it) else { return Vec::new() };
        let head = |identity: u64, is_precious: bool| Head { identity, region_bytes: self.region_bytes, number, is_precious };
        self.next
            .into_iter()
            .chain([self.identity])
            .flat_map(|identity| [head(identity, true), head(identity, false)])
            .collect()
    }

    /// The entry of a file with this head.
    pub(super) fn entry_of(&self, found: Found) -> Option<&SavedFile> {
        let Found::Whole(head) = found else { return None };
        self.files.iter().find(|file| self.has_identity(head.identity) && file.number == head.number)
    }
}

impl SavedFile {
    pub(super) fn path_in(&self, data_dir: Option<&Path>) -> PathBuf {
        data_dir.unwrap_or(Path::new("")).join(&self.path)
    }
}
