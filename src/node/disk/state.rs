//! The file `state`: whose folder this is, and which of its files count.
//!
//! ```text
//!   pbcache data 4 \n  one line of JSON \n  XXH3-64 of both lines, in hex \n
//! ```
//!
//! With `--placement slots` the format's number is 100 higher, so that older releases refuse the folder.
//!
//! A log or a snapshot exists from the moment at which `state` names it. The file is replaced as a whole, so a crash leaves the old items
//! or the new ones.
//!
//! Lives here: the contents, their bytes, the names of the other files. Not here: when the file changes (`folder`, `keeper`).

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::thread::ScopedJoinHandle;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::Fsync;
use crate::call::databases::Databases;
use crate::disk::{End, EpochEnd, FORMAT, Origin, Reader, common_ends};
use crate::key::slots::Placement;
use crate::limits;
use crate::node::flash::SavedTier;
use crate::node::options::Options;
use crate::node::ring::RingPlan;
use crate::runtime::os::disk_files::Files;

/// The contents of the file. The names of the fields are part of the format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    pub node: String,
    pub cluster: String,
    /// `None` without a member table.
    pub membership: Option<Membership>,
    /// A start prefers the log to the snapshot.
    pub log: Option<Generation>,
    pub snapshot: Option<Snapshot>,
    /// Why the next start is empty. The snapshot is then not loaded either: it would bring deleted items back.
    pub cold_reason: Option<String>,
    /// The files into which the stubs of the log point.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) flash: Option<SavedTier>,
}

/// One stay of a node in a ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    pub ring_id: u64,
    pub epoch: u32,
}

/// One set of logs, one for each core.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Generation {
    pub number: u32,
    pub layout: Layout,
    /// The mode of a log that a client has turned on. Such a log goes on after a restart with the same options.
    pub ordered: Option<Fsync>,
    /// By core, the frames that its log had at the last stop or backup. Releases before this field ignore it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ends: Vec<u64>,
    /// By core, where the last start after a crash has ended its log. A start that is interrupted must not move that end on some cores.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cuts: Vec<Cut>,
}

/// The end of a log at an epoch. It holds until the log has a later file, whose head says the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cut {
    /// The sequence of the log's last file.
    pub file: u64,
    pub frames: u64,
}

/// One set of snapshot files, one for each core.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// Names its folder; `None` where the files lie beside `state`, as they do inside that folder.
    pub number: Option<u32>,
    pub unix_s: u64,
    pub layout: Layout,
}

/// How keys are divided among files and databases.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layout {
    pub cores: u16,
    pub buckets: u32,
    /// The place of each database, by its number.
    pub places: Vec<u8>,
    #[serde(default, skip_serializing_if = "Placement::is_hash")]
    pub(crate) placement: Placement,
}

