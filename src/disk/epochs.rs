//! Epochs: points at which recovery can cut the logs of all cores together, so that a crash leaves a prefix of the node's commands.
//!
//! ```text
//!   core 0:  | a 7 | b 8 | d 9 | f         recovery reads the logs up to the end of epoch 8, the last one that is complete
//!   core 1:  |   7 | c 8 | e               0 in place of an epoch ends the series: all records of that log count then
//!   core 2:  |   7 |                       a log without changes may skip an epoch
//!
//!   record:  | epoch 8 | the oldest file that the log needs if it ends here 8 | the sum of each log's last epoch 8 | confirmed epoch 8 |
//! ```
//!
//! Rule 1: within a *series* of consecutive epochs, a write is durable only when its epoch is durable in all logs that have it.
//! Rule 2: that also holds for the records that cleaning has moved, and their old file counts until then.
//! Rule 3: an epoch is *complete* if the logs' last epochs up to it have its sum: 8 + 8 + 7 above. A lost end makes the sum too low.
//! Rule 4: recovery never goes back before an epoch that a record confirms as durable. An idle log may have lost an old end to damage.
//! Rule 5: if no such epoch is complete, each log counts to its end. So a log may leave the series whenever it must.
//!
//! Lives here: one log's series, and the search for the common epoch. Not here: when an epoch ends (`runtime::core::disk::epochs`).
//! After Silo's epochs (Tu et al., SOSP 2013).

use std::cmp::Reverse;
use std::collections::VecDeque;

use super::ask::Source;
use super::errors::ReadError;
use super::frame::Scanner;
use super::framer::Position;
use super::options::Syncing;
use super::record::{EPOCH, Fields};
use super::survey::{End, Layout};
use crate::time::Monotonic;

/// The epochs of one log, from the last one that is durable in all logs.
pub(super) struct Series {
    /// Recovery never cuts the log before this point.
    confirmed: Point,
    pending: VecDeque<Ended>,
    /// This log has no epoch up to this one that is not durable.
    durable: u64,
    /// The time of the first change that belongs to no ended epoch.
    changed_since: Option<Monotonic>,
    /// A caller waits for the end of the next epoch.
    is_awaited: bool,
    /// The oldest file that the log needed at the last epoch that ended with a sync of all logs.
    synced_oldest: u64,
    /// The serial of the mark that ends the series.
    pub end: Option<u64>,
}

/// A point in a log's progress.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Point {
    pub position: Position,
    /// The oldest file that the log needed at this point.
    pub oldest: u64,
}

struct Ended {
    epoch: u64,
    /// The serial of the mark that ended the epoch.
    serial: u64,
    point: Point,
    at: Monotonic,
}

/// The end of an epoch, as all logs write it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Epoch {
    pub number: u64,
    /// The sum over all logs of the last epoch that each has not skipped.
    pub sum: u64,
    /// The last epoch that is durable in all logs; 0 for none.
    pub confirmed: u64,
}

/// When a log wants its epoch to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wish {
    Never,
    /// At the usual pace.
    Soon,
    /// At once, and with a sync of all logs.
    Now,
}

impl Series {
    pub fn new(point: Point) -> Self {
        Self {
            confirmed: point,
            pending: VecDeque::new(),
            durable: 0,
            changed_since: None,
            is_awaited: false,
            synced_oldest: 0,
            end: None,
        }
    }

    pub fn confirmed(&self) -> Point {
        self.confirmed
    }

    /// Records that an epoch has ended with the mark `serial`, and whether all logs sync it.
    pub fn push(&mut self, epoch: u64, serial: u64, point: Point, is_synced: bool, at: Monotonic) {
        self.pending.push_back(Ended { epoch, serial, point, at });
        (self.changed_since, self.is_awaited) = (None, false);
        if is_synced {
            self.synced_oldest = point.oldest;
        }
    }

    /// Returns the epoch up to which this log is durable, given that the mark `serial` is. That may be an epoch that it has skipped.
    pub fn durable(&mut self, serial: u64) -> u64 {
        self.durable = match self.pending.iter().find(|ended| ended.serial > serial) {
            Some(unsynced) => unsynced.epoch - 1,
            None => self.pending.back().map_or(self.durable, |ended| ended.epoch),
        };
        self.durable
    }

    /// Whether the log may skip the next epoch, if it gets no record until then.
    pub fn is_unchanged(&self, point: Point) -> bool {
        !self.is_awaited && point == self.last_point()
    }

    fn last_point(&self) -> Point {
        self.pending.back().map_or(self.confirmed, |ended| ended.point)
    }

    /// Records that all logs are durable up to this epoch.
    pub fn confirm(&mut self, epoch: u64) {
        let count = self.pending.partition_point(|ended| ended.epoch <= epoch.min(self.durable));
        self.pending.drain(..count).for_each(|ended| self.confirmed = ended.point);
    }

