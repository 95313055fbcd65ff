//! Compares the stubs of a log with the flash files, for `pbcache check`. Changes nothing.
//!
//! The region of an outdated stub may have been reused, so a stub counts only if it is the last record of its key.
//!
//! Lives here: the keys whose values are lost. Not here: the reads (`values`), the report (`tools::check`).

use std::collections::{BTreeSet, HashMap};

use super::values::ColdValues;
use crate::command::Replica;
use crate::disk::Record;
use crate::engine::flash::Stub;
use crate::runtime::os::clock::unix_ms;
use crate::shard::Removals;
use crate::time::Timestamp;
use crate::version::Version;

/// The state of a check.
#[derive(Default)]
pub(in crate::node) struct Audit {
    pub values: ColdValues,
    /// The keys of the present log whose values are not in the files.
    lost: HashMap<Box<[u8]>, Version>,
    removals: Removals,
}

impl Audit {
    /// Takes the next record of a log.
    pub fn take(&mut self, record: &Record<'_>) {
        self.removals.take(record);
        match record {
            Record::Stub { replica, .. } if self.lacks(replica) => {
                self.lost.insert(replica.key.bytes.into(), replica.version);
            }
            Record::Stub { replica, .. } | Record::Item { replica, .. } | Record::Part { replica, is_last: true, .. } => {
                self.lost.remove(replica.key.bytes);
            }
            Record::Dropped { key, .. } => _ = self.lost.remove(key.bytes),
            _ => {}
        }
    }

    /// Ends a log. Returns the stored keys whose cold values are damaged or missing.
    pub fn finish(&mut self) -> BTreeSet<Box<[u8]>> {
        let removals = std::mem::take(&mut self.removals);
        self.lost.drain().filter(|(key, version)| !removals.has(key, *version)).map(|(key, _)| key).collect()
    }

    fn lacks(&mut self, replica: &Replica<'_>) -> bool {
        !replica.expiry.expired(Timestamp { unix_ms: unix_ms() }.seconds())
            && Stub::of_value(replica.value).and_then(|stub| self.values.read(&stub)).is_none()
    }
}
