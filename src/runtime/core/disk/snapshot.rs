//! Writes a core's snapshot between requests, one slice per turn.
//!
//! Lives here: the size of a slice. Not here: the scan of the items (`shard::Saver`), the file format (`crate::disk`), when a
//! snapshot is taken (`node::disk`).

use crate::disk::{Fault, SnapshotWriter};
use crate::shard::{Saver, Shard};
use crate::time::Timestamp;

/// Bytes of records that one turn writes: about a hundred small items. Requests wait meanwhile.
const SLICE_BYTES: usize = 16 << 10;

/// The stored keys that a snapshot lacks, because their values on flash are damaged.
pub(crate) type DamagedKeys = Vec<Box<[u8]>>;

type Done = Box<dyn FnOnce(Result<DamagedKeys, Fault>)>;

/// A snapshot that is being written.
pub(in crate::runtime) struct Snapshot {
    pub writer: SnapshotWriter,
    /// `None` once the scan has ended.
    saver: Option<Saver>,
    damaged_keys: DamagedKeys,
    done: Done,
}

impl Snapshot {
    pub fn new(shard: &mut Shard, writer: SnapshotWriter, done: Done) -> Self {
        Self { writer, saver: Some(Saver::snapshot(shard)), damaged_keys: Vec::new(), done }
    }

    /// Writes one slice. Returns whether there is more to do at once.
    pub fn step(&mut self, shard: &mut Shard, now: Timestamp) -> bool {
        let writer = &mut self.writer;
        let Some(saver) = self.saver.as_mut().filter(|_| writer.has_room()) else { return false };
        if saver.step(shard, now, SLICE_BYTES, &mut |record| writer.append(&record)) {
            writer.finish(shard.engine.clock());
            self.damaged_keys = saver.take_damaged_keys();
            self.saver = None;
        } else if saver.has_failed() {
            writer.fail(Fault::COLD_VALUE);
        }
        !self.saver.as_ref().is_some_and(Saver::is_waiting)
    }

    pub fn has_ended(&self) -> bool {
        self.writer.outcome().is_some()
    }

    /// Reports the outcome to `done`. An unfinished snapshot is aborted.
    pub fn end(self, shard: &mut Shard) {
        if let Some(saver) = self.saver {
            saver.abandon(shard);
        }
        (self.done)(self.writer.outcome().unwrap_or(Err(Fault(libc::ECANCELED))).map(|_| self.damaged_keys));
    }
}
