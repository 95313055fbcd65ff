//! Log compaction, called *cleaning*: reads the oldest file, appends its live records again, and retires the file.
//!
//! No older file exists, so a delete needs no record once its file is cleaned.
//!
//! A log that is mostly dead is *rewritten* instead: the caller appends all items from memory, and all closed
//! files are retired unread.
//!
//! Lives here: the scan of a file ([`Sweep`]), and when the next scan is due ([`Pace`]).
//! Not here: whether a record is live (`shard::disk`).

use super::ask::{Action, Blocks, Request};
use super::errors::Trouble;
use super::file::File;
use super::frame::{Scan, Scanner};
use super::options::LogOptions;
use super::pieces::Joiner;
use super::record::Records;
use super::stock::SPARES_COUNT;
use crate::limits::LOG_REWRITTEN_BYTES_MAX;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Stage {
    #[default]
    Idle,
    NeedsBytes,
    Reading,
    HasBytes,
    /// All records of the file were returned.
    Done,
    /// The file has fewer frames than it had: items in memory may have lost their only record.
    Damaged,
    NeedsClose,
    Closing,
}

/// Scans the closed files, one after the other.
#[derive(Default)]
pub(super) struct Sweep {
    stage: Stage,
    scanner: Scanner,
    joiner: Joiner,
    frames_left: u64,
}

impl Sweep {
    pub fn new() -> Self {
        Self { joiner: Joiner::for_cleaning(), ..Self::default() }
    }

    pub fn stage(&self) -> Stage {
        self.stage
    }

    /// Whether a long record that began in a scanned file has not been returned yet.
    pub fn is_joining(&self) -> bool {
        self.joiner.is_joining()
    }

    pub fn begin(&mut self, file: &File) {
        self.scanner.seek(&file.head, file.head.frames_offset());
        (self.stage, self.frames_left) = (Stage::NeedsBytes, file.frames_count);
    }

    pub fn end(&mut self) {
        self.stage = Stage::Idle;
    }

    pub fn poll(&mut self, file: &File) -> Option<Request> {
        let action = match self.stage {
            Stage::NeedsBytes => {
                self.stage = Stage::Reading;
                let (offset, blocks) = self.scanner.lend();
                Action::Read { offset, blocks }
            }
            Stage::NeedsClose => {
                self.stage = Stage::Closing;
                Action::Close
            }
            _ => return None,
        };
        Some((file.path.clone(), action))
    }

    pub fn handle_read(&mut self, blocks: Blocks) {
        self.scanner.take_back(blocks);
        self.stage = Stage::HasBytes;
    }

    pub fn handle_closed(&mut self) {
        self.stage = Stage::Done;
    }

    /// Returns at most `count` records. `None` if the stage is not, or no longer, `HasBytes`.
    pub fn take(&mut self, count: usize) -> Option<Records<'_>> {
        while self.stage == Stage::HasBytes {
            if self.joiner.has_unread() {
                return Some(self.joiner.take(self.scanner.window(), count));
            }
            match (self.frames_left > 0).then(|| self.scanner.scan()) {
                Some(Scan::Found(found)) => {
                    self.frames_left -= 1;
                    self.joiner.begin_frame(found.header.number, found.records);
                }
                Some(Scan::NeedsBytes) => self.stage = Stage::NeedsBytes,
                Some(Scan::End) => self.stage = Stage::Damaged,
                None => self.stage = Stage::NeedsClose,
            }
        }
        None
    }
}

/// Paces cleaning: keeps the log near twice its live bytes, and stops cleaning from cycling for ever when it frees nothing.
pub(super) struct Pace {
    live_bytes: u64,
    /// Whether `live_bytes` has been set. Until then only the size limit makes cleaning due.
    is_told: bool,
    /// Bytes that cleaning may still append while the log has space. Writes and deletes earn this credit, so an idle log comes to
    /// rest even if `live_bytes` is too low.
    credit_bytes: u64,
    /// Bytes by which the log may still exceed a size limit that has fallen.
    grace_bytes: u64,
    shortage: Option<Shortage>,
    /// The log may be rewritten, so a small one may grow until that pays.
    pub may_rewrite: bool,
}

