//! The saves of the ordered keyspace in a log of `disk`: one write and one sync for all groups.
//!
//! ```text
//!   save --> Note { topic 66, version: its serial } --> Log --asks--> two threads: one for syncs, one for spare files and cleaning
//! ```
//!
//! A group needs the log from its last base on. When cleaning meets that base, the group is saved anew, one group at a time.
//!
//! On a full disk the other voters go on without this node. A group's only voter spends a reserve instead, for reads and deletes.
//!
//! Lives here: saves, their durability, cleaning. Not here: their bytes (`ordered::consensus::wal`), files and checksums (`disk`), the folder (`node`).

use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use crossbeam_channel::{Receiver, unbounded};

use crate::disk::{Action, End, Fault, Log, Origin, Position, Reader, Record, Recovered, Trouble};
use crate::ordered::{Keyspace, NeededSaves, Restored, Save};
use crate::runtime::os::clock::Clock;
use crate::runtime::os::disk_files::{Files, Job};
use crate::runtime::os::disk_reserve::Reserve;
use crate::runtime::shared::Shared;
use crate::time::Monotonic;
use crate::version::Version;

pub(crate) struct Disk {
    log: Log,
    files: Files,
    /// The queues of the two threads, syncs first. The receiver of crossbeam's would spin and yield before each sleep.
    queues: [mpsc::Sender<Job>; 2],
    threads: Vec<JoinHandle<()>>,
    finished: Receiver<(Job, Result<usize, Fault>)>,
    serials: Serials,
    /// Saves that are not durable, each with its place in the log.
    pending: VecDeque<(Position, u64)>,
    /// The serial of the last save that cleaning has passed.
    cleaned: u64,
    /// When the log last heard how many bytes are live.
    told_at: Monotonic,
    has_trouble: bool,
    reserve: Option<Reserve>,
}

/// Saves are counted over all lives of a log.
#[derive(Default)]
pub(crate) struct Serials {
    last: u64,
    needed: NeededSaves,
}

impl Serials {
    fn note(&mut self, serial: u64, save: &[u8]) {
        self.last = serial;
        self.needed.note(serial, save);
    }
}

/// The contents of a whole log.
pub(crate) struct Saved {
    pub recovered: Recovered,
    pub serials: Serials,
    pub restored: Restored,
}

impl Saved {
    /// The saves of all lives of the log.
    pub fn saves_count(&self) -> u64 {
        self.serials.last
    }
}

/// Reads a log that has reached `end`, and changes nothing.
///
/// # Errors
/// Why it is not whole.
pub(crate) fn read(folder: &Path, end: End) -> Result<Saved, String> {
    let (files, mut serials, mut restored) = (&mut Files::default(), Serials::default(), Restored::default());
    let mut reader = Reader::log_to(files, folder, ORIGIN.generation, ORIGIN.core, end).map_err(|error| error.to_string())?;
    let mut result = Ok(());
    while let Some(records) = reader.next(files).map_err(|error| error.to_string())? {
        for (serial, save) in records.filter_map(save_in) {
            result = result.and_then(|()| restored.take(save).map(|_| serials.note(serial, save)));
        }
    }
    let recovered = reader.finish();
    match result {
        _ if recovered.damaged_frames_count > 0 => Err(format!("{} of its frames are damaged", recovered.damaged_frames_count)),
        Err(why) => Err(format!("it has {}", why.0)),
        Ok(()) => Ok(Saved { recovered, serials, restored }),
    }
}

#[cfg(not(feature = "planted_faults"))]
fn obey(job: &mut Job) -> Result<usize, Fault> {
    job.run()
}

#[cfg(feature = "planted_faults")]
fn obey(job: &mut Job) -> Result<usize, Fault> {
    let planted = crate::runtime::os::disk_faults::Planted::default();
    planted.wait();
    planted.spoil(job.run())
}

fn save_in(record: Record<'_>) -> Option<(u64, &[u8])> {
    let Record::Note { topic: TOPIC, version, bytes } = record else { return None };
    Some((version.bits(), bytes))
}

