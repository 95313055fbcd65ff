//! Reading items into the cores, with progress.
//!
//! All cores load at once. Each reads the files of the old cores whose keys it may own now.
//!
//! Lives here: which core reads which file, progress, the report. Not here: which files count (`recovery`), records (`shard::Loader`).

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Instant;

use super::state::Layout;
use super::status::{Loading, Published, Recovered};
use super::tier::SpareRegions;
use super::{Fsync, Keeper, Stage, numbers};
use crate::disk::{self, Reader, Source};
use crate::key;
use crate::logging::event;
use crate::node::control::units;
use crate::node::start::{signals, supervisor};
use crate::runtime::core::upstream_writes::printable;
use crate::runtime::os::clock::unix_ms;
use crate::shard::{Loaded, Loader, Shard};
use crate::time::Timestamp;

/// The result of one core.
pub(super) struct CoreLoad {
    pub loaded: Loaded,
    /// By old core.
    pub parts: Vec<(u16, disk::Recovered)>,
}

/// One load of all cores.
struct Load<O> {
    /// Opens the files of an old core.
    open: O,
    old: Layout,
    new: Layout,
    moves: Vec<(u8, u8)>,
    skips_stubs: bool,
    spare: Option<SpareRegions>,
    published: Arc<Published>,
    /// A core has failed or a signal has come, so the others need not go on.
    is_cancelled: AtomicBool,
}

/// Restores the numbers of the databases and loads the items. `open` gives the reader of one old core.
pub(super) fn load<S: Source>(
    keeper: &Keeper,
    stage: &Stage,
    old: &Layout,
    spare: Option<SpareRegions>,
    open: impl Fn(u16) -> Result<(S, Reader), String> + Send + Sync + 'static,
) -> Result<Vec<CoreLoad>, String> {
    let (published, started) = (&keeper.handle.published, Instant::now());
    published.node().loading_since = Some(started);
    let moves = numbers::restore(keeper.databases, &old.places);
    let (old, new) = (old.clone(), keeper.layout());
    let skips_stubs = keeper.tiering.loss.is_some();
    let load =
        Arc::new(Load { open, old, new, moves, skips_stubs, spare, published: published.clone(), is_cancelled: false.into() });
    let (of_cores, mut looks_count) = (load.clone(), 0u64);
    let is_embedded = keeper.config.is_embedded;
    let mut watch = || {
        load.is_cancelled.fetch_or(signals::is_pending(), Relaxed);
        let text = progress(&published.loading().unwrap_or_default());
        if !is_embedded {
            supervisor::status(&text);
        }
        if looks_count.is_multiple_of(LOOKS_PER_LINE) {
            event!("{text}");
        }
        looks_count += 1;
    };
    let loads = stage.run_watched(
        move |core| of_cores.fill(&mut core.context.shard).inspect_err(|_| of_cores.is_cancelled.store(true, Relaxed)),
        &mut watch,
    )?;
    let loads: Vec<_> =
        loads.into_iter().collect::<Option<_>>().ok_or("a signal has ended this node while it loaded its items.")?;
    if looks_count > 0 && !is_embedded {
        supervisor::status("");
    }
    let recovered = report(&loads, started);
    if let Some(loss) = &keeper.tiering.loss {
        let count = units::grouped(loads.iter().map(|load| load.loaded.skipped_stubs).sum());
        log::warn!("up to {count} items whose values were on flash are dropped: {loss}");
    }
    if recovered.damaged_bytes > 0 {
        let cut_keys = name_keys(loads.iter().flat_map(|load| &load.loaded.cut_keys))
            .inspect(|keys| log::error!("these keys have lost all changes after the damage: {keys}"));
        let also = cut_keys.map(|keys| format!(", and later changes of {keys} build on them")).unwrap_or_default();
        check_loss(keeper, &format!("{} bytes of the saved items are damaged{also}", recovered.damaged_bytes))?;
    }
    published.node().recovery = recovered;
    Ok(loads)
}

/// Whether the options say that this node is more than a cache, whose items may go at any time.
pub(super) fn must_lose_nothing(keeper: &Keeper) -> bool {
    let (config, syncs_each_write) = (&keeper.config, keeper.logging.is_on && keeper.handle.settings().fsync == Fsync::Always);
    let writes_behind = config.upstreams.first_behind().is_some();
    syncs_each_write || writes_behind || config.options.evictions_disabled || keeper.databases.keep_any()
}

/// Ends the start of such a node after damage, unless the operator accepts the loss.
pub(super) fn check_loss(keeper: &Keeper, damage: &str) -> Result<(), String> {
    match must_lose_nothing(keeper) && !keeper.config.disk.allows_loss {
        true => {
            Err(format!("{damage}, so acknowledged writes would be lost; restore a backup, or start once with --allow_loss."))
        }
        false => Ok(()),
    }
}