/// The log is out of space: cleaning gets one round over all files to free some.
struct Shortage {
    /// The round ends before this file.
    end: u64,
    /// The last turn before the shortage. The round covers all files with its records, which may be dead before they are written.
    serial: u64,
    live_bytes: u64,
    trouble: Trouble,
}

/// The end of a log, up to which a round of cleaning goes.
#[derive(Clone, Copy)]
pub(super) struct Frontier {
    /// The file that is being written.
    pub sequence: u64,
    /// The serials of the last turn that has ended, and of the last one that has gone into a file.
    pub ended: u64,
    pub written: u64,
}

impl Pace {
    pub fn new(log_bytes: u64, options: &LogOptions) -> Self {
        let credit_bytes = log_bytes + options.file_bytes;
        Self { live_bytes: 0, is_told: false, credit_bytes, grace_bytes: 0, shortage: None, may_rewrite: false }
    }

    /// The part of the size limit that is for closed files. The rest is for the open file, the spares, the queue and cleaning's
    /// own appends.
    fn closed_bytes_max(options: &LogOptions) -> u64 {
        options.disk_bytes.saturating_sub((SPARES_COUNT + 4) * options.file_bytes)
    }

    /// The size of the closed files above which writes wait.
    pub fn bound_bytes(&self, options: &LogOptions) -> u64 {
        Self::closed_bytes_max(options).saturating_add(self.grace_bytes)
    }

    /// Follows a new size limit. If the items fit into it with room to spare, the log's `used_bytes` do not count against it at
    /// once: writes would wait until all dead records were cleaned. This grace never raises the bound above `old_bound_bytes`.
    pub fn follow_limit(&mut self, old_bound_bytes: u64, used_bytes: u64, options: &LogOptions) {
        let bytes_max = Self::closed_bytes_max(options);
        let fits = self.is_told && self.live_bytes <= bytes_max / 4 * 3;
        self.grace_bytes = if fits { old_bound_bytes.saturating_sub(bytes_max).min(used_bytes) } else { 0 };
    }

    /// Shares the space of released files: half goes to new writes, and half brings the log down to its limit.
    pub fn note_released(&mut self, files_count: u64, options: &LogOptions) {
        self.grace_bytes = self.grace_bytes.saturating_sub(files_count * options.file_bytes / 2);
    }

    pub fn set_live_bytes(&mut self, live_bytes: u64, options: &LogOptions) {
        self.earn(self.live_bytes.saturating_sub(live_bytes), options);
        (self.live_bytes, self.is_told) = (live_bytes, true);
        self.shortage.take_if(|shortage| shortage.live_bytes.saturating_sub(live_bytes) >= options.file_bytes);
    }

    pub fn earn(&mut self, bytes: u64, options: &LogOptions) {
        self.credit_bytes = self.credit_bytes.saturating_add(bytes.saturating_mul(CREDIT_PER_BYTE)).min(options.disk_bytes);
    }

    pub fn spend(&mut self, bytes: u64) {
        self.credit_bytes = self.credit_bytes.saturating_sub(bytes);
    }

    /// Records why the log is out of space, or with `None` that it has space.
    pub fn set_shortage(&mut self, trouble: Option<Trouble>, frontier: Frontier) {
        let Frontier { sequence, ended, written } = frontier;
        self.shortage = trouble.map(|trouble| match self.shortage.take() {
            Some(old) if written < old.serial => Shortage { end: sequence, trouble, ..old },
            Some(old) => Shortage { trouble, ..old },
            None => Shortage { end: sequence, serial: ended, live_bytes: self.live_bytes, trouble },
        });
    }

    /// Whether a round of cleaning has yet to pass the file `swept`, and all records that it covers are in files.
    pub fn is_round_open(&self, swept: u64, frontier: Frontier) -> bool {
        self.shortage.as_ref().is_some_and(|shortage| swept < shortage.end && frontier.written >= shortage.serial)
    }

    pub fn is_short(&self) -> bool {
        self.shortage.is_some()
    }