impl Disk {
    /// Returns when the log has a file, and all that it holds is durable.
    ///
    /// # Errors
    /// A sentence why that cannot be.
    pub fn start(log: Log, serials: Serials, shared: &Arc<Shared>) -> Result<Self, String> {
        let ((results, finished), mut threads) = (unbounded(), Vec::new());
        let mut queue = || -> io::Result<mpsc::Sender<Job>> {
            let ((queue, jobs), results, shared) = (mpsc::channel::<Job>(), results.clone(), shared.clone());
            threads.push(std::thread::Builder::new().name("pbcache-votes".into()).spawn(move || {
                for mut job in jobs {
                    let result = obey(&mut job);
                    _ = results.send((job, result));
                    shared.services.ordered.get().into_iter().for_each(|ordered| ordered.order(|_| {}));
                }
            })?);
            Ok(queue)
        };
        let queues = queue().and_then(|first| Ok([first, queue()?]));
        let queues = queues.map_err(|error| format!("no thread can be started for the disk: {error}."))?;
        let (files, pending, told_at) = Default::default();
        let mut disk = Self {
            log,
            files,
            queues,
            threads,
            finished,
            serials,
            pending,
            cleaned: 0,
            told_at,
            has_trouble: false,
            reserve: None,
        };
        let settled = disk.settle(&shared.clock);
        // A log with saves goes on as it would have without the restart: it confirms nothing until there is room.
        let waits = disk.serials.last > 0 && matches!(disk.log.trouble(), Some(Trouble::Full { .. }));
        if waits { Ok(disk) } else { settled.map(|()| disk) }
    }

    /// Keeps a reserve for files of this size in a folder.
    pub fn with_reserve(self, folder: &Path, file_bytes: u64) -> Self {
        Self { reserve: Some(Reserve::find(folder, file_bytes)), ..self }
    }

    /// The log, for a backup.
    pub fn log(&mut self) -> &mut Log {
        &mut self.log
    }

    /// Tells the keyspace what has become durable. Ahead of its `flush`.
    pub fn take_results(&mut self, keyspace: &mut Keyspace, at: Monotonic) {
        while let Ok((job, result)) = self.finished.try_recv() {
            self.log.handle(self.files.end(job), result, at);
        }
        let (durable, _) = self.log.durable();
        let count = self.pending.partition_point(|(position, _)| *position <= durable);
        self.pending.drain(..count).next_back().into_iter().for_each(|(_, number)| keyspace.handle_saved(number));
    }

    /// Writes what the keyspace wants saved. Behind its `flush`. False when this disk will never work again.
    pub fn write(&mut self, keyspace: &mut Keyspace, at: Monotonic) -> bool {
        self.append(keyspace);
        if self.log.has_buffer()
            && let unmoved @ 1.. = self.unmoved()
        {
            keyspace.save_anew(unmoved.trailing_zeros() as u8);
            self.append(keyspace);
        }
        if at >= self.told_at + TELL_MS {
            self.told_at = at;
            let copies = keyspace.status().groups.into_iter().filter_map(|group| group.copy);
            self.log.set_live_bytes(copies.map(|copy| copy.log_bytes as u64).sum::<u64>().max(LIVE_BYTES_MIN));
            self.tend_reserve(keyspace);
        }
        self.clean();
        self.log.end_turn(Version::NONE, at);
        self.ask(at);
        self.review_trouble(keyspace)
    }

    fn append(&mut self, keyspace: &mut Keyspace) {
        if let Some(Save { number, bytes, .. }) = keyspace.poll_save() {
            self.serials.note(self.serials.last + 1, &bytes);
            let note = Record::Note { topic: TOPIC, version: Version::from_bits(self.serials.last), bytes: &bytes };
            self.pending.push_back((self.log.append(&note), number));
        }
    }

