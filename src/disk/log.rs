//! The log of one core, as a state machine: it takes records and I/O results, and returns I/O requests (`Ask`).
//!
//! ```text
//!   | released | swept | closed, not swept yet | being written | spare | spare |
//!     `stock`            `cleaning`              `tail`          `stock`
//! ```
//!
//! Lives here: turns, when writes and syncs are due, when clients must wait.
//! Not here: the modules named above, recovery (`reader`).

use std::collections::VecDeque;
use std::path::PathBuf;

use super::ask::{Action, Ask, Lane, Request};
use super::cleaning::{Frontier, Pace, Stage, Sweep};
use super::epochs::{Epoch, Point, Series, Wish};
use super::errors::{Fault, Trouble};
use super::file::File;
use super::framer::{Framer, Mark, Position};
use super::mistakes::planted;
use super::options::{LogOptions, Syncing};
use super::reader::Recovered;
use super::record::{Record, Records};
use super::stock::{Demand, Retired, Stock};
use super::survey::End;
use super::tail::{Progress, Tail};
use crate::limits::{LOG_BEHIND_MS_MAX, LOG_SYNC_MS, LOG_WRITE_MS};
use crate::time::Monotonic;
use crate::version::Version;

/// The writer of one core's log.
pub struct Log {
    options: LogOptions,
    framer: Framer,
    tail: Tail,
    stock: Stock,
    sweep: Sweep,
    pace: Pace,
    /// Closed files that are not cleaned yet, oldest first.
    closed: VecDeque<File>,
    closed_bytes: u64,
    /// All records of the files below this one have passed cleaning.
    swept: u64,
    /// `clean_all` has requested the cleaning of the files below this one.
    sweeps_below: u64,
    /// The value of `swept` when the caller began to hold files (`hold_files`).
    held: Option<u64>,
    /// A rewrite is under way, and will replace the files below this one.
    rewrites_below: Option<u64>,
    /// Files from this one on are being copied for a backup.
    pinned: Option<u64>,
    /// The end of that copy, if it ends before the log does.
    copy_end: Option<CopyEnd>,
    /// The disk was full before that copy began, so the copy is not the cause.
    was_full_at_pin: bool,
    /// Present while recovery may cut the log at an epoch.
    series: Option<Series>,
    /// The last end of a turn.
    mark: Mark,
    /// Bytes of the open turn, and the part of them that cleaning has appended.
    turn_bytes: u64,
    moved_bytes: u64,
    /// Marks up to this serial are written and synced without delay.
    urgent: u64,
    is_sealing: bool,
    /// When the first turn in the open frame ended.
    unwritten_since: Monotonic,
    /// Marks that are not durable, in groups: when the first ended, and the serial of the last.
    unsynced: VecDeque<(Monotonic, u64)>,
    asks_count: usize,
    broken: Option<Trouble>,
    counts: LogStatus,
}

/// The turn with which a copy of the log ends.
#[derive(Clone, Copy)]
struct CopyEnd {
    serial: u64,
    /// Known once its frame is being written.
    place: Option<Place>,
}

/// The position just after a frame.
#[derive(Clone, Copy)]
struct Place {
    sequence: u64,
    offset: u64,
    end: End,
}

/// The statistics of a log. Counters start with the process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogStatus {
    /// The size of all files, spare ones too.
    pub log_bytes: u64,
    /// The number of files.
    pub files_count: u64,
    /// Bytes of records, without those that cleaning has appended again.
    pub appended_bytes: u64,
    /// Bytes written to the disk, including cleaning, padding and zeros.
    pub written_bytes: u64,
    /// Syncs that have made a turn durable.
    pub syncs_count: u64,
    /// Syncs that ended more than [`LOG_BEHIND_MS_MAX`] after their first turn.
    pub delayed_syncs_count: u64,
    /// Files that were cleaned.
    pub cleaned_files_count: u64,
    /// Rewrites, each of which retired all closed files unread.
    pub rewrites_count: u64,
    /// I/O requests that have failed.
    pub faults_count: u64,
    /// Bytes that wait in memory to be written.
    pub pending_bytes: u64,
    /// The end of the last sync.
    pub synced_at: Option<Monotonic>,
    /// [`Log::clean_all`] has not finished.
    pub is_cleaning_all: bool,
}

