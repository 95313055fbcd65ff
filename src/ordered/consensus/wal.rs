//! Encodes and replays the write-ahead log of all groups. The records of one turn form a *save*.
//!
//! ```text
//!   save   = | sized record | sized record | .. |          whole or absent after a crash, and never without an earlier one
//!   record = | kind 1 | group 1 | term 8 | vote 8 | commit 8 | fields of the kind | index before 8 | entries |
//!
//!   1 BASE    lineage 8 | floor 8 | is held 1 | snapshot?            replaces all earlier records of its group
//!   2 MORE                                                           valid only after a BASE
//!
//!   piece  = | kind 1 | group 1 | offset 8 | bytes |                 3 PIECE, 4 LAST_PIECE
//! ```
//!
//! A large replica is saved in *pieces*, so that the entries of all groups can be synced between them. The pieces of a group add up
//! to a BASE and some MOREs, which count from the last piece on.
//!
//! Lives here: these records, and the numbers of saves. Not here: files and checksums (`runtime`), the messages that wait for a
//! save (`group`).

use std::collections::BTreeMap;

use raft::eraftpb::{Entry, HardState};

use super::codec::{self, Put, position, sized};
use super::group::{Lineage, Replica};
use super::log::{Store, bytes_of};
use crate::ordered::GROUPS_COUNT;
use crate::peer::frame::{FrameError, Reader};

/// The records of one turn.
#[derive(Debug, Default)]
pub struct Save {
    /// The sequence number of the save in this process, from 1.
    pub number: u64,
    /// The records, which `Restored::take` reads back.
    pub bytes: Vec<u8>,
    /// A bit for each group that needs no earlier save once this one is durable. [`NeededSaves`] also knows of pieces.
    pub bases: u64,
}

/// The save that is being filled, and the saves that are being written.
#[derive(Default)]
pub(in crate::ordered) struct Saves {
    pub has_disk: bool,
    open: Save,
    /// The numbers of the last save that was handed to the disk, and of the last durable one.
    given: u64,
    durable: u64,
    /// The lengths of the saves between those two.
    lengths: std::collections::VecDeque<usize>,
}

/// The progress of a replica that is saved in pieces. Its log keeps its snapshot until the last piece.
#[derive(Default)]
pub(super) struct Base {
    /// The replica on disk is another one, so no entry can be added to it.
    pub is_replacing: bool,
    /// The bytes of the entries since the last piece. The next piece is longer by twice as much, so that the pieces catch up.
    pub owed_bytes: usize,
    /// The number of the save with the last piece so far.
    pub save: u64,
    offset: u64,
    /// The bytes of the snapshot's data that are written, and then the index of the last written entry.
    data_bytes: usize,
    index: Option<u64>,
}

impl Base {
    pub fn new(is_replacing: bool) -> Self {
        Self { is_replacing, ..Self::default() }
    }

    /// Writes about `bytes_max` more. Returns whether that was all.
    fn write(&mut self, group: u8, replica: (Lineage, u64), store: &Store, bytes_max: usize, output: &mut Vec<u8>) -> bool {
        // The entries follow, so a record promises no commit beyond its own.
        let hard_at = |index: u64| HardState { commit: store.hard.commit.min(index), ..store.hard.clone() };
        let Some(index) = self.index else {
            let data = &store.snapshot.data;
            if self.offset == 0 {
                let mut head = Vec::new();
                put_head(BASE, group, &hard_at(store.snapshot_index()), &mut head);
                head.put_u64s(&[replica.0.0, replica.1]);
                head.push(1);
                codec::put_snapshot_head(&store.snapshot, &mut head);
                output.extend_from_slice(&((head.len() + data.len() + NO_ENTRIES_BYTES) as u32).to_le_bytes());
                output.extend_from_slice(&head);
            }
            let end = data.len().min(self.data_bytes + bytes_max);
            output.extend_from_slice(&data[std::mem::replace(&mut self.data_bytes, end)..end]);
            if end == data.len() {
                put_entries(store.snapshot_index(), std::iter::empty(), output);
                self.index = Some(store.snapshot_index());
            }
            return false;
        };
        // Only committed entries stay as they are until the last piece.
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            let has_room = bytes < bytes_max;
            bytes += bytes_of(entry);
            has_room && entry.index <= store.hard.commit
        };
        let count = store.behind(index).take_while(fits).count();
        let is_last = index + count as u64 >= store.hard.commit;
        let count = if is_last { store.behind(index).len() } else { count };
        output.put_with_length(|output| {
            put_head(MORE, group, &hard_at(index + count as u64), output);
            put_entries(index, store.behind(index).take(count), output);
        });
        self.index = Some(index + count as u64);
        is_last
    }
}