    /// Records that a sync was requested while the log stood at this position.
    pub fn note_sync_wish(&mut self, position: Position) {
        self.is_awaited |= position > self.confirmed.position;
    }

    /// Records that the log needs the space of the files that it had cleaned at this point.
    pub fn note_release_wish(&mut self, point: Point) {
        self.is_awaited |= point.oldest > self.confirmed.oldest.max(self.synced_oldest);
    }

    pub fn wish(&mut self, point: Point, syncing: Syncing, now: Monotonic) -> Wish {
        // With `Always`, the writes that arrive during one sync share the next.
        if self.end.is_some() || (syncing == Syncing::Always && !self.pending.is_empty()) {
            return Wish::Never;
        }
        let last = self.last_point();
        if point != last {
            self.changed_since.get_or_insert(now);
        }
        match () {
            () if self.is_awaited => Wish::Now,
            () if point != last && syncing == Syncing::Always => Wish::Now,
            () if point != last => Wish::Soon,
            () => Wish::Never,
        }
    }

    /// Whether a crash would now lose more than the durability mode allows, because a core or its disk is stalled.
    pub fn is_overdue(&self, now: Monotonic) -> bool {
        self.changed_since.is_some_and(|since| now > since + UNENDED_MS_MAX)
            || self.pending.front().is_some_and(|ended| now > ended.at + crate::limits::LOG_BEHIND_MS_MAX)
    }

    /// Whether the passing of time alone may change the series.
    pub fn is_waiting(&self) -> bool {
        self.changed_since.is_some() || self.is_awaited || !self.pending.is_empty()
    }
}

/// The end of an epoch, as recovery finds it in a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EpochEnd {
    pub epoch: u64,
    /// See [`Epoch::sum`]. Before format 5 there is none, and no log skips an epoch.
    pub sum: Option<u64>,
    pub confirmed: u64,
    pub end: End,
    /// The sequence of the log's last file.
    pub last_file: u64,
}

/// The fields of an epoch's record.
#[derive(Clone, Copy)]
struct Written {
    epoch: u64,
    oldest: u64,
    sum: Option<u64>,
    confirmed: u64,
}

impl Written {
    fn decode(mut fields: Fields<'_>) -> Option<Self> {
        Some(Self { epoch: fields.u64()?, oldest: fields.u64()?, sum: fields.u64(), confirmed: fields.u64().unwrap_or(0) })
    }
}

/// Reads the last epochs of a log's open series, newest first. It omits epochs that are from an earlier process, lie before
/// damage or before `known`, or need a retired file.
pub(super) fn read(layout: &Layout, torn_frame: u64, known: End, source: &mut dyn Source) -> Result<Vec<EpochEnd>, ReadError> {
    let (mut epochs, mut end, mut read_bytes) = (Vec::new(), torn_frame, 0);
    let first_file = layout.files.first().map_or(0, |file| file.head.sequence);
    let floor = layout.files.last().map(|file| file.head.version_floor);
    for file in layout.files.iter().rev().take_while(|file| Some(file.head.version_floor) == floor) {
        let (mut scanner, mut of_file, mut next, mut is_open) = (Scanner::default(), Vec::new(), file.head.first_frame, true);
        scanner.seek(&file.head, file.head.frames_offset());
        while next < end {
            let Some(found) = scanner.read(file, source)? else { return Ok(epochs) };
            let mut records = Fields(&scanner.window()[found.records]);
            let marks = std::iter::from_fn(|| records.record()).filter(|(kind, _)| *kind == EPOCH);
            let last = marks.last().and_then(|(_, fields)| Written::decode(fields));
            if last.is_some_and(|mark| mark.epoch == 0) || found.header.number != next {
                (of_file, is_open) = (Vec::new(), false);
            }
            next = found.header.number + 1;
            let last = last.filter(|mark| mark.epoch > 0 && mark.oldest >= first_file && (known.0..=end).contains(&next));
            let last_file = layout.last_file();
            of_file.extend(last.map(|Written { epoch, sum, confirmed, .. }| EpochEnd {
                epoch,
                sum,
                confirmed,
                end: End(next),
                last_file,
            }));
        }
        epochs.extend(of_file.into_iter().rev());
        (end, read_bytes) = (end.min(file.head.first_frame), read_bytes + scanner.offset());
        if !is_open || epochs.len() >= SEARCH_EPOCHS_MAX || read_bytes >= SEARCH_BYTES_MAX {
            break;
        }
    }
    Ok(epochs)
}

