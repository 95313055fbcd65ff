//! A simulated disk for each node, with the real log on it.
//!
//! With `always` the disk answers before anything leaves a core, which stands for the runtime's holding of answers. With `everysec` it
//! answers at the node's tick, so a crash loses the last writes.
//!
//! Lives here: writing, and starts with and without a disk. Not here: the disk's faults (`disk`), the stories (`stop::power`).

use std::collections::BTreeMap;
use std::path::Path;

use pbcache::call::databases::Databases;
use pbcache::cluster::Restored;
use pbcache::engine::Mode;
use pbcache::shard::{Disk, Loader, Shard};
use pbcache::storage::{Log, LogOptions, Origin, Reader, Syncing};

use super::World;
use super::flash::FlashFile;
use crate::disk::{SimulatedDisk, small_options};
use crate::features::saved;

/// The data folder of a node.
#[derive(Clone)]
pub struct Folder {
    pub device: SimulatedDisk,
    syncing: Syncing,
    generation: u32,
    /// Of that generation; 0 while the folder is empty.
    cores: u16,
}

impl Folder {
    pub fn new(syncing: Syncing, seed: u64) -> Self {
        Self { device: SimulatedDisk::new(seed), syncing, generation: 0, cores: 0 }
    }

    fn options(&self, core: u16, buckets: u32, seed: u64) -> LogOptions {
        let mut options =
            small_options(Origin { generation: self.generation, core, cores: self.cores, buckets }, self.syncing, seed);
        options.disk_bytes = 256 << 20;
        options
    }
}

/// The folder of a node, and the logs of its cores.
pub struct Disks {
    pub folder: Folder,
    pub logs: Vec<Disk>,
}

/// The options with which nodes join a ring of member tables, and come back to it.
#[derive(Default)]
pub struct Outfit {
    databases: Option<&'static Databases>,
    /// By node; one that is not listed has no disk.
    pub syncing: Vec<Option<Syncing>>,
    /// Keys with `u` in front are written to an upstream.
    pub saving: Option<Mode>,
    /// A node with a backup starts from that, and not from its own folder.
    pub backups: BTreeMap<usize, Folder>,
    /// By node; one that is not listed has no flash tier.
    pub flash: BTreeMap<usize, FlashFile>,
}

impl Outfit {
    pub(super) fn databases(&self) -> &'static Databases {
        self.databases.unwrap_or(Databases::plain())
    }
}

impl World {
    /// Gives a node that has served nobody yet its outfit.
    pub fn furnish(&mut self, node: usize) {
        let syncing = self.outfit.syncing.get(node).copied().flatten();
        match syncing.map(|syncing| Folder::new(syncing, self.random.draw())) {
            Some(folder) => self.start_equipped(node, folder, self.equipment()),
            None => {
                let equip = self.equipment();
                self.nodes[node].cores.iter_mut().for_each(equip);
                self.attach_flash(node, false);
                self.open_flash(node);
            }
        }
    }

    /// Starts a node that died: from its backup, from its folder after a loss of power, or empty.
    pub fn revive(&mut self, node: usize) {
        let own = self.nodes[node].disks.take().map(|disks| disks.folder);
        let Some(mut folder) = self.outfit.backups.remove(&node).or(own) else {
            self.restart(node);
            return self.furnish(node);
        };
        folder.device.lose_power();
        self.start_equipped(node, folder, self.equipment());
    }

    /// Whether a node would start with every write that it has acknowledged.
    pub fn keeps_all(&self, node: usize) -> bool {
        self.outfit.syncing.get(node) == Some(&Some(Syncing::Always)) && !self.outfit.backups.contains_key(&node)
    }

    fn equipment(&self) -> impl Fn(&mut Shard) + use<> {
        let saving = self.outfit.saving;
        move |shard| saving.into_iter().for_each(|mode| saved::equip(mode)(shard))
    }