impl Log {
    /// Creates a log. The folder must have no file of its generation and core.
    pub fn create(options: LogOptions) -> Self {
        Self::resume(options, &Recovered::default())
    }

    /// Continues, in a new file, a log that was read to its end. The records that were read are durable once [`Self::is_settled`].
    pub fn resume(options: LogOptions, recovered: &Recovered) -> Self {
        let mut closed = VecDeque::from(recovered.layout.files.clone());
        let oldest = closed.front().map_or(1, |file| file.head.sequence);
        let mark = Mark { clock: recovered.clock, oldest, released: oldest, ..Mark::default() };
        let progress = Progress { frames: recovered.layout.end_frame, turn_end: recovered.layout.end_frame, mark };
        let tail = Tail::new(closed.pop_back(), progress, recovered.version_limit(), &options);
        let closed_bytes = closed.iter().map(|file| file.head.file_bytes).sum();
        Self {
            framer: Framer::new(options.frame_bytes),
            stock: Stock::new(tail.sequence(), recovered.layout.last_spare, &recovered.layout.retired),
            tail,
            sweep: Sweep::new(),
            pace: Pace::new(closed_bytes, &options),
            options,
            closed,
            closed_bytes,
            swept: oldest,
            sweeps_below: 0,
            held: None,
            rewrites_below: None,
            pinned: None,
            copy_end: None,
            was_full_at_pin: false,
            series: None,
            mark,
            turn_bytes: 0,
            moved_bytes: 0,
            urgent: 0,
            is_sealing: false,
            unwritten_since: Monotonic::LONG_AGO,
            unsynced: VecDeque::new(),
            asks_count: 0,
            broken: None,
            counts: LogStatus::default(),
        }
    }

    /// Makes the positions of a new log continue after those of the log that it replaces.
    pub fn continue_from(&mut self, position: Position) {
        self.mark.position = self.mark.position.max(position);
    }

    /// Adds a record to the open turn, and returns the position of that turn. The caller bounds the memory by [`Self::has_buffer`].
    #[inline(always)]
    pub fn append(&mut self, record: &Record<'_>) -> Position {
        self.turn_bytes += if self.broken.is_none() { self.framer.append(record) as u64 } else { 1 };
        Position(self.mark.position.0 + 1)
    }

    /// Appends a record that cleaning moves outside of [`Self::clean`]. Unlike [`Self::append`], this counts as no new write.
    pub fn append_again(&mut self, record: &Record<'_>) {
        let new_bytes = self.new_bytes();
        self.append(record);
        self.count_as_moved(new_bytes);
    }

    /// Ends the open turn. The caller has appended every change of memory so far, and `clock` is the greatest version issued.
    pub fn end_turn(&mut self, clock: Version, now: Monotonic) {
        let oldest = self.open_series().map_or(self.point().oldest, |series| series.confirmed().oldest);
        if self.turn_bytes == 0 && oldest <= self.mark.oldest {
            return;
        }
        let new_bytes = self.new_bytes();
        self.mark.position = self.appended();
        self.mark.clock = self.mark.clock.max(clock);
        self.mark.oldest = oldest;
        (self.turn_bytes, self.moved_bytes) = (0, 0);
        self.counts.appended_bytes += new_bytes;
        if new_bytes > 0 {
            let padding_bytes = if self.framer.ended_bytes().is_none() { self.options.block_bytes as u64 } else { 0 };
            self.pace.earn(new_bytes + padding_bytes, &self.options);
        }
        self.set_mark(now);
        // In a series of epochs, the end of the epoch triggers the sync.
        if new_bytes > 0 && self.options.syncing == Syncing::Always && !self.has_open_series() {
            self.sync_own();
        }
    }

    /// The position that covers every record so far.
    pub fn appended(&self) -> Position {
        Position(self.mark.position.0 + u64::from(self.new_bytes() > 0))
    }

    /// The last turn that survives a power loss, and its clock.
    pub fn durable(&self) -> (Position, Version) {
        let Mark { position, clock, .. } = *self.tail.durable();
        (self.series.as_ref().map_or(position, |series| position.min(series.confirmed().position)), clock)
    }

    /// The end of the last durable turn, for [`Reader::log_to`](super::Reader::log_to).
    pub(crate) fn end(&self) -> End {
        End(self.tail.durable_end())
    }

    /// The end of the last durable turn in a copy of the files of [`Self::pin_files`].
    pub(crate) fn end_of_copy(&self) -> End {
        self.copy_place().map_or(self.end(), |place| place.end)
    }

