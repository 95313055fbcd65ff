//! Compares the stubs of a log with the flash files, for `pbcache check`. Changes nothing.
//!
//! Lives here: the keys whose values are lost. Not here: the stubs that count (`shard::LastStubs`), the reads (`values`), the report
//! (`tools::check`).

use std::collections::BTreeSet;

use super::values::ColdValues;
use crate::disk::{Reader, Record};
use crate::engine::flash::Stub;
use crate::runtime::os::clock::unix_ms;
use crate::runtime::os::disk_files::Files;
use crate::shard::{LastStubs, Role};
use crate::time::Timestamp;

/// The stored keys of a log whose cold values are damaged or missing. `last` has taken all its records in an earlier pass.
pub(in crate::node) fn lost_keys(
    values: &mut ColdValues,
    last: &LastStubs,
    mut files: Files,
    mut reader: Reader,
) -> Result<BTreeSet<Box<[u8]>>, String> {
    let (mut lost, mut indexes) = (BTreeSet::new(), 0..);
    while let Some(records) = reader.next(&mut files).map_err(|error| error.to_string())? {
        for (record, index) in records.zip(&mut indexes) {
            if let Record::Stub { replica, .. } = record
                && last.role(index, &record) == Role::Resolved
                && !replica.expiry.expired(Timestamp { unix_ms: unix_ms() }.seconds())
                && Stub::of_value(replica.value).and_then(|stub| values.read(&stub)).is_none()
            {
                lost.insert(replica.key.bytes.into());
            }
        }
    }
    Ok(lost)
}