    /// Ends a core's turn of its log, if it has one.
    pub(super) fn write_log(&mut self, node: usize, core: usize, is_tick: bool) {
        let (now, at) = (self.clock(node), self.moment());
        let node = &mut self.nodes[node];
        let Some(Disks { folder, logs }) = node.disks.as_mut().filter(|_| node.alive) else { return };
        let (log, shard) = (&mut logs[core], &mut node.cores[core]);
        let mut has_more = log.end_turn(shard, now, at);
        if !is_tick && folder.syncing != Syncing::Always {
            return;
        }
        for _ in 0..STEPS_MAX {
            match log.poll(at) {
                Some(mut ask) => {
                    let result = folder.device.obey(&mut ask);
                    log.told(shard, ask, result, at);
                }
                None if has_more => {}
                None => return,
            }
            has_more = log.end_turn(shard, now, at);
        }
        panic!("a log does not come to rest");
    }

    /// All nodes have these databases, also after a restart.
    pub fn keep(&mut self, databases: &'static Databases) {
        self.outfit.databases = Some(databases);
        self.nodes.iter_mut().flat_map(|node| &mut node.cores).for_each(|shard| shard.engine.number(databases));
    }

    /// A node dies, and its disk loses some of the blocks that were not synced.
    pub fn cut_power(&mut self, node: usize) -> Folder {
        self.crash(node);
        let mut folder = self.nodes[node].disks.take().expect("the node has a disk").folder;
        folder.device.lose_power();
        folder
    }

    /// Starts a node from a folder, as `node::disk` does.
    pub fn start_from(&mut self, node: usize, folder: Folder) {
        self.start_equipped(node, folder, |_| {});
    }

    /// The same, where the shards are told something before they load.
    pub fn start_equipped(&mut self, node: usize, mut folder: Folder, equip: impl Fn(&mut Shard)) {
        self.restart(node);
        self.nodes[node].cores.iter_mut().for_each(equip);
        self.attach_flash(node, true);
        let (now, restored, mut logs) = (self.clock(node), Restored::default(), Vec::new());
        let (generation, former_cores, cores) = (folder.generation, folder.cores, self.plan.cores[node]);
        let resumes = former_cores == cores;
        (folder.generation, folder.cores) = (generation + u32::from(!resumes), cores);
        for (core, shard) in (0..).zip(&mut self.nodes[node].cores) {
            shard.cluster = shard.cluster.take().map(|cluster| Box::new(cluster.with_restored(restored.clone())));
            let (mut loader, mut recovered) = (Loader::new(&[]), None);
            for former in (0..former_cores).filter(|&former| !resumes || former == core) {
                let mut reader = Reader::log(&mut folder.device, Path::new("log"), generation, former).unwrap();
                loader.begin(shard, reader.origin(), now);
                while let Some(records) = reader.next(&mut folder.device).unwrap() {
                    loader.load(shard, records, now).unwrap();
                }
                loader.end(shard, recovered.insert(reader.finish()), now);
            }
            let (loaded, options) =
                (loader.finish(shard, now).unwrap(), folder.options(core, self.plan.buckets, self.random.draw()));
            logs.push(match recovered.filter(|_| resumes) {
                Some(recovered) => Disk::resume(shard, Log::resume(options, &recovered), folder.syncing, loaded),
                None => Disk::new(shard, Log::create(options), folder.syncing),
            });
        }
        self.nodes[node].disks = Some(Disks { folder, logs });
        self.open_flash(node);
        self.sync_logs(node);
    }

    /// Everything that a node has is on its disk.
    pub fn sync_logs(&mut self, node: usize) {
        for core in 0..self.nodes[node].cores.len() {
            self.nodes[node].cores[core].engine.want_sync();
            self.write_log(node, core, true);
        }
    }
}

/// Steps of a log at one moment, beyond which it is taken to loop.
const STEPS_MAX: usize = 1_000_000;