/// Finds the cut of each log at the newest complete epoch; `None` if there is none. Each log's epochs are given newest first.
pub(crate) fn common_ends(logs: &[Vec<EpochEnd>]) -> Option<Vec<EpochEnd>> {
    let confirmed = logs.iter().flatten().map(|ended| ended.confirmed).max()?;
    let mut candidates: Vec<&EpochEnd> = logs.iter().flatten().filter(|ended| ended.epoch >= confirmed).collect();
    candidates.sort_unstable_by_key(|ended| Reverse(ended.epoch));
    candidates.dedup_by_key(|ended| ended.epoch);
    candidates.into_iter().find_map(|&EpochEnd { epoch, sum, .. }| {
        let last_in = |log: &Vec<EpochEnd>| log.get(log.partition_point(|ended| ended.epoch > epoch)).copied();
        let ends: Vec<EpochEnd> = logs.iter().map(last_in).collect::<Option<_>>()?;
        let found_sum = ends.iter().map(|ended| ended.epoch).fold(0, u64::wrapping_add);
        (found_sum == sum.unwrap_or(epoch.wrapping_mul(logs.len() as u64))).then_some(ends)
    })
}

/// The longest time for which a write may wait for the end of its epoch, in milliseconds.
const UNENDED_MS_MAX: u64 = 250;
/// After this many bytes of a log, the search reads no earlier file. A core logs so much at 64 MB/s in the two
/// seconds by which it may be ahead.
const SEARCH_BYTES_MAX: u64 = 128 << 20;
/// After this many epochs, the search reads no earlier file. Two seconds have 200 epochs.
const SEARCH_EPOCHS_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::Random;

    fn ended(epoch: u64, sum: Option<u64>) -> EpochEnd {
        EpochEnd { epoch, sum, confirmed: 0, end: End(epoch), last_file: 1 }
    }

    fn cut(logs: &[Vec<EpochEnd>]) -> Option<Vec<u64>> {
        common_ends(logs).map(|ends| ends.iter().map(|ended| ended.epoch).collect())
    }

    #[test]
    fn logs_are_cut_just_before_the_first_epoch_that_one_of_them_has_lost() {
        for seed in 0..2000 {
            let (mut random, mut logs) = (Random(seed), vec![Vec::new(); 4]);
            let mut history = vec![[0; 4]];
            for epoch in 1..=12 {
                let (mut last, asker) = (history[history.len() - 1], random.below(4) as usize);
                let joining: Vec<usize> = (0..4).filter(|&log| epoch == 1 || log == asker || random.one_in(3)).collect();
                joining.iter().for_each(|&log| last[log] = epoch);
                joining.iter().for_each(|&log| logs[log].insert(0, ended(epoch, Some(last.iter().sum()))));
                history.push(last);
            }
            let lose = |log: &mut Vec<EpochEnd>| {
                log.drain(..log.len().min(random.below(3) as usize)).next_back().map(|lost| lost.epoch)
            };
            let complete = logs.iter_mut().filter_map(lose).min().unwrap_or(13) as usize - 1;
            assert_eq!(cut(&logs), (complete > 0).then(|| history[complete].to_vec()), "seed {seed}");
        }
    }

    #[test]
    fn a_cleaned_file_syncs_all_logs_only_if_its_space_is_needed() {
        let (now, cleaned) = (Monotonic::LONG_AGO, Point { position: Position(1), oldest: 2 });
        let mut series = Series::new(Point { oldest: 1, ..cleaned });
        assert_eq!(series.wish(cleaned, Syncing::EverySecond, now), Wish::Soon);
        let mut wishes = Vec::new();
        for (epoch, syncs) in [(1, false), (2, false), (3, true)] {
            series.push(epoch, epoch, cleaned, syncs, now);
            series.note_release_wish(cleaned);
            wishes.push(series.wish(cleaned, Syncing::EverySecond, now));
        }
        assert_eq!(wishes, [Wish::Now, Wish::Now, Wish::Never]);
    }

    #[test]
    fn damage_at_the_end_of_an_idle_log_cuts_no_other_log() {
        // The second log has lost the end of epoch 2, and has skipped the later ones.
        let logs = |confirmed| {
            [vec![EpochEnd { confirmed, ..ended(4, Some(6)) }, ended(3, Some(5)), ended(1, Some(2))], vec![ended(1, Some(2))]]
        };
        assert_eq!([cut(&logs(1)), cut(&logs(2))], [Some(vec![1, 1]), None]);
    }

    #[test]
    fn an_epoch_of_format_4_must_be_in_all_logs() {
        let log = |epochs: &[u64]| epochs.iter().map(|&epoch| ended(epoch, None)).collect::<Vec<_>>();
        assert_eq!(cut(&[log(&[9, 8, 7]), log(&[8, 7])]), Some(vec![8, 8]));
        assert_eq!(cut(&[log(&[9, 8]), log(&[7])]), None);
    }
}
