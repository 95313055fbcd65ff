//! Turns the copy of a log with stubs into a snapshot of the same instant, which needs no flash file.
//!
//! ```text
//!   each log, twice:   find the last stub of each key; note the role of each record
//!   all logs, thrice:  write the values of the next group of regions
//!   each log:          write the other records
//! ```
//!
//! The node goes on writing, and holds no region for a backup. So the values come in the order in which it will reuse their regions,
//! and their checksums tell whether the command was in time. A value of a cache that is gone counts as evicted.
//!
//! Lives here: these passes, in the process of `pbcache backup`. Not here: the copy of the logs, and the fallback (`backup`).

use std::collections::HashMap;
use std::fs;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::Keeper;
use super::folder::unwritable;
use super::state::{Generation, LOG_FOLDER, Snapshot};
use crate::command::{Replica, Typing, Value};
use crate::disk::{Record, SnapshotWriter};
use crate::engine::flash::{Address, Stub};
use crate::key::database_of;
use crate::node::flash::SavedTier;
use crate::node::flash::values::ColdValues;
use crate::runtime::os::clock::unix_ms;
use crate::runtime::os::disk_files::Files;
use crate::shard::{LastStubs, Role};
use crate::time::Timestamp;
use crate::version::Version;

/// The part of a manifest that describes the node's flash tier.
#[derive(Serialize, Deserialize)]
pub(super) struct ColdManifest {
    tier: SavedTier,
    /// The ids of the databases whose values may not be lost.
    precious: Vec<u8>,
    /// The regions that the node will probably reuse next, in that order.
    regions: Vec<RegionName>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct RegionName {
    file: usize,
    index: u64,
}

/// Why the copy of a log has not become a snapshot.
pub(super) enum Failure {
    /// The node's files do not give all values, for this reason. The node itself may still have them.
    Source(String),
    /// A sentence with the remedy.
    Target(String),
}

impl ColdManifest {
    /// `None` without a tier, or if a core does not answer.
    pub fn of(keeper: &Keeper) -> Option<Self> {
        let (regions, tier) = (keeper.flash.as_ref()?.regions(), keeper.folder.as_ref()?.state.flash.clone()?);
        let precious = keeper.cores().ok()?.ask_one(0, |core| core.context.shard.engine.precious())?;
        let is_precious = |place: &u8| precious.contains_database(*place);
        let order = regions.order_of_reuse(Timestamp { unix_ms: unix_ms() });
        let next = order.into_iter().take((regions.count() as usize / LISTED_PART).min(LISTED_MAX));
        let regions = next.map(|address| RegionName::of(address, &tier)).collect();
        Some(Self { precious: (0..=u8::MAX).filter(is_precious).collect(), regions, tier })
    }

    /// Replaces the logs in `target` by a snapshot. Calls `beat` often, as a sign of life.
    pub fn convert(&self, log: Generation, folders: Folders<'_>, beat: &mut dyn FnMut()) -> Result<Converted, Failure> {
        let Folders { data_dir, target } = folders;
        let mut values = ColdValues::default();
        for entry in &self.tier.files {
            values.open(&self.tier, entry, data_dir).map_err(Failure::Source)?;
        }
        let snapshot = Snapshot { number: None, unix_s: unix_ms() / 1000, layout: log.layout.clone() };
        let logs = Logs { generation: log.cut_at_epoch(target), folder: target };
        let mut cores: Vec<CoreCopy> =
            (0..snapshot.layout.cores).map(|core| CoreCopy::begin(&logs, core, &snapshot, beat)).collect::<Result<_, _>>()?;
        let group_at = |rank: usize| usize::from(rank >= self.regions.len() / FIRST_GROUP_PART);
        let groups: HashMap<RegionName, usize> =
            self.regions.iter().enumerate().map(|(rank, region)| (*region, group_at(rank))).collect();
        let group_of = |stub: &Stub| groups.get(&RegionName::of(stub.address, &self.tier)).copied().unwrap_or(LAST_GROUP);
        for group in 0..=LAST_GROUP {
            for CoreCopy { core, roles, output } in &mut cores {
                logs.read(*core, beat, |index, record| match *record {
                    Record::Stub { replica, uses } if roles[index as usize] == Role::Resolved => {
                        let Some(stub) = Stub::of_value(replica.value) else { return Err(Failure::Source(DAMAGED_LOG.into())) };
                        if group_of(&stub) == group {
                            self.resolve(&replica, uses, || values.read(&stub), output)
                        } else {
                            Ok(())
                        }
                    }
                    _ => Ok(()),
                })?;
            }
        }
        let bytes = cores.into_iter().map(|copy| copy.finish(&logs, beat)).sum::<Result<u64, _>>()?;
        fs::remove_dir_all(target.join(LOG_FOLDER)).map_err(|error| Failure::Target(unwritable(target, &error)))?;
        Ok(Converted { snapshot, bytes })
    }