impl State {
    /// The state of a folder; `None` if it has none. Changes nothing.
    pub fn read(folder: &Path) -> Result<Option<Self>, String> {
        let (path, mut bytes) = (folder.join(FILE_NAME), Vec::new());
        // A pipe of this name must not hang the start.
        let file = File::options().read(true).custom_flags(libc::O_NONBLOCK).open(&path);
        match file.and_then(|file| file.take(limits::STATE_BYTES_MAX).read_to_end(&mut bytes)) {
            Ok(_) => Self::decode(&bytes).map(Some).map_err(|fault| format!("{} {fault}.", path.display())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(format!("{} cannot be read: {error}; check the folder and its owner.", path.display())),
        }
    }

    /// Replaces the file. After an error it is the old one or the new one.
    pub fn write(&self, folder: &Path) -> io::Result<()> {
        let (next, bytes) = (folder.join(NEXT_NAME), self.encode()?);
        // Not truncated first: the block of `reserve` is used.
        let mut file = File::options().write(true).create(true).truncate(false).open(&next)?;
        file.write_all(&bytes)?;
        file.set_len(bytes.len() as u64)?;
        file.sync_all()?;
        fs::rename(next, folder.join(FILE_NAME))?;
        File::open(folder)?.sync_all()
    }

    /// Sets a block aside, so that the log can be given up on a full disk.
    pub fn reserve(folder: &Path) -> io::Result<()> {
        // Not truncated: a full disk might not give the block again.
        File::options().write(true).create(true).truncate(false).open(folder.join(NEXT_NAME))?.write_all(&[0; 4096])
    }

    pub fn has_items(&self) -> bool {
        self.log.is_some() || self.snapshot.is_some()
    }

    /// The placement of its items; `None` without any.
    pub(crate) fn placement(&self) -> Option<Placement> {
        let log = self.log.as_ref().map(|log| log.layout.placement);
        log.or(self.snapshot.as_ref().map(|snapshot| snapshot.layout.placement))
    }

    /// The same owner, without items.
    pub fn emptied(&self) -> Self {
        Self { log: None, snapshot: None, cold_reason: None, flash: None, ..self.clone() }
    }

    fn encode(&self) -> io::Result<Vec<u8>> {
        let format = u32::from(FORMAT) + if self.placement() == Some(Placement::Slots) { SLOTS_FORMAT_OFFSET } else { 0 };
        let lines = format!("{MAGIC}{format}\n{}\n", serde_json::to_string(self)?);
        Ok(format!("{lines}{}", digest(lines.as_bytes())).into_bytes())
    }

    /// The error continues a sentence that begins with the path.
    fn decode(bytes: &[u8]) -> Result<Self, String> {
        let damaged = || "is damaged or cut short; copy the folder again, or restore a backup".to_string();
        let text = String::from_utf8_lossy(bytes);
        let Some(rest) = text.strip_prefix(MAGIC) else {
            return Err(if MAGIC.starts_with(&*text) {
                damaged()
            } else {
                "is not a file of pbcache; give another folder".into()
            });
        };
        let (format, rest) = rest.split_once('\n').ok_or_else(damaged)?;
        let format: u32 = format.parse().map_err(|_| damaged())?;
        if format.checked_sub(SLOTS_FORMAT_OFFSET).unwrap_or(format) > u32::from(FORMAT) {
            return Err(format!(
                "was written by a newer pbcache (format {format}), and this one reads up to format {FORMAT}; use the newer release"
            ));
        }
        let (json, last_line) = rest.split_once('\n').ok_or_else(damaged)?;
        if last_line != digest(&text.as_bytes()[..text.len() - last_line.len()]) {
            return Err(damaged());
        }
        let state: Self = serde_json::from_str(json).map_err(|_| damaged())?;
        let is_valid = state.log.iter().all(|log| log.layout.is_valid())
            && state.snapshot.iter().all(|one| one.layout.is_valid())
            && state.flash.iter().all(SavedTier::is_valid);
        if is_valid { Ok(state) } else { Err(damaged()) }
    }
}

impl Generation {
    /// Opens the log of one core, in the data folder.
    pub fn open(&self, data_dir: &Path, core: u16) -> Result<(Files, Reader), String> {
        let mut files = Files::default();
        let reader = Reader::log_to(&mut files, &data_dir.join(LOG_FOLDER), self.number, core, self.known_end(core));
        let mut reader = reader.map_err(|error| error.to_string())?;
        if let Some(cut) = self.cuts.get(usize::from(core)).filter(|cut| cut.file == reader.last_file()) {
            reader.stop_at(End(cut.frames));
        }
        Ok((files, reader))
    }

    /// The same logs, which `open` ends with the last complete epoch.
    pub fn cut_at_epoch(self, data_dir: &Path) -> Self {
        let ends = common_ends(&self.read_epochs(data_dir));
        let cut = |ended: EpochEnd| Cut { file: ended.last_file, frames: ended.end.0 };
        Self { cuts: ends.map_or(self.cuts, |ends| ends.into_iter().map(cut).collect()), ..self }
    }

    /// The last epochs of each log; nothing if the first has none, as after a stop, or where no Redis client has been.
    fn read_epochs(&self, data_dir: &Path) -> Vec<Vec<EpochEnd>> {
        // A log that cannot be read says so when it is opened.
        let epochs_of = |core| {
            let epochs = self.open(data_dir, core).map(|(mut files, reader)| reader.epochs(&mut files, self.known_end(core)));
            epochs.ok().and_then(Result::ok).unwrap_or_default()
        };
        let Some(first) = (self.layout.cores > 1).then(|| epochs_of(0)).filter(|epochs| !epochs.is_empty()) else {
            return Vec::new();
        };
        std::thread::scope(|scope| {
            let spawn = |core| std::thread::Builder::new().spawn_scoped(scope, move || epochs_of(core)).ok();
            let readers: Vec<_> = (1..self.layout.cores).map(spawn).collect();
            let join = |(core, reader): (u16, Option<ScopedJoinHandle<'_, _>>)| {
                reader.and_then(|reader| reader.join().ok()).unwrap_or_else(|| epochs_of(core))
            };
            std::iter::once(first).chain((1..).zip(readers).map(join)).collect()
        })
    }

    fn known_end(&self, core: u16) -> End {
        End(self.ends.get(usize::from(core)).copied().unwrap_or(0))
    }
}

impl Membership {
    /// That of a node with this plan.
    pub fn of(plan: Option<&RingPlan>) -> Option<Self> {
        let begun = plan?.begun.as_ref()?;
        Some(Self { ring_id: begun.table.ring().ring_id, epoch: begun.table.get(begun.me.as_str())?.epoch })
    }