    /// Pins the files for a copy that has the turns so far, and no later one. If these never become durable, the
    /// copy has the durable ones.
    pub(crate) fn end_copy_here(&mut self) {
        if self.framer.ended_bytes().is_some() {
            self.framer.cut();
        }
        (self.pinned, self.was_full_at_pin) = (Some(self.released()), self.is_disk_full());
        self.copy_end = Some(CopyEnd { serial: self.mark.serial, place: None });
        self.sync_soon();
        self.note_copy_place();
    }

    fn note_copy_place(&mut self) {
        let progress = self.tail.begun_progress();
        if let Some(CopyEnd { place, .. }) = self.copy_end.as_mut().filter(|end| progress.mark.serial >= end.serial) {
            place.get_or_insert(Place {
                sequence: self.tail.sequence(),
                offset: self.tail.offset(),
                end: End(progress.turn_end),
            });
        }
    }

    fn copy_place(&self) -> Option<Place> {
        self.copy_end?.place.filter(|place| place.end.0 <= self.tail.durable_end())
    }

    /// Whether clients may write. If not they wait, or are refused if there is [`Self::trouble`].
    pub fn has_room(&self, now: Monotonic) -> bool {
        self.has_buffer() && !self.is_behind(now) && !self.pace.is_short() && self.trouble().is_none()
    }

    /// Whether the memory for unwritten records has room.
    #[inline]
    pub fn has_buffer(&self) -> bool {
        self.framer.has_room()
    }

    /// The memory for unwritten records beyond its usual bound, in bytes.
    #[inline]
    pub(crate) fn excess_bytes(&self) -> usize {
        if self.has_buffer() { 0 } else { self.framer.excess_bytes() }
    }

    /// The reason to refuse writes. A lack of space is a reason only when cleaning cannot help.
    pub fn trouble(&self) -> Option<&Trouble> {
        let of_stock =
            self.stock.trouble().filter(|trouble| self.tail.needs_file() || !matches!(trouble, Trouble::Full { .. }));
        let is_releasing = self.is_releasing() || self.reusable_count() > 0 && self.stock.trouble().is_some();
        let shortage = self.pace.lasting_shortage(self.swept).filter(|_| !is_releasing);
        self.broken.as_ref().or(self.tail.trouble()).or(of_stock).or(shortage)
    }

    /// Returns the next I/O request. Call it until `None` after every other call that changes the log,
    /// and at the [`Self::deadline`].
    pub fn poll(&mut self, now: Monotonic) -> Option<Ask> {
        if self.broken.is_some() {
            return None;
        }
        self.confirm(now);
        let (lane, (path, action)) = self
            .poll_tail(now)
            .or_else(|| Some((Lane::Stock, self.poll_stock(now)?)))
            .or_else(|| Some((Lane::Cleaning, self.poll_sweep()?)))?;
        self.asks_count += 1;
        Some(Ask { path, action, lane, owner: self.options.owner() })
    }

    /// Takes back an I/O request with its result: the bytes that were read or written. Ignores the requests of other writers.
    pub fn handle(&mut self, ask: Ask, result: Result<usize, Fault>, now: Monotonic) {
        if ask.owner != self.options.owner() || ask.is_for_snapshot() {
            return;
        }
        self.asks_count = self.asks_count.saturating_sub(1);
        let (result, before) = (ask.judge(result), *self.tail.durable());
        match (&ask.action, result) {
            (Action::Write { blocks, .. }, Ok(())) => self.counts.written_bytes += blocks.len() as u64,
            (_, Err(_)) => self.counts.faults_count += 1,
            _ => {}
        }
        match ask.lane {
            _ if self.broken.is_some() => return,
            Lane::Stock => self.stock.handle(ask, result, &self.options, now),
            _ => self.handle_own(ask, result, now),
        }
        if self.tail.durable().serial > before.serial {
            self.note_sync(now);
        }
        if self.tail.durable().released > before.released {
            self.pace.note_released(self.tail.durable().released - before.released, &self.options);
            self.stock.retry_now();
        }
        self.note_space();
    }

