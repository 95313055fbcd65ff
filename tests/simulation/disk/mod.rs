//! A disk that keeps durable and volatile sectors apart, and fails on request.
//!
//! A power loss keeps a seeded subset of the sectors and of the changes of names that were not synced.

mod damage;
mod laws;
mod records;
mod store;
mod stories;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use pbcache::storage::{Action, Ask, Fault, Log, LogOptions, Origin, Source, Syncing};
use pbcache::time::Monotonic;

use crate::Random;

const SECTOR_BYTES: usize = 512;

/// Options with which a few records fill frames and files.
pub fn small_options(origin: Origin, syncing: Syncing, seed: u64) -> LogOptions {
    let mut options = LogOptions::new("log".into(), origin, syncing, 0, seed);
    (options.block_bytes, options.frame_bytes) = (SECTOR_BYTES, 8 << 10);
    (options.file_bytes, options.disk_bytes) = (32 << 10, 4 << 20);
    options
}

#[derive(Clone, Default)]
pub struct SimulatedDisk {
    pub capacity_bytes: u64,
    /// So many of the next writes fail after half of their bytes.
    pub failing_writes: u32,
    /// So many of the next writes take only half of their bytes.
    pub short_writes: u32,
    /// So many of the next syncs fail, and the unsynced data is gone.
    pub failing_syncs: u32,
    seed: u64,
    /// Clones of the disk share the files that neither has changed.
    inodes: BTreeMap<u64, Arc<Inode>>,
    inodes_count: u64,
    names: BTreeMap<PathBuf, u64>,
    durable_names: BTreeMap<PathBuf, u64>,
    unsynced_names: Vec<Naming>,
}

#[derive(Clone, Default)]
struct Inode {
    bytes: Vec<u8>,
    durable_length: usize,
    /// The durable content of the sectors that were written since.
    before: BTreeMap<usize, Vec<u8>>,
}

/// An atomic change of names: a creation, a rename or a removal.
#[derive(Clone)]
struct Naming {
    source: Option<PathBuf>,
    target: Option<(PathBuf, u64)>,
}

impl SimulatedDisk {
    pub fn new(seed: u64) -> Self {
        Self { capacity_bytes: u64::MAX, seed, ..Self::default() }
    }

    pub fn reseed(&mut self, seed: u64) {
        self.seed = seed;
    }

    pub fn obey(&mut self, ask: &mut Ask) -> Result<usize, Fault> {
        let path = &*ask.path;
        match &mut ask.action {
            Action::Write { offset, blocks, sync } => return self.write(path, *offset as usize, blocks, *sync),
            Action::Read { offset, blocks } => return self.read(path, *offset, blocks),
            Action::Create { bytes } => {
                self.create(path);
                self.grow(path, *bytes as usize)?;
            }
            Action::Sync => self.sync(path, 0..usize::MAX)?,
            Action::Close => {}
            Action::Rename { target } => {
                let number = *self.names.get(path).ok_or(Fault::ABSENT)?;
                self.name(Naming { source: Some(path.into()), target: Some((target.to_path_buf(), number)) });
            }
            Action::Remove => self.name(Naming { source: Some(path.into()), target: None }),
            Action::SyncFolder => self.sync_names(|named| folder_of(named) == path),
        }
        Ok(0)
    }

    /// Obeys a log until it asks nothing more.
    pub fn settle(&mut self, log: &mut Log, now: Monotonic) {
        while let Some(mut ask) = log.poll(now) {
            let result = self.obey(&mut ask);
            log.handle(ask, result, now);
        }
    }

    pub fn lose_power(&mut self) {
        let mut random = Random(self.seed);
        // With an even chance for each sector, hardly a frame would survive.
        let percent = [0, 50, 90, 98, 100][random.below(5) as usize];
        self.unsynced_names.retain(|_| random.below(2) == 0);
        self.sync_names(|_| true);
        self.names = self.durable_names.clone();
        for inode in
            self.inodes.values_mut().filter(|inode| !inode.before.is_empty() || inode.durable_length < inode.bytes.len())
        {
            let inode = Arc::make_mut(inode);
            inode.before.retain(|_, _| random.below(100) >= percent);
            inode.revert();
            if random.below(2) == 0 {
                inode.bytes.truncate(inode.durable_length);
            }
            inode.durable_length = inode.bytes.len();
        }
        self.seed = random.draw();
    }

    pub fn paths(&self) -> Vec<PathBuf> {
        self.names.keys().cloned().collect()
    }

    pub fn used_bytes(&self) -> u64 {
        self.names.values().map(|number| self.inodes[number].bytes.len() as u64).sum()
    }

    pub fn content(&self, path: &Path) -> &[u8] {
        &self.inodes[&self.names[path]].bytes
    }

    /// Makes or replaces a file, durably.
    pub fn put(&mut self, path: &Path, bytes: Vec<u8>) {
        self.create(path);
        *self.inode(path).unwrap() = Inode { durable_length: bytes.len(), bytes, before: BTreeMap::new() };
        self.sync_names(|named| named == path);
    }

    /// Removes a file, durably.
    pub fn remove(&mut self, path: &Path) {
        self.name(Naming { source: Some(path.into()), target: None });
        self.sync_names(|named| named == path);
    }