impl Saves {
    /// Writes a whole replica.
    pub fn put_base(&mut self, group: u8, (lineage, floor): (Lineage, u64), store: &Store) {
        self.open.bases |= u64::from(self.has_disk) << group;
        self.put(BASE, group, &store.hard, |output| {
            output.put_u64s(&[lineage.0, floor]);
            output.push((!store.snapshot.is_empty()).into());
            if !store.snapshot.is_empty() {
                codec::put_snapshot(&store.snapshot, output);
            }
            put_entries(store.snapshot_index(), store.behind(store.snapshot_index()), output);
        });
    }

    /// Writes the next piece of a replica, of about `step_bytes`. Returns whether it was the last.
    pub(super) fn put_piece(
        &mut self,
        group: u8,
        replica: (Lineage, u64),
        store: &Store,
        base: &mut Base,
        step_bytes: usize,
    ) -> bool {
        let mut is_last = false;
        self.open.bytes.put_with_length(|output| {
            let kind_at = output.len();
            output.extend_from_slice(&[PIECE, group]);
            output.put_u64s(&[base.offset]);
            let (start, bytes_max) = (output.len(), step_bytes + 2 * std::mem::take(&mut base.owed_bytes));
            is_last = base.write(group, replica, store, bytes_max, output);
            base.offset += (output.len() - start) as u64;
            output[kind_at] = if is_last { LAST_PIECE } else { PIECE };
        });
        base.save = self.latest();
        is_last
    }

    /// Writes the term, the vote, the commit index and new entries.
    pub fn put_more(&mut self, group: u8, hard: &HardState, entries: &[Entry]) {
        let before = entries.first().map_or(0, |entry| entry.index - 1);
        self.put(MORE, group, hard, |output| put_entries(before, entries.iter(), output));
    }

    fn put(&mut self, kind: u8, group: u8, hard: &HardState, rest: impl FnOnce(&mut Vec<u8>)) {
        if self.has_disk {
            self.open.bytes.put_with_length(|output| {
                put_head(kind, group, hard, output);
                rest(output);
            });
        }
    }

    /// Returns the number of the save that covers all records so far.
    pub fn latest(&self) -> u64 {
        self.given + u64::from(!self.open.bytes.is_empty())
    }

    pub fn is_durable(&self, number: u64) -> bool {
        number <= self.durable
    }

    /// Returns the number of bytes that are not yet durable.
    pub fn pending_bytes(&self) -> usize {
        self.open.bytes.len() + self.lengths.iter().sum::<usize>()
    }

    pub fn poll(&mut self) -> Option<Save> {
        if self.open.bytes.is_empty() {
            return None;
        }
        self.given += 1;
        self.lengths.push_back(self.open.bytes.len());
        Some(Save { number: self.given, ..std::mem::take(&mut self.open) })
    }

    pub fn handle_durable(&mut self, number: u64) {
        while self.durable < number && self.lengths.pop_front().is_some() {
            self.durable += 1;
        }
    }
}

fn put_head(kind: u8, group: u8, hard: &HardState, output: &mut Vec<u8>) {
    output.extend_from_slice(&[kind, group]);
    output.put_u64s(&[hard.term, hard.vote, hard.commit]);
}

fn put_entries<'e>(before: u64, entries: impl ExactSizeIterator<Item = &'e Entry>, output: &mut Vec<u8>) {
    output.put_u64s(&[before]);
    codec::put_entries(entries, output);
}

/// Tells which saves a disk may drop. The disk gives its saves rising serial numbers.
#[doc(hidden)]
pub struct NeededSaves {
    /// By group, the save in which its last complete base begins; `u64::MAX` for none.
    firsts: [u64; GROUPS_COUNT as usize],
    /// By group, the save with its latest first piece.
    begun: [u64; GROUPS_COUNT as usize],
}

impl Default for NeededSaves {
    fn default() -> Self {
        Self { firsts: [u64::MAX; GROUPS_COUNT as usize], begun: [u64::MAX; GROUPS_COUNT as usize] }
    }
}

impl NeededSaves {
    /// Notes the next save. The result of `groups_needing` holds once that save is durable.
    pub fn note(&mut self, serial: u64, save: &[u8]) {
        let mut records = Reader(save);
        while let Ok(&[kind, group @ 0..GROUPS_COUNT, ref rest @ ..]) = sized(&mut records) {
            let (first, begun) = (&mut self.firsts[usize::from(group)], &mut self.begun[usize::from(group)]);
            match kind {
                BASE => (*first, *begun) = (serial, u64::MAX),
                PIECE if rest.starts_with(&0u64.to_le_bytes()) => *begun = serial,
                LAST_PIECE => *first = std::mem::replace(begun, u64::MAX),
                _ => {}
            }
        }
    }

