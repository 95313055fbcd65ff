//! Writes one core's snapshot: a file in the log's format, as long as its records need.
//!
//! ```text
//!   Create -> head -> frames .. -> Sync -> the end -> Sync -> Close -> SyncFolder
//! ```
//!
//! The end is an empty frame, twice, in the last two blocks. It is written when all else is durable, so a
//! file with an end is complete.
//!
//! Lives here: that order. Not here: the scan of memory (`shard::disk`), names and schedules (`node::disk`), reading (`reader`).

use std::path::Path;
use std::sync::Arc;

use super::ask::{Action, Ask, Blocks, Lane};
use super::errors::Fault;
use super::file::{Head, Origin};
use super::frame::{HEADER_BYTES, Header};
use super::framer::Framer;
use super::record::Record;
use crate::limits::{DISK_BLOCK_BYTES, DISK_FRAME_BYTES_MAX};
use crate::version::Version;

/// The writer of one snapshot file, with at most one I/O request in flight. After an error it closes the file,
/// and the caller removes it.
pub struct SnapshotWriter {
    path: Arc<Path>,
    head: Head,
    framer: Framer,
    step: Step,
    is_asking: bool,
    offset: u64,
    frames_count: u64,
    /// Known once the last record is appended.
    clock: Option<Version>,
    fault: Option<Fault>,
}

/// The next I/O request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Create,
    Head,
    Frames,
    End,
    Sync,
    Close,
    SyncFolder,
    Done,
}

impl SnapshotWriter {
    /// Creates a writer for a path that has no file, or an empty one. Clients must not know `seed`.
    pub fn new(path: &Path, origin: Origin, seed: u64) -> Self {
        Self {
            path: path.into(),
            head: Head { origin, block_bytes: DISK_BLOCK_BYTES, salt: seed, ..Head::default() },
            framer: Framer::new(DISK_FRAME_BYTES_MAX),
            step: Step::Create,
            is_asking: false,
            offset: 0,
            frames_count: 0,
            clock: None,
            fault: None,
        }
    }

    /// Whether the writer accepts more records now.
    pub fn has_room(&self) -> bool {
        self.framer.has_room() && self.fault.is_none()
    }

    /// Adds a record, before [`Self::finish`].
    #[inline]
    pub fn append(&mut self, record: &Record<'_>) {
        debug_assert!(self.clock.is_none());
        if self.fault.is_none() {
            self.framer.append(record);
        }
    }

    /// Ends the records, and stores `clock` for the reader.
    pub fn finish(&mut self, clock: Version) {
        if self.clock.replace(clock).is_none() {
            self.framer.cut();
        }
    }

    /// Returns the next I/O request.
    pub fn poll(&mut self) -> Option<Ask> {
        let mut path = None;
        let (action, next) = match self.step {
            _ if self.is_asking => return None,
            Step::Create => (Action::Create { bytes: 0 }, Step::Head),
            Step::Head => (self.write(self.head.encode()), Step::Frames),
            Step::Frames => match self.framer.pop() {
                Some(mut frame) => {
                    Header { number: self.frames_count, ..Header::default() }.stamp(&self.head, self.offset, &mut frame.blocks);
                    self.frames_count += 1;
                    (self.write(frame.blocks), Step::Frames)
                }
                None => self.clock.map(|_| (Action::Sync, Step::End))?,
            },
            Step::End => (self.write(self.end(self.clock?)), Step::Sync),
            Step::Sync => (Action::Sync, Step::Close),
            Step::Close => (Action::Close, if self.fault.is_some() { Step::Done } else { Step::SyncFolder }),
            Step::SyncFolder => {
                path =
                    Some(self.path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new(".")).into());
                (Action::SyncFolder, Step::Done)
            }
            Step::Done => return None,
        };
        (self.step, self.is_asking) = (next, true);
        Some(Ask { path: path.unwrap_or_else(|| self.path.clone()), action, lane: Lane::Snapshot, owner: self.head.salt })
    }

    /// Takes back an I/O request with its result. Ignores the requests of other writers.
    pub fn handle(&mut self, ask: Ask, result: Result<usize, Fault>) {
        if !ask.is_for_snapshot() || ask.owner != self.head.salt {
            return;
        }
        self.is_asking = false;
        if let Err(fault) = ask.judge(result) {
            self.fail(fault);
        }
        if let Action::Write { blocks, .. } = ask.action {
            self.framer.recycle(blocks);
        }
    }

    /// Ends the snapshot with an error, before the file has an end.
    pub(crate) fn fail(&mut self, fault: Fault) {
        self.fault.get_or_insert(fault);
        self.step = self.step.max(Step::Close);
    }

    /// The size of the durable file, or the first error. `None` until the last request has returned.
    pub fn outcome(&self) -> Option<Result<u64, Fault>> {
        (self.step == Step::Done && !self.is_asking).then(|| self.fault.map_or(Ok(self.offset), Err))
    }

    fn write(&mut self, blocks: Blocks) -> Action {
        let offset = self.offset;
        self.offset += blocks.len() as u64;
        Action::Write { offset, blocks, sync: false }
    }

    fn end(&self, clock: Version) -> Blocks {
        let header = Header { number: self.frames_count, clock, ends_turn: true, ..Header::default() };
        let mut both = Blocks::with_capacity(2 * DISK_BLOCK_BYTES);
        let mut frame = Blocks::with_capacity(DISK_BLOCK_BYTES);
        for _ in 0..2 {
            frame.resize(HEADER_BYTES);
            header.stamp(&self.head, self.offset + both.len() as u64, &mut frame);
            both.put(&frame);
        }
        both
    }
}