    /// Counts round the end of the file.
    pub fn flip_bit(&mut self, path: &Path, bit: u64) {
        let bytes = &mut self.inode(path).unwrap().bytes;
        if let Some(index) = (bit as usize / 8).checked_rem(bytes.len()) {
            bytes[index] ^= 1 << (bit % 8);
        }
    }

    fn inode(&mut self, path: &Path) -> Result<&mut Inode, Fault> {
        self.names.get(path).and_then(|number| self.inodes.get_mut(number)).map(Arc::make_mut).ok_or(Fault::ABSENT)
    }

    fn create(&mut self, path: &Path) {
        if !self.names.contains_key(path) {
            self.inodes_count += 1;
            self.inodes.insert(self.inodes_count, Arc::default());
            self.name(Naming { source: None, target: Some((path.into(), self.inodes_count)) });
        }
    }

    fn grow(&mut self, path: &Path, length: usize) -> Result<(), Fault> {
        let more = length.saturating_sub(self.size(path)? as usize);
        if more > 0 && self.used_bytes() + more as u64 > self.capacity_bytes {
            return Err(Fault::FULL);
        }
        self.inode(path)?.bytes.extend_from_slice(&vec![0; more]);
        Ok(())
    }

    fn write(&mut self, path: &Path, offset: usize, bytes: &[u8], sync: bool) -> Result<usize, Fault> {
        assert!([offset, bytes.len(), bytes.as_ptr().addr()].iter().all(|number| number.is_multiple_of(SECTOR_BYTES)));
        self.grow(path, offset + bytes.len())?;
        let fails = strikes(&mut self.failing_writes);
        let is_cut = fails || strikes(&mut self.short_writes);
        let length = if is_cut { bytes.len() / SECTOR_BYTES / 2 * SECTOR_BYTES } else { bytes.len() };
        let inode = self.inode(path)?;
        for start in (offset..offset + length).step_by(SECTOR_BYTES) {
            inode.before.entry(start).or_insert_with(|| inode.bytes[start..start + SECTOR_BYTES].to_vec());
        }
        inode.bytes[offset..offset + length].copy_from_slice(&bytes[..length]);
        if sync && !is_cut {
            self.sync(path, offset..offset + length)?;
        }
        if fails { Err(Fault::IO) } else { Ok(length) }
    }

    fn sync(&mut self, path: &Path, range: Range<usize>) -> Result<(), Fault> {
        let fails = strikes(&mut self.failing_syncs);
        let inode = self.inode(path)?;
        if fails {
            inode.revert();
            return Err(Fault::IO);
        }
        inode.before.retain(|start, _| !range.contains(start));
        inode.durable_length = inode.durable_length.max(range.end.min(inode.bytes.len()));
        Ok(())
    }

    fn name(&mut self, naming: Naming) {
        naming.apply(&mut self.names);
        self.unsynced_names.push(naming);
    }

    fn sync_names(&mut self, is_meant: impl Fn(&Path) -> bool) {
        for naming in std::mem::take(&mut self.unsynced_names) {
            if naming.source.iter().chain(naming.target.iter().map(|(path, _)| path)).any(|path| is_meant(path)) {
                naming.apply(&mut self.durable_names);
            } else {
                self.unsynced_names.push(naming);
            }
        }
        if self.unsynced_names.is_empty() {
            let named: BTreeSet<u64> = self.names.values().chain(self.durable_names.values()).copied().collect();
            self.inodes.retain(|number, _| named.contains(number));
        }
    }
}

impl Source for SimulatedDisk {
    fn list(&mut self, folder: &Path) -> Result<Vec<String>, Fault> {
        let paths = self.names.keys().filter(|path| folder_of(path) == folder);
        Ok(paths.map(|path| path.file_name().unwrap().to_string_lossy().into_owned()).collect())
    }

    fn size(&mut self, path: &Path) -> Result<u64, Fault> {
        self.names.get(path).map(|number| self.inodes[number].bytes.len() as u64).ok_or(Fault::ABSENT)
    }

    fn read(&mut self, path: &Path, offset: u64, target: &mut [u8]) -> Result<usize, Fault> {
        assert!([offset as usize, target.len(), target.as_ptr().addr()].iter().all(|number| number.is_multiple_of(4096)));
        let start = self.size(path)?.min(offset) as usize;
        let rest = &self.content(path)[start..];
        let length = rest.len().min(target.len());
        target[..length].copy_from_slice(&rest[..length]);
        Ok(length)
    }
}

impl Inode {
    fn revert(&mut self) {
        for (start, sector) in std::mem::take(&mut self.before) {
            self.bytes[start..start + SECTOR_BYTES].copy_from_slice(&sector);
        }
    }
}

impl Naming {
    fn apply(&self, names: &mut BTreeMap<PathBuf, u64>) {
        if let Some(source) = &self.source {
            names.remove(source);
        }
        names.extend(self.target.clone());
    }
}

fn folder_of(path: &Path) -> &Path {
    path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Uses up one of a number of planned faults.
fn strikes(count: &mut u32) -> bool {
    std::mem::replace(count, count.saturating_sub(1)) > 0
}
