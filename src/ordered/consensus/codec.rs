//! Encodes and decodes Raft entries and snapshots, for links and for the disk. Numbers are little-endian.
//!
//! ```text
//!   sized    = | length 4 | bytes |
//!   entries  = | count 4 | (term 8 | changes the voters 1 | sized) .. |         their indexes are consecutive
//!   change   = | 0 voter, 1 removed, 2 learner | id 8 |                         instead of an entry's results
//!   snapshot = | index 8 | term 8 | voters | learners | sized |                 ids = | count 1 | 8 each |
//! ```
//!
//! The `raft` crate's own encoding is protobuf. We store none of it and parse none from outside, so the crate can be replaced.
//!
//! Lives here: these formats. Not here: messages (`wire`), disk records (`wal`), the bytes inside an entry (`state_machine`).

use std::collections::BTreeSet;

use bytes::Bytes;
use raft::eraftpb::{ConfChange, ConfChangeType, ConfState, Entry, EntryType, Snapshot};

use crate::peer::frame::{FrameError, Reader};

/// Writes the fields that `Reader` reads.
pub(in crate::ordered) trait Put {
    fn put_u64s(&mut self, numbers: &[u64]);
    fn put_sized(&mut self, bytes: &[u8]);
    /// Writes a length prefix, followed by the bytes that `write` adds.
    fn put_with_length(&mut self, write: impl FnOnce(&mut Self));
}

impl Put for Vec<u8> {
    fn put_u64s(&mut self, numbers: &[u64]) {
        numbers.iter().for_each(|number| self.extend_from_slice(&number.to_le_bytes()));
    }

    fn put_sized(&mut self, bytes: &[u8]) {
        self.put_with_length(|output| output.extend_from_slice(bytes));
    }

    fn put_with_length(&mut self, write: impl FnOnce(&mut Self)) {
        let start = self.len() + 4;
        self.resize(start, 0);
        write(self);
        let length = (self.len() - start) as u32;
        self[start - 4..start].copy_from_slice(&length.to_le_bytes());
    }
}

pub(in crate::ordered) fn sized<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8], FrameError> {
    let length = reader.u32()?;
    reader.take(length as usize)
}

/// Reads a term or an index, and bounds it: the `raft` crate adds to both without an overflow check.
pub(in crate::ordered) fn position(reader: &mut Reader<'_>) -> Result<u64, FrameError> {
    Some(reader.u64()?).filter(|number| *number < 1 << 62).ok_or(FrameError("a term or an index that no group reaches"))
}

pub(super) fn put_entries<'e>(entries: impl ExactSizeIterator<Item = &'e Entry>, output: &mut Vec<u8>) {
    output.extend_from_slice(&(entries.len() as u32).to_le_bytes());
    for entry in entries {
        let is_change = !is_normal(entry);
        output.put_u64s(&[entry.term]);
        output.push(is_change.into());
        output.put_sized(if is_change { &entry.context } else { &entry.data });
    }
}

/// Reads the entries that follow the index `before`.
pub(in crate::ordered) fn entries(reader: &mut Reader<'_>, before: u64) -> Result<Vec<Entry>, FrameError> {
    let count = u64::from(reader.u32()?);
    let mut entry = |index| {
        let (term, is_change, bytes) = (position(reader)?, reader.u8()? != 0, Bytes::copy_from_slice(sized(reader)?));
        match is_change {
            _ if term == 0 => Err(FrameError("an entry of no term")),
            true => Ok(Entry { entry_type: EntryType::EntryConfChange, term, index, context: bytes, ..Entry::default() }),
            false => Ok(Entry { term, index, data: bytes, ..Entry::default() }),
        }
    };
    (before + 1..=before + count).map(&mut entry).collect()
}

/// Whether an entry carries results rather than a membership change.
pub(super) fn is_normal(entry: &Entry) -> bool {
    entry.entry_type == EntryType::EntryNormal
}

pub(super) fn bytes_of_change(change: &ConfChange) -> Vec<u8> {
    let kind = CHANGES.iter().position(|kind| *kind == change.change_type).unwrap_or_default() as u8;
    [&[kind][..], &change.node_id.to_le_bytes()].concat()
}

pub(super) fn change_in(entry: &Entry) -> Option<ConfChange> {
    let (kind, voter) = entry.context.split_first().filter(|_| !is_normal(entry))?;
    let (change_type, node_id) = (*CHANGES.get(usize::from(*kind))?, u64::from_le_bytes(voter.try_into().ok()?));
    Some(ConfChange { change_type, node_id, ..ConfChange::default() })
}

pub(super) fn snapshot_of((index, term): (u64, u64), members: ConfState, data: Bytes) -> Snapshot {
    let mut snapshot = Snapshot { data, ..Snapshot::default() };
    let metadata = snapshot.mut_metadata();
    (metadata.index, metadata.term) = (index, term);
    metadata.set_conf_state(members);
    snapshot
}

pub(super) fn put_snapshot(snapshot: &Snapshot, output: &mut Vec<u8>) {
    put_snapshot_head(snapshot, output);
    output.extend_from_slice(&snapshot.data);
}

/// Writes all of a snapshot that comes before its data.
pub(super) fn put_snapshot_head(snapshot: &Snapshot, output: &mut Vec<u8>) {
    let metadata = snapshot.get_metadata();
    output.put_u64s(&[metadata.index, metadata.term]);
    for ids in [&metadata.get_conf_state().voters, &metadata.get_conf_state().learners] {
        output.push(ids.len() as u8);
        output.put_u64s(ids);
    }
    output.extend_from_slice(&(snapshot.data.len() as u32).to_le_bytes());
}

/// Reads a snapshot. Its data is not copied if the reader's bytes lie in `owner`.
pub(in crate::ordered) fn snapshot(reader: &mut Reader<'_>, owner: Option<&Bytes>) -> Result<Snapshot, FrameError> {
    let (index, term) = (position(reader)?, position(reader)?);
    let mut ids = || (0..reader.u8()?).map(|_| reader.u64()).collect::<Result<Vec<u64>, _>>();
    let (voters, learners) = (ids()?, ids()?);
    let all: BTreeSet<&u64> = voters.iter().chain(&learners).collect();
    if index == 0 || term == 0 || voters.is_empty() || all.len() < voters.len() + learners.len() || all.contains(&0) {
        return Err(FrameError("a snapshot that no group takes"));
    }
    let data = sized(reader)?;
    let data = owner.map_or_else(|| Bytes::copy_from_slice(data), |owner| owner.slice_ref(data));
    Ok(snapshot_of((index, term), (voters, learners).into(), data))
}

/// The index of each kind is its number in an entry.
const CHANGES: [ConfChangeType; 3] = [ConfChangeType::AddNode, ConfChangeType::RemoveNode, ConfChangeType::AddLearnerNode];