impl<S: Source, O> Load<O>
where
    O: Fn(u16) -> Result<(S, Reader), String>,
{
    /// `None` if the load is cancelled.
    fn fill(&self, shard: &mut Shard) -> Result<Option<CoreLoad>, String> {
        let now = || Timestamp { unix_ms: unix_ms() };
        let (mut loader, mut parts, mut before_bytes) = (Loader::new(&self.moves), Vec::new(), 0);
        if self.skips_stubs {
            loader.skip_stubs();
        }
        let old_cores = old_cores(&self.old, &self.new, shard.id.0);
        for old_core in old_cores.clone() {
            let (mut source, mut reader) = (self.open)(old_core)?;
            let origin = reader.origin();
            self.old.check_origin(origin, old_core)?;
            loader.begin(shard, origin, now());
            while reader.has_more(&mut source).map_err(|error| error.to_string())? {
                if reader.has_met_damage() {
                    loader.note_damage();
                }
                let Some(records) = reader.next(&mut source).map_err(|error| error.to_string())? else { break };
                loader.load(shard, records, now()).map_err(|error| error.to_string())?;
                if let Some(spare) = self.spare.as_ref().filter(|_| shard.engine.needs_regions_early()) {
                    spare.open()?;
                }
                if self.is_cancelled.load(Relaxed) {
                    return Ok(None);
                }
                let (read_bytes, part_bytes) = reader.progress();
                let total_bytes = before_bytes + part_bytes * u64::from(old_cores.end() - old_core + 1);
                let (read_bytes, items) = (before_bytes + read_bytes, shard.engine.statistics().items_count);
                shard.engine.presize_index(read_bytes, total_bytes);
                self.published.core(shard).loading = Loading { read_bytes, total_bytes, items, elapsed_ms: 0 };
            }
            before_bytes += reader.progress().1;
            let recovered = reader.finish();
            loader.end(shard, &recovered, now());
            parts.push((old_core, recovered));
        }
        let loaded = loader.finish(shard, now()).map_err(|error| error.to_string())?;
        self.published.update(None, shard);
        Ok(Some(CoreLoad { loaded, parts }))
    }
}

/// The old cores whose files may hold keys of this core.
pub(super) fn old_cores(old: &Layout, new: &Layout, core: u16) -> RangeInclusive<u16> {
    if old == new {
        return core..=core;
    }
    let first_bucket = |core: u16| (u64::from(core) * u64::from(new.buckets)).div_ceil(new.cores.into()) as u32;
    let (first, end) = (first_bucket(core), first_bucket(core + 1));
    if old.places != new.places || old.buckets != new.buckets || first == end {
        return 0..=old.cores - 1;
    }
    key::core_of(first, old.buckets, old.cores)..=key::core_of(end - 1, old.buckets, old.cores)
}

fn progress(loading: &Loading) -> String {
    let [read, total] = [loading.read_bytes, loading.total_bytes].map(|bytes| units::bytes(bytes as f64));
    format!("loading: {read} of {total}, {} items", units::grouped(loading.items))
}

/// The first of some stored keys, as a part of a sentence. `None` if there are none.
pub(in crate::node) fn name_keys(mut keys: impl Iterator<Item = impl AsRef<[u8]>>) -> Option<String> {
    let names: Vec<String> =
        keys.by_ref().take(NAMED_KEYS_MAX).map(|key| format!("'{}'", printable(key::database_of(key.as_ref()).1))).collect();
    let more = if keys.next().is_some() { " and more" } else { "" };
    (!names.is_empty()).then(|| format!("{}{more}", names.join(", ")))
}

/// Logs the result.
fn report(loads: &[CoreLoad], started: Instant) -> Recovered {
    // Several cores may have read the same files.
    let parts: BTreeMap<_, _> = loads.iter().flat_map(|load| &load.parts).map(|(core, part)| (core, part)).collect();
    let sum = |figure: fn(&disk::Recovered) -> u64| parts.values().map(|part| figure(part)).sum::<u64>();
    let (items, elapsed) = (loads.iter().map(|load| load.loaded.items).sum(), started.elapsed());
    let (damaged_bytes, torn_bytes) = (sum(|part| part.damaged_bytes), sum(|part| part.torn_bytes));
    let skipped: u64 = loads.iter().map(|load| load.loaded.skipped - load.loaded.skipped_stubs).sum();
    let noun = if items == 1 { "item" } else { "items" };
    event!("loaded {} {noun} in {}", units::grouped(items), units::short_time(elapsed.as_secs_f64()));
    if torn_bytes > 0 {
        log::warn!("the last {torn_bytes} bytes of the log were not written completely, and are ignored");
    }
    if skipped > 0 {
        log::warn!("{skipped} saved items do not fit this node, and are left out; check --memory_size and --max_item_size");
    }
    if damaged_bytes > 0 {
        log::error!(
            "{damaged_bytes} bytes on disk are damaged and were skipped: items may be missing or outdated; check the disk"
        );
    }
    Recovered {
        items,
        bytes: sum(|part| part.read_bytes),
        duration_ms: elapsed.as_millis() as u64,
        damaged_bytes,
        cold_reason: None,
    }
}

/// Progress is looked at each second, and logged this seldom.
const LOOKS_PER_LINE: u64 = 5;
const NAMED_KEYS_MAX: usize = 20;