    /// The time at which [`Self::poll`] has a request even if nothing else happens.
    pub fn deadline(&self) -> Option<Monotonic> {
        let write = self.framer.ended_bytes().filter(|_| self.can_write()).map(|_| self.unwritten_since + LOG_WRITE_MS);
        let sync = self.sync_at().filter(|_| self.tail.can_sync());
        [write, sync, self.tail.retry_at(), self.stock.retry_at()].into_iter().flatten().min().filter(|_| self.broken.is_none())
    }

    /// Writes and syncs all turns so far without delay, the open one when it has ended.
    pub fn sync_soon(&mut self) {
        let position = self.appended();
        self.series.iter_mut().for_each(|series| series.note_sync_wish(position));
        self.sync_own();
    }

    /// Writes and syncs this log without delay, for callers that do not wait for the other logs.
    fn sync_own(&mut self) {
        self.urgent = self.mark.serial + u64::from(self.turn_bytes > 0);
    }

    /// Syncs, and then adds an empty frame that records the sync. Without it, recovery takes bit rot in the
    /// last frames for a torn end.
    pub fn seal(&mut self) {
        self.sync_soon();
        self.is_sealing = true;
    }

    /// Whether a file is open and every record is durable.
    pub fn is_settled(&self) -> bool {
        self.tail.can_write() && self.turn_bytes == 0 && self.unsynced.is_empty() && !self.is_sealing && self.broken.is_none()
    }

    /// Whether no I/O request is in flight.
    pub fn is_idle(&self) -> bool {
        self.asks_count == 0
    }

    /// Changes when the log is synced.
    pub fn set_syncing(&mut self, syncing: Syncing) {
        self.options.syncing = syncing;
        self.sync_soon();
    }

    /// The size limit of all files of the log together.
    pub(crate) fn disk_bytes(&self) -> u64 {
        self.options.disk_bytes
    }

    /// Retries at once to create a file, because space was freed.
    pub(crate) fn retry_now(&mut self) {
        self.stock.retry_now();
    }

    /// Changes the size limit. The size of files stays, and the limit must allow twelve of them. If the items fit into a
    /// lower limit, writes go on while cleaning brings the log down to it.
    pub fn set_disk_bytes(&mut self, disk_bytes: u64) {
        let old_bound_bytes = self.pace.bound_bytes(&self.options);
        self.options.disk_bytes = disk_bytes;
        self.pace.follow_limit(old_bound_bytes, self.used_bytes() + self.framer.pending_bytes() as u64, &self.options);
        self.note_space();
    }

    /// Sets the estimated size of the records of all items in memory.
    pub fn set_live_bytes(&mut self, live_bytes: u64) {
        let was_short = self.pace.is_short();
        self.pace.set_live_bytes(live_bytes, &self.options);
        if was_short {
            self.note_space();
        }
    }

    /// Whether [`Self::clean`] and [`Self::end_turn`] have work that needs no disk.
    pub fn wants_cleaning(&self) -> bool {
        matches!(self.sweep.stage(), Stage::HasBytes | Stage::Done) && self.has_buffer() && self.broken.is_none()
    }