    /// A bit for each group that needs a file that is being cleaned.
    fn unmoved(&self) -> u64 {
        self.serials.needed.groups_needing(self.cleaned)
    }

    fn tend_reserve(&mut self, keyspace: &mut Keyspace) {
        let Some(reserve) = &mut self.reserve else { return };
        let (is_full, is_needed) = (matches!(self.log.trouble(), Some(Trouble::Full { .. })), keyspace.is_only_voter());
        if is_needed && !is_full {
            reserve.refill_modestly();
        } else if is_needed && reserve.can_be_spent() {
            reserve.spend();
            let (place, needed_mb) = (reserve.folder().display(), reserve.needed_bytes().div_ceil(1 << 20));
            log::warn!(
                "the disk is full: ordered databases take only deletes until {place} has {needed_mb} MiB free; free some space there"
            );
        }
        keyspace.set_disk_short(is_needed && reserve.is_spent());
    }

    fn clean(&mut self) {
        let is_moving = self.unmoved() != 0;
        self.log.hold_files(is_moving);
        if !is_moving && self.log.wants_cleaning() {
            self.log.clean(CLEANED_AT_ONCE, &mut |records, log| {
                self.cleaned = records.filter_map(save_in).last().map_or(self.cleaned, |(serial, _)| serial.max(self.cleaned));
                log.hold_files(self.serials.needed.groups_needing(self.cleaned) != 0);
            });
        }
    }

    fn ask(&mut self, at: Monotonic) {
        while let Some(ask) = self.log.poll(at) {
            let is_awaited = matches!(ask.action, Action::Write { sync: true, .. });
            _ = self.queues[usize::from(!is_awaited)].send(self.files.begin(ask));
        }
    }

    fn review_trouble(&mut self, keyspace: &mut Keyspace) -> bool {
        let trouble = self.log.trouble();
        if let Some(trouble) = trouble.filter(|trouble| trouble.is_final()) {
            log::error!("this node keeps no ordered groups until it starts again: {trouble}");
            keyspace.halt();
            return false;
        }
        if std::mem::replace(&mut self.has_trouble, trouble.is_some()) != trouble.is_some() {
            keyspace.set_disk_stalled(trouble.is_some());
            trouble.inspect(|trouble| log::warn!("this node confirms no ordered writes for now: {trouble}"));
        }
        true
    }

    fn settle(&mut self, clock: &Clock) -> Result<(), String> {
        let end = clock.at() + SETTLE_MS_MAX;
        while clock.at() < end {
            self.ask(clock.at());
            if let Some(trouble) = self.log.trouble() {
                return Err(trouble.to_string());
            } else if self.log.is_settled() {
                return Ok(());
            } else if let Ok((job, result)) = self.finished.recv_timeout(Duration::from_millis(100)) {
                self.log.handle(self.files.end(job), result, clock.at());
            }
        }
        Err("the disk of --data_dir does not answer; check it.".into())
    }

    /// Marks the end of the log, so that the next start tells damage there from a crash. Returns that end.
    pub fn close(mut self, clock: &Clock) -> End {
        self.log.seal();
        if self.settle(clock).is_ok() {
            drop(self.queues);
            self.threads.into_iter().for_each(|thread| _ = thread.join());
        }
        self.log.end()
    }
}

/// A node has one such log.
pub(crate) const ORIGIN: Origin = Origin { generation: 1, core: 0, cores: 1, buckets: 1 };
/// Of the notes that hold saves. Those of the cores' logs end at 65.
const TOPIC: u8 = 66;
/// Saves that cleaning passes in one turn.
const CLEANED_AT_ONCE: usize = 4096;
/// Longest wait for the disk at the start and at the stop, in milliseconds.
const SETTLE_MS_MAX: u64 = 30_000;
/// How often the live bytes are counted, in milliseconds.
const TELL_MS: u64 = 1000;
/// Each sync takes a block of the log, however little it saves: a small log would be cleaned all the time.
const LIVE_BYTES_MIN: u64 = 16 << 20;