    /// Whether the node has left this ring, or was removed, before its present stay.
    pub fn has_ended(self, present: Option<Self>) -> bool {
        present.is_some_and(|present| present.ring_id == self.ring_id && present.epoch != self.epoch)
    }
}

impl Snapshot {
    /// The folder of its files, inside the data folder.
    pub fn folder(&self, data_dir: &Path) -> PathBuf {
        self.number.map_or_else(|| data_dir.into(), |number| data_dir.join(format!("{SNAPSHOT_PREFIX}{number}")))
    }

    /// Opens the file of one core.
    pub fn open(&self, data_dir: &Path, core: u16) -> Result<(Files, Reader), String> {
        let mut files = Files::default();
        let reader = Reader::snapshot(&mut files, &self.path(data_dir, core));
        Ok((files, reader.map_err(|error| error.to_string())?))
    }

    /// The file of one core.
    pub fn path(&self, data_dir: &Path, core: u16) -> PathBuf {
        self.folder(data_dir).join(format!("{ITEMS_PREFIX}{core:04}"))
    }
}

impl Layout {
    /// The layout of a running node.
    pub(super) fn of(options: &Options, databases: &Databases) -> Self {
        let (places, placement) = (super::numbers::places(databases), Placement::current());
        Self { cores: options.cores, buckets: options.buckets, places, placement }
    }

    /// The head of one core's files.
    pub fn origin(&self, generation: u32, core: u16) -> Origin {
        Origin { generation, core, cores: self.cores, buckets: self.buckets }
    }

    /// Refuses the files of another core or layout in the place of this core's.
    pub fn check_origin(&self, origin: Origin, core: u16) -> Result<(), String> {
        match origin == self.origin(origin.generation, core) {
            true => Ok(()),
            false => Err(format!("the saved items of core {core} do not belong to the others; copy the whole folder again.")),
        }
    }

    pub fn is_valid(&self) -> bool {
        (1..=limits::CORES_MAX).contains(&usize::from(self.cores))
            && self.buckets > 0
            && self.places.len() <= usize::from(limits::DATABASES_MAX)
    }
}

/// Refuses items of another placement: their flushes and deletes are recorded by core and partition. The error continues a sentence that
/// begins with a path.
pub(super) fn check_placement(stored: Option<Placement>) -> Result<(), String> {
    match stored.filter(|&stored| stored != Placement::current()) {
        None => Ok(()),
        Some(stored) => {
            Err(format!("holds items of --placement {}; give that, and move them with `pbcache export`", stored.name()))
        }
    }
}

fn digest(bytes: &[u8]) -> String {
    format!("{:016x}\n", xxh3_64(bytes))
}

const MAGIC: &str = "pbcache data ";
const SLOTS_FORMAT_OFFSET: u32 = 100;
pub const FILE_NAME: &str = "state";
pub const NEXT_NAME: &str = "state.new";
pub const LOG_FOLDER: &str = "log";
/// That of `node::ordered`.
pub const ORDERED_FOLDER: &str = "ordered";
pub const SNAPSHOT_PREFIX: &str = "snapshot-";
pub const ITEMS_PREFIX: &str = "items-";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_with_slots_has_a_format_that_older_releases_refuse() {
        let layout = Layout { cores: 1, buckets: 4096, places: vec![0], placement: Placement::Slots };
        let state = State { snapshot: Some(Snapshot { number: None, unix_s: 7, layout }), ..State::default() };
        let text = String::from_utf8(state.encode().unwrap()).unwrap();
        assert!(text.starts_with("pbcache data 107\n") && text.contains(r#""places":[0],"placement":"slots"}"#), "{text}");
        assert_eq!(State::decode(text.as_bytes()), Ok(state));
        assert!(State::decode(text.replace("data 107", "data 108").as_bytes()).unwrap_err().contains("newer"));
    }

    #[test]
    fn a_state_that_is_cut_or_has_a_flipped_bit_is_refused() {
        let layout = Layout { cores: 2, buckets: 7, places: vec![1, 0, 130], placement: Placement::Hash };
        let cuts = vec![Cut { file: 2, frames: 9 }];
        let log = Some(Generation { number: 3, layout, ordered: Some(Fsync::Always), ends: vec![5, 0], cuts });
        let state = State { node: "a".into(), log, cold_reason: Some("two\nlines".into()), ..State::default() };
        let bytes = state.encode().unwrap();
        assert!(String::from_utf8_lossy(&bytes).contains(r#""ordered":"always","ends":[5,0],"cuts":[{"file":2,"frames":9}]}"#));
        assert_eq!(State::decode(&bytes), Ok(state));
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(State::decode(&flipped).is_err() && State::decode(&bytes[..bit / 8]).is_err(), "{bit}");
        }
    }
}