    /// The reason for the lack of space, if the round of cleaning ends with the files below `swept`.
    pub fn lasting_shortage(&self, swept: u64) -> Option<&Trouble> {
        self.shortage.as_ref().filter(|shortage| swept >= shortage.end).map(|shortage| &shortage.trouble)
    }

    /// Whether the next file is to be cleaned now, when those below `swept` are.
    pub fn is_due(&self, swept: u64, unswept_bytes: u64, options: &LogOptions) -> bool {
        if let Some(shortage) = &self.shortage {
            return swept < shortage.end;
        }
        let is_above_limit = self.grace_bytes > 0 && unswept_bytes > Self::closed_bytes_max(options);
        self.is_told && (self.credit_bytes > 0 || is_above_limit) && unswept_bytes > self.goal_bytes(options)
    }

    /// Whether a rewrite should replace the closed files now. A rewrite frees nothing before its end, so it needs free space.
    pub fn is_rewrite_due(&self, unswept_bytes: u64, options: &LogOptions) -> bool {
        self.may_rewrite
            && !self.is_short()
            && self.is_due(0, unswept_bytes, options)
            && unswept_bytes / REWRITE_FACTOR_MIN >= self.live_bytes
    }

    /// The number of cleaned files that may wait for the log's usual syncs to release them. A forced release takes three syncs in
    /// a row, and in a series of epochs the first is on every core.
    pub fn unreleased_count_max(&self, unswept_bytes: u64, options: &LogOptions) -> u64 {
        // The other half of the room takes the writes during a forced release.
        let room_bytes = if self.is_short() { 0 } else { Self::closed_bytes_max(options).saturating_sub(unswept_bytes) / 2 };
        room_bytes.min(unswept_bytes / UNRELEASED_PART) / options.file_bytes
    }

    /// The number of released files that the log will reuse before the next rewrite or release.
    pub fn reused_count(&self, unswept_bytes: u64, options: &LogOptions) -> usize {
        let bytes = self.rewrite_goal_bytes(options).filter(|_| !self.is_short()).unwrap_or(0);
        (bytes.saturating_sub(unswept_bytes) / options.file_bytes).max(self.unreleased_count_max(unswept_bytes, options))
            as usize
    }

    /// The size of the closed files above which a small log is rewritten; `None` for a log that is too large for that.
    fn rewrite_goal_bytes(&self, options: &LogOptions) -> Option<u64> {
        let bytes_max = LOG_REWRITTEN_BYTES_MAX.min(Self::closed_bytes_max(options) / 2);
        let is_small = self.may_rewrite && self.live_bytes <= bytes_max / REWRITE_FACTOR_MIN;
        is_small.then(|| (self.live_bytes * REWRITE_FACTOR).min(bytes_max))
    }

    /// The size of the closed files above which the log is cleaned.
    fn goal_bytes(&self, options: &LogOptions) -> u64 {
        // With the files that are open or spare, the log takes 2.25 times its live bytes, and cleaned ones add up to an eighth. A log
        // of few files takes more.
        let ample_bytes = (self.live_bytes / 4).saturating_mul(9).saturating_sub((SPARES_COUNT + 2) * options.file_bytes);
        let least_bytes = self.live_bytes.saturating_mul(2).max(options.file_bytes);
        let goal_bytes = ample_bytes.max(least_bytes).min(Self::closed_bytes_max(options) / 16 * 15);
        goal_bytes.max(self.rewrite_goal_bytes(options).unwrap_or(0))
    }
}

/// A log of 1.25 times its live bytes appends 2.8 bytes again for each new one under zipf (simulated); this leaves a margin.
const CREDIT_PER_BYTE: u64 = 4;
/// Cleaned files that wait for their release add at most one part in this many to the log.
const UNRELEASED_PART: u64 = 8;
/// A small log grows to this multiple of its live bytes. Its rewrite then adds a seventh to the writes.
const REWRITE_FACTOR: u64 = 8;
/// Below this factor a rewrite appends more than cleaning does.
const REWRITE_FACTOR_MIN: u64 = 4;