    /// Writes the item of a stub, with the value that `read` gives.
    fn resolve(
        &self,
        replica: &Replica<'_>,
        uses: u8,
        read: impl FnOnce() -> Option<Vec<u8>>,
        output: &mut Output,
    ) -> Result<(), Failure> {
        let has_expired = || replica.expiry.expired(Timestamp { unix_ms: unix_ms() }.seconds());
        match if has_expired() { None } else { read() } {
            Some(value) => output.append(&Record::Item { replica: Replica { value: Value::Bytes(&value), ..*replica }, uses }),
            // A member of a ring makes a tombstone of it.
            None if has_expired() => output.append(&Record::Item {
                replica: Replica { value: Value::EMPTY, typing: Typing::default(), ..*replica },
                uses,
            }),
            None if self.precious.contains(&database_of(replica.key.bytes).0) => Err(Failure::Source(OVERWRITTEN.into())),
            None => Ok(()),
        }
    }
}

/// The node's folder, and that of the backup.
#[derive(Clone, Copy)]
pub(super) struct Folders<'a> {
    pub data_dir: &'a Path,
    pub target: &'a Path,
}

/// A snapshot that is written, and the size of its files.
pub(super) struct Converted {
    pub snapshot: Snapshot,
    pub bytes: u64,
}

impl RegionName {
    fn of(address: Address, tier: &SavedTier) -> Self {
        Self { file: address.file(), index: address.offset() / u64::from(tier.region_bytes.max(1)) }
    }
}

/// The copied logs.
struct Logs<'a> {
    generation: Generation,
    folder: &'a Path,
}

impl Logs<'_> {
    /// Visits the records of one core, each with its index. Returns the log's clock.
    fn read(
        &self,
        core: u16,
        beat: &mut dyn FnMut(),
        mut visit: impl FnMut(u64, &Record<'_>) -> Result<(), Failure>,
    ) -> Result<Version, Failure> {
        let (mut files, mut reader) =
            self.generation.open(self.folder, core).map_err(|_| Failure::Source(DAMAGED_LOG.into()))?;
        let mut indexes = 0..;
        while let Some(records) = reader.next(&mut files).map_err(|error| Failure::Target(error.to_string()))? {
            for (record, index) in records.zip(&mut indexes) {
                beat();
                visit(index, &record)?;
            }
        }
        let recovered = reader.finish();
        if recovered.damaged_bytes == 0 { Ok(recovered.clock) } else { Err(Failure::Source(DAMAGED_LOG.into())) }
    }
}

/// The conversion of one core's log.
struct CoreCopy {
    core: u16,
    /// By the index of a record.
    roles: Vec<Role>,
    output: Output,
}

impl CoreCopy {
    fn begin(logs: &Logs<'_>, core: u16, snapshot: &Snapshot, beat: &mut dyn FnMut()) -> Result<Self, Failure> {
        let (mut last, mut roles) = (LastStubs::new(super::seed()), Vec::new());
        logs.read(core, beat, |index, record| {
            last.take(index, record);
            Ok(())
        })?;
        logs.read(core, beat, |index, record| {
            roles.push(last.role(index, record));
            Ok(())
        })?;
        let path = snapshot.path(logs.folder, core);
        let writer = SnapshotWriter::new(&path, snapshot.layout.origin(0, core), super::seed());
        Ok(Self { core, roles, output: Output { writer, files: Files::default(), path: path.into() } })
    }

    /// Writes the records without a value on flash. Returns the size of the file.
    fn finish(self, logs: &Logs<'_>, beat: &mut dyn FnMut()) -> Result<u64, Failure> {
        let Self { core, roles, mut output } = self;
        let copy = |index: u64, record: &Record<'_>| match roles[index as usize] {
            Role::Copied => output.append(record),
            Role::Resolved | Role::Omitted => Ok(()),
        };
        let clock = logs.read(core, beat, copy)?;
        output.writer.finish(clock);
        output.flush().map(Option::unwrap_or_default)
    }
}

/// One file of the snapshot.
struct Output {
    writer: SnapshotWriter,
    files: Files,
    path: Box<Path>,
}

impl Output {
    fn append(&mut self, record: &Record<'_>) -> Result<(), Failure> {
        self.writer.append(record);
        self.flush().map(drop)
    }

    /// Runs the writer's requests. Returns the file's size once it is complete.
    fn flush(&mut self) -> Result<Option<u64>, Failure> {
        self.files.serve(&mut self.writer);
        let unwritable = |number: i32| Failure::Target(unwritable(&self.path, &std::io::Error::from_raw_os_error(number)));
        self.writer.outcome().transpose().map_err(|fault| unwritable(fault.0))
    }
}

/// A manifest lists one in so many regions, and at most so many. The others are the last group.
const LISTED_PART: usize = 4;
const LISTED_MAX: usize = 1 << 20;
/// One in so many listed regions is of the first group. Each group has three times the regions of those before it, so a command that
/// reads three times as fast as the node writes stays ahead.
const FIRST_GROUP_PART: usize = 4;
const LAST_GROUP: usize = 2;
const DAMAGED_LOG: &str = "the node's log is damaged";
const OVERWRITTEN: &str = "a value in --flash is damaged, or was overwritten before it was copied";