    /// Passes at most `count` records of the oldest file to `keep`, in batches. `keep` appends the live ones again, with their
    /// values from memory: the value of a long item, change or part is not read.
    pub fn clean(&mut self, mut count: usize, keep: &mut dyn FnMut(Records<'_>, &mut Log)) {
        if !self.wants_cleaning() {
            return;
        }
        let (mut sweep, new_bytes) = (std::mem::take(&mut self.sweep), self.new_bytes());
        while count > 0 && self.has_buffer() {
            let sequence = self.next_to_sweep();
            if !sweep.is_joining() {
                self.swept = sequence;
            }
            let Some(records) = sweep.take(count) else { break };
            count = count.saturating_sub(records.stored_count.max(1));
            keep(records, self);
        }
        self.sweep = sweep;
        self.count_as_moved(new_bytes);
        match self.sweep.stage() {
            Stage::Done => {
                self.end_sweep();
                self.note_space();
            }
            Stage::Damaged => {
                self.broken = Some(Trouble::Broken { path: self.options.path(self.next_to_sweep()), fault: Fault::IO })
            }
            _ => {}
        }
    }

    /// Allows or forbids new rewrites. They need a caller that follows [`Self::wants_rewrite`], and more free
    /// space than cleaning does.
    pub(crate) fn allow_rewrites(&mut self, allows: bool) {
        self.pace.may_rewrite = allows;
    }

    /// The bytes of the records in the open turn.
    pub(crate) fn turn_bytes(&self) -> u64 {
        self.turn_bytes
    }

    /// Whether the caller should begin a rewrite, in which it appends all items from memory again.
    pub(crate) fn wants_rewrite(&self) -> bool {
        let is_between_sweeps = self.sweep.stage() == Stage::Idle && !self.sweep.is_joining() && self.held.is_none();
        self.pace.is_rewrite_due(self.closed_bytes, &self.options)
            && is_between_sweeps
            && self.rewrites_below.is_none()
            && self.next_to_sweep() >= self.sweeps_below
    }

    /// Begins a rewrite. The caller has appended every change of memory so far, and appends the items next.
    pub(crate) fn begin_rewrite(&mut self) {
        self.rewrites_below = self.closed.back().map(|file| file.head.sequence + 1);
    }

    /// Whether a rewrite is under way. The log aborts it when space runs out, because cleaning frees files one by one.
    pub(crate) fn has_rewrite(&self) -> bool {
        self.rewrites_below.is_some()
    }

    /// Ends a rewrite whose records are all appended. This turn retires the files from before it.
    pub(crate) fn end_rewrite(&mut self) {
        let Some(end) = self.rewrites_below.take() else { return };
        while self.next_to_sweep() < end {
            self.end_sweep();
        }
        self.counts.rewrites_count += 1;
    }

    /// While `holds`, the file that is being cleaned and all later ones stay in the log: the caller has yet to
    /// append some of its records.
    pub fn hold_files(&mut self, holds: bool) {
        self.held = holds.then(|| self.held.unwrap_or(self.swept));
    }

    /// Pins and lists the files that a copy of the log needs, each with the length to copy; the copy has zeros from there up to
    /// the file's size. The copy holds at least the turns that are durable now. None of these files is reused until
    /// [`Self::unpin_files`]. Once cleaned, they do not count against the size limit, so writes continue.
    pub fn pin_files(&mut self) -> Vec<(PathBuf, u64)> {
        (self.pinned, self.was_full_at_pin) = (Some(self.released()), self.is_disk_full());
        let retired = self.stock.retired().iter().skip(self.reusable_count()).map(|file| (file.sequence, file.bytes));
        let closed = self.closed.iter().map(|file| (file.head.sequence, file.head.file_bytes));
        let open = (!self.tail.needs_file()).then(|| (self.tail.sequence(), self.tail.offset()));
        let last = self.copy_place().map_or(self.tail.sequence(), |place| place.sequence);
        let shorten =
            |(sequence, bytes)| (sequence, self.copy_place().filter(|_| sequence == last).map_or(bytes, |place| place.offset));
        let files =
            retired.chain(closed).chain(open).filter(|&(sequence, _)| sequence <= last).map(shorten).chain([(last + 1, 0)]);
        files.map(|(sequence, bytes)| (self.options.path(sequence).to_path_buf(), bytes)).collect()
    }

    /// Unpins the files up to `sequence`, which have been copied.
    pub(crate) fn unpin_file(&mut self, sequence: u64) {
        self.pinned = self.pinned.map(|pinned| pinned.max(sequence + 1));
        self.note_space();
    }

    /// Whether the files that are kept only for a copy fill the disk, or take more than the log itself may.
    pub(crate) fn is_copy_in_the_way(&self) -> bool {
        let retired = self.stock.retired().iter().skip(self.reusable_count());
        let bytes: u64 = retired.filter(|file| file.sequence < self.tail.durable().released).map(|file| file.bytes).sum();
        bytes > if self.is_disk_full() && !self.was_full_at_pin { 0 } else { self.options.disk_bytes }
    }

    fn is_disk_full(&self) -> bool {
        matches!(self.stock.trouble(), Some(Trouble::Full { .. }))
    }

    /// Unpins all files, because the copy has ended.
    pub fn unpin_files(&mut self) {
        (self.pinned, self.copy_end) = (None, None);
        self.stock.retry_now();
        self.note_space();
    }

    /// Cleans every file that is there now.
    pub fn clean_all(&mut self) {
        self.sweeps_below = self.tail.sequence() + 1;
        self.tail.end_file();
    }

    /// The log's statistics. `O(1)`, except for files that wait for reuse.
    pub fn status(&self) -> LogStatus {
        let retired = self.stock.retired();
        let ahead_count = self.stock.prepared() - self.tail.sequence() + u64::from(!self.tail.needs_file());
        LogStatus {
            log_bytes: retired.iter().map(|file| file.bytes).sum::<u64>()
                + self.closed_bytes
                + ahead_count * self.options.file_bytes,
            files_count: (retired.len() + self.closed.len()) as u64 + ahead_count,
            pending_bytes: self.framer.pending_bytes() as u64,
            is_cleaning_all: self.next_to_sweep() < self.sweeps_below || self.released() < self.swept.min(self.sweeps_below),
            ..self.counts
        }
    }

    /// Injects a fault. Call it before the first I/O request.
    #[cfg(feature = "planted_faults")]
    pub fn plant(&mut self, mistake: super::Mistake) {
        self.options.mistake = Some(mistake);
        if mistake == super::Mistake::OldTailCounts && self.tail.sequence() > 0 {
            self.tail.skip_frames();
        }
    }

    /// Ends an epoch after the last turn, in a frame of its own, and begins a series if there is none. Does nothing while the end
    /// of the last series is not durable.
    pub(crate) fn end_epoch(&mut self, epoch: Epoch, syncs: bool, now: Monotonic) {
        if self.series.as_ref().is_some_and(|series| series.end.is_some()) {
            return;
        }
        let point = self.point();
        self.append_epoch(epoch, now);
        let series = self.series.get_or_insert_with(|| Series::new(point));
        series.push(epoch.number, self.mark.serial, point, syncs, now);
        if syncs {
            self.sync_own();
        }
    }

    /// Syncs the turns so far in this log alone, and returns their end; `None` without a series.
    pub(crate) fn sync_within_epoch(&mut self) -> Option<Position> {
        self.series.as_ref()?;
        self.sync_own();
        Some(self.appended())
    }

    /// Whether a position is on disk, though its epoch may not be.
    pub(crate) fn has_synced(&self, position: Position) -> bool {
        self.tail.durable().position >= position
    }

    /// The epoch up to which this log is durable; 0 without a series.
    pub(crate) fn durable_epoch(&mut self) -> u64 {
        let serial = self.tail.durable().serial;
        self.series.as_mut().map_or(0, |series| series.durable(serial))
    }

    /// Takes the last epoch that is durable in all logs. Ends the series if there is none any more, or if it is too old.
    /// Call it between two turns.
    pub(crate) fn follow_epochs(&mut self, confirmed: Option<u64>, now: Monotonic) {
        let Some(series) = self.series.as_mut().filter(|series| series.end.is_none()) else { return };
        confirmed.into_iter().for_each(|epoch| series.confirm(epoch));
        if (confirmed.is_none() || series.is_overdue(now)) && self.broken.is_none() {
            self.append_epoch(Epoch::default(), now);
            self.series.iter_mut().for_each(|series| series.end = Some(self.mark.serial));
            self.sync_own();
        }
    }

    /// When this log wants the epoch to end; `None` if it has no series.
    pub(crate) fn epoch_wish(&mut self, now: Monotonic) -> Option<Wish> {
        let (point, forces_release) = (self.point(), self.series.is_some() && self.forces_release());
        let series = self.series.as_mut()?;
        if forces_release {
            series.note_release_wish(point);
        }
        Some(series.wish(point, self.options.syncing, now))
    }

    /// Whether the log is in a series, and has not changed since its last epoch.
    pub(crate) fn may_skip_epoch(&self) -> bool {
        self.open_series().is_some_and(|series| series.is_unchanged(self.point()))
    }

    /// Whether the series needs further turns, even if no I/O request is due.
    pub(crate) fn awaits_epoch(&self) -> bool {
        self.open_series().is_some_and(|series| series.is_waiting() || series.confirmed().oldest > self.mark.oldest)
            && self.broken.is_none()
    }

    /// Whether the log has a series that it has not begun to leave.
    pub(crate) fn has_open_series(&self) -> bool {
        self.open_series().is_some()
    }

    fn open_series(&self) -> Option<&Series> {
        self.series.as_ref().filter(|series| series.end.is_none())
    }

    fn point(&self) -> Point {
        Point { position: self.mark.position, oldest: self.held.unwrap_or(self.swept) }
    }

    fn append_epoch(&mut self, epoch: Epoch, now: Monotonic) {
        debug_assert_eq!(self.turn_bytes, 0);
        self.framer.append_epoch(epoch, self.point().oldest);
        self.pace.earn(self.options.block_bytes as u64, &self.options);
        self.set_mark(now);
        self.framer.cut();
    }

    fn new_bytes(&self) -> u64 {
        self.turn_bytes - self.moved_bytes
    }

    /// Counts all bytes of the open turn but `new_bytes` as moved by cleaning.
    fn count_as_moved(&mut self, new_bytes: u64) {
        let moved_bytes = self.new_bytes().saturating_sub(new_bytes);
        self.moved_bytes += moved_bytes;
        self.pace.spend(moved_bytes);
    }

    fn set_mark(&mut self, now: Monotonic) {
        self.mark.serial += 1;
        self.mark.released = self.tail.durable().oldest;
        if self.framer.ended_bytes().is_none() {
            self.unwritten_since = now;
        }
        self.framer.end_turn(self.mark);
        let is_behind = self.is_behind(now);
        match self.unsynced.back_mut() {
            Some((since, serial)) if now < *since + LOG_WRITE_MS || is_behind => *serial = self.mark.serial,
            _ => self.unsynced.push_back((now, self.mark.serial)),
        }
    }

    /// Adds an empty turn where a second frame must confirm a durable one.
    fn confirm(&mut self, now: Monotonic) {
        let seals = self.is_sealing && self.unsynced.is_empty();
        if self.turn_bytes == 0 && (seals || self.mark.released < self.tail.durable().oldest) {
            self.is_sealing &= !seals;
            self.set_mark(now);
        }
        let releases = self.tail.durable().released < self.mark.oldest && self.forces_release();
        if self.turn_bytes == 0 && (seals || self.is_sealing || releases) {
            self.sync_own();
        }
    }

    /// Whether a write may begin. With `Always` it waits for the sync in flight, and then syncs itself.
    fn can_write(&self) -> bool {
        self.tail.can_write() && !(self.options.syncing == Syncing::Always && self.tail.is_syncing())
    }

    fn sync_at(&self) -> Option<Monotonic> {
        self.unsynced.front().map(|&(since, _)| since + LOG_SYNC_MS)
    }

    fn is_behind(&self, now: Monotonic) -> bool {
        self.unsynced.front().is_some_and(|&(since, _)| now > since + LOG_BEHIND_MS_MAX)
    }

    fn poll_tail(&mut self, now: Monotonic) -> Option<(Lane, Request)> {
        let is_urgent = self.urgent > self.tail.durable().serial;
        if let Some(request) = self.tail.poll_sync(is_urgent || self.sync_at().is_some_and(|at| at <= now)) {
            return Some((Lane::Sync, request));
        }
        if self.can_write() {
            let is_due =
                |bytes| is_urgent || bytes >= self.options.frame_bytes / 2 || now >= self.unwritten_since + LOG_WRITE_MS;
            if self.framer.next_bytes().is_none() && self.framer.ended_bytes().is_some_and(is_due) {
                self.framer.cut();
            }
            let syncs = is_urgent && !planted!(self.options, DurableAtWritten);
            // A copy must end at the end of a write.
            let last_serial = self.copy_end.filter(|end| end.place.is_none()).map_or(u64::MAX, |end| end.serial);
            if let Some(request) = self.tail.poll_frames(&mut self.framer, syncs, last_serial) {
                self.note_copy_place();
                return Some((Lane::Write, request));
            }
        }
        // The frame may have found the file full.
        let sync = self.tail.poll_sync(false).map(|request| (Lane::Sync, request));
        sync.or_else(|| Some((Lane::Write, self.tail.poll_file(self.stock.prepared(), &self.options, now)?)))
    }

    fn poll_stock(&mut self, now: Monotonic) -> Option<Request> {
        // The frames that have released files before a restart are durable only after the first sync.
        if self.tail.is_syncing() && self.stock.prepared() == self.tail.sequence() {
            return None;
        }
        let released = if planted!(self.options, ReuseBeforeHead) { self.swept } else { self.released() };
        let kept_count = self.pace.reused_count(self.closed_bytes, &self.options).max(1);
        let demand = Demand { sequence: self.tail.begun(), released, is_urgent: self.tail.needs_file(), kept_count };
        self.stock.poll(demand, &self.options, now)
    }

    fn poll_sweep(&mut self) -> Option<Request> {
        let file = self.closed.front()?;
        let next = file.head.sequence;
        // Cleaning one file may have filled a new one. So at the size limit, each file is released before the next is cleaned.
        let waits = (self.pace.is_short() && self.is_releasing()) || self.has_rewrite() || self.wants_rewrite();
        if self.sweep.stage() == Stage::Idle
            && !waits
            && (next < self.sweeps_below || self.pace.is_due(self.swept, self.closed_bytes, &self.options))
        {
            self.sweep.begin(file);
        }
        self.sweep.poll(file)
    }

    fn handle_own(&mut self, ask: Ask, result: Result<(), Fault>, now: Monotonic) {
        match (ask.action, result) {
            (Action::Close, _) if ask.lane == Lane::Cleaning => self.sweep.handle_closed(),
            (Action::Close, _) => {
                let file = self.tail.handle_closed();
                self.closed_bytes += file.head.file_bytes;
                self.closed.push_back(file);
            }
            (Action::Write { blocks, sync, .. }, Ok(())) => {
                self.tail.handle_written(sync || planted!(self.options, DurableAtWritten));
                self.framer.recycle(blocks);
            }
            (action @ Action::Write { .. }, Err(fault)) => self.tail.handle_failed(ask.path, action, fault, now),
            (Action::Read { blocks, .. }, Ok(())) => self.sweep.handle_read(blocks),
            (_, Err(fault)) if !planted!(self.options, SyncRepeated) => {
                self.broken = Some(Trouble::Broken { path: ask.path, fault })
            }
            _ => self.tail.handle_synced(),
        }
    }

    fn note_sync(&mut self, now: Monotonic) {
        self.counts.syncs_count += 1;
        self.counts.delayed_syncs_count += u64::from(self.is_behind(now));
        self.counts.synced_at = Some(now);
        let durable = self.tail.durable().serial;
        self.series.take_if(|series| series.end.is_some_and(|end| end <= durable));
        self.unsynced.retain(|&(_, serial)| serial > durable);
    }

    /// The size of the closed files that recovery would read.
    fn used_bytes(&self) -> u64 {
        let held = self.stock.retired().iter().filter(|file| file.sequence >= self.tail.durable().released);
        self.closed_bytes + held.map(|file| file.bytes).sum::<u64>()
    }

    fn note_space(&mut self) {
        let is_at_bound = self.used_bytes() > self.pace.bound_bytes(&self.options);
        let bound = is_at_bound.then_some(Trouble::Bound { disk_bytes: self.options.disk_bytes });
        let full = self.stock.trouble().filter(|trouble| matches!(trouble, Trouble::Full { .. }));
        let frontier = Frontier {
            sequence: self.next_to_sweep() + self.closed.len() as u64,
            ended: self.mark.serial,
            written: self.tail.begun_progress().mark.serial,
        };
        self.pace.set_shortage(full.cloned().or(bound), frontier);
        self.rewrites_below.take_if(|_| self.pace.is_short());
        // A long note holds all its files until cleaning has read its end, which lies in the open file.
        if self.closed.is_empty() && self.pace.is_round_open(self.swept, frontier) {
            self.tail.end_file();
        }
    }

    fn end_sweep(&mut self) {
        self.sweep.end();
        let Some(File { head, .. }) = self.closed.pop_front() else { return };
        self.closed_bytes -= head.file_bytes;
        self.counts.cleaned_files_count += 1;
        self.stock.retire(Retired { sequence: head.sequence, bytes: head.file_bytes });
        if !self.sweep.is_joining() {
            self.swept = head.sequence + 1;
        }
    }

    fn next_to_sweep(&self) -> u64 {
        self.closed.front().map_or(self.tail.sequence() + u64::from(self.tail.needs_file()), |file| file.head.sequence)
    }

    /// Neither recovery nor a copy needs a file below this one.
    fn released(&self) -> u64 {
        self.tail.durable().released.min(self.pinned.unwrap_or(u64::MAX))
    }

    /// Whether recovery would still read a file that is cleaned.
    fn is_releasing(&self) -> bool {
        self.tail.durable().released < self.swept
    }

    /// Whether the cleaned files cannot wait for the usual syncs.
    fn forces_release(&self) -> bool {
        let released = self.tail.durable().released;
        self.is_releasing()
            && (released < self.sweeps_below
                || self.swept - released > self.pace.unreleased_count_max(self.closed_bytes, &self.options))
    }

    fn reusable_count(&self) -> usize {
        self.stock.retired().partition_point(|file| file.sequence < self.released())
    }
}