    /// A bit for each group that needs this save, or an earlier one.
    pub fn groups_needing(&self, serial: u64) -> u64 {
        let needs = self.firsts.iter().zip(&self.begun).map(|(first, begun)| *first.min(begun) <= serial);
        (0..).zip(needs).map(|(group, needs)| u64::from(needs) << group).sum()
    }
}

/// The replicas that were read from disk at startup.
#[derive(Default)]
pub struct Restored {
    pub(in crate::ordered) replicas: BTreeMap<u8, Replica>,
    /// By group, the pieces so far.
    pieces: BTreeMap<u8, Vec<u8>>,
}

impl Restored {
    /// Whether the groups have no other voter, now or in any entry, as on a standalone node.
    pub fn has_only_voter(&self, voter: u64) -> bool {
        self.replicas.values().all(|Replica { store, .. }| {
            let mut entries = store.behind(store.snapshot_index());
            store.snapshot.get_metadata().get_conf_state().voters == [voter] && entries.all(|entry| entry.context.is_empty())
        })
    }

    /// Replays the next save. Returns its `Save::bases`.
    ///
    /// # Errors
    /// The bytes are not a save of this format, or do not continue the earlier saves.
    pub fn take(&mut self, save: &[u8]) -> Result<u64, FrameError> {
        let (mut records, mut bases) = (Reader(save), 0);
        while !records.0.is_empty() {
            match sized(&mut records)? {
                &[kind @ (PIECE | LAST_PIECE), group @ 0..GROUPS_COUNT, ref rest @ ..] => {
                    self.take_piece(group, rest, kind == LAST_PIECE)?;
                }
                record => bases |= self.take_record(record)?,
            }
        }
        Ok(bases)
    }

    fn take_piece(&mut self, group: u8, piece: &[u8], is_last: bool) -> Result<(), FrameError> {
        let mut reader = Reader(piece);
        let offset = reader.u64()?;
        if offset == 0 {
            self.pieces.insert(group, Vec::new());
        }
        // The file with the first piece was removed, so a later base follows.
        let Some(joined) = self.pieces.get_mut(&group) else { return Ok(()) };
        if joined.len() as u64 != offset {
            return Err(FrameError("a piece that does not continue its base"));
        }
        joined.extend_from_slice(reader.0);
        if is_last {
            self.replicas.remove(&group);
            let joined = self.pieces.remove(&group).unwrap_or_default();
            let mut records = Reader(&joined);
            while !records.0.is_empty() {
                self.take_record(sized(&mut records)?)?;
            }
        }
        Ok(())
    }

    /// Returns the bit of the group if the record is a base.
    fn take_record(&mut self, record: &[u8]) -> Result<u64, FrameError> {
        let reader = &mut Reader(record);
        let (kind, group) = (reader.u8()?, reader.u8()?);
        if group >= GROUPS_COUNT || ![BASE, MORE].contains(&kind) {
            return Err(FrameError("a record of a later release"));
        }
        let (term, vote, commit) = (position(reader)?, reader.u64()?, position(reader)?);
        if kind == BASE {
            let mut replica = Replica { lineage: Lineage(reader.u64()?), floor: reader.u64()?, store: Store::default() };
            if reader.u8()? != 0 {
                replica.store.install(codec::snapshot(reader, None)?);
            }
            self.replicas.insert(group, replica);
            self.pieces.remove(&group);
        }
        // The file with this group's base was removed, so a later base follows.
        let Some(Replica { store, .. }) = self.replicas.get_mut(&group) else { return Ok(0) };
        let before = position(reader)?;
        if !store.append(codec::entries(reader, before)?) || commit > store.last() {
            return Err(FrameError("entries that do not continue the log"));
        }
        if store.term_of(store.last()) > Some(term) || (store.snapshot.is_empty() && store.last() > 0) {
            return Err(FrameError("entries that no leader has sent"));
        }
        store.hard = HardState { term, vote, commit: commit.max(store.snapshot_index()), ..HardState::default() };
        Ok(u64::from(kind == BASE) << group)
    }
}

const BASE: u8 = 1;
const MORE: u8 = 2;
const PIECE: u8 = 3;
const LAST_PIECE: u8 = 4;
/// The length of the end of a record without entries: the index before them, and their count.
const NO_ENTRIES_BYTES: usize = 8 + 4;
