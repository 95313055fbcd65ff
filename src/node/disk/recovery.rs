//! The start on a data folder, before any socket listens.
//!
//! | the folder holds | the node keeps a log | it keeps none |
//! |---|---|---|
//! | a log of the same layout | load, go on with it | load, replace it by a snapshot |
//! | a log of another layout, or a damaged one with `--allow_loss`, or one whose flash files are lost | load, new generation | the same |
//! | a snapshot | load, new generation | load |
//!
//! No item file changes before all cores have loaded, and old files go only after `state` names new ones. So a start may be cut anywhere.
//!
//! Lives here: this order. Not here: reading (`loading`), folders that are refused unread (`folder`).

use std::path::Path;
use std::sync::{Arc, Mutex};

use super::loading::{self, CoreLoad};
use super::state::{Layout, Membership, ORDERED_FOLDER, State};
use super::{Keeper, MemoryFile, Stage, folder, logging, snapshots, tier, voter};
use crate::call::databases::Databases;
use crate::disk::{Log, Trouble};
use crate::membership::table;
use crate::node::options::{Config, Durability};
use crate::node::ring::{self, RingPlan};
use crate::runtime::core::Core;
use crate::shard::Disk;
use crate::sync::lock;

/// The checks of the folder that can be made while another process holds it.
pub fn check(config: &Config) -> Result<(), String> {
    let Config { options, disk, .. } = config;
    let Some(path) = &options.data_dir else { return Ok(()) };
    let Some(state) = State::read(path)? else {
        return if disk.durability == Durability::None { Ok(()) } else { folder::check_new(path, config) };
    };
    // The default id holds the port, which may be known only later.
    if !disk.adopts && options.addresses.iter().all(|address| address.port() != 0) {
        let node = ring::own_id(options).map_err(|error| error.0)?;
        if !folder::has_moved(path, &state, &node, config) {
            folder::check_owner(path, &state, &node, &options.cluster_name)?;
        }
    }
    check_mode(path, &state, config)
}

/// Decides whether the node keeps a log.
pub(super) fn choose_mode(keeper: &mut Keeper) -> Result<(), String> {
    keeper.logging.is_on = keeper.config.disk.durability.has_log();
    let Some(folder) = &keeper.folder else { return Ok(()) };
    check_mode(&folder.path, &folder.state, &keeper.config)?;
    if let Some(fsync) = folder.state.log.as_ref().and_then(|log| log.ordered).filter(|_| !keeper.logging.is_on) {
        log::warn!("the log that a client has turned on is continued; `CONFIG SET appendonly no` ends it");
        (keeper.logging.is_on, keeper.handle.published.node().settings.fsync) = (true, fsync);
    }
    // Otherwise every later start would go back to this one snapshot.
    if !keeper.logging.is_on && !keeper.saving.is_on && folder.state.snapshot.is_some() && folder.state.cold_reason.is_none() {
        log::warn!(
            "--data_dir holds a snapshot: it is loaded, and renewed at the stop; `--durability snapshot` adds a schedule"
        );
        keeper.saving.is_on = true;
    }
    Ok(())
}

/// Loads the items and opens the logs.
pub fn recover(
    keeper: &mut Keeper,
    stage: &Stage,
    databases: &'static Databases,
    plan: Option<&RingPlan>,
) -> Result<(), String> {
    (keeper.databases, keeper.membership) = (databases, Membership::of(plan));
    if let Some(path) = keeper.config.disk.memory_file.clone() {
        keeper.memory_file = Some(MemoryFile::load(&path, keeper, stage, plan)?);
    } else if keeper.folder.is_some() {
        let own = plan.and_then(|plan| plan.begun.as_ref()).and_then(|begun| begun.table.get(begun.me.as_str()));
        let (is_joining, allows_loss) =
            (own.is_some_and(|own| own.state == table::State::Joining), keeper.config.disk.allows_loss);
        keeper.claim()?.enter(Membership::of(plan), is_joining, allows_loss)?;
        recover_folder(keeper, stage)?;
    }
    let published = keeper.handle.published.clone();
    stage.run(move |core| {
        published.update_from(core);
        Ok(())
    })?;
    let changes_count = keeper.handle.published.changes_count();
    let mut node = keeper.handle.published.node();
    (node.loading_since, node.saved_changes_count) = (None, changes_count);
    Ok(())
}

fn recover_folder(keeper: &mut Keeper, stage: &Stage) -> Result<(), String> {
    if keeper.claim()?.state.log.is_none() {
        // A new member has just moved its log aside.
        tier::begin(keeper)?;
    }
    let loads = load_folder(keeper, stage)?;
    // Cleaning would reuse the damaged files, and until then every start would need the option.
    let has_lost = keeper.config.disk.allows_loss && keeper.handle.published.node().recovery.damaged_bytes > 0;
    if has_lost {
        log::warn!("the damaged files are kept in {}", keeper.claim()?.keep_damaged()?.display());
    }
    // Writes the owner. Files that a crash has left must go before their numbers are used again.
    let flash = keeper.flash.clone();
    keeper.commit(|state| tier::note_unused(flash.as_deref(), state))?;
    keeper.sweep()?;
    tier::record(keeper, keeper.logging.is_on)?;
    let is_intact = !has_lost && keeper.tiering.loss.is_none();
    match (keeper.claim()?.state.log.clone(), keeper.logging.is_on) {
        (Some(log), true) if log.layout == keeper.layout() && is_intact => resume_log(keeper, stage, log.number, loads)?,
        (log, true) => {
            let is_alike_but_for_cores = |former: &Layout| *former == Layout { cores: former.cores, ..keeper.layout() };
            let former_cores = log
                .map(|log| log.layout)
                .filter(|former| is_intact && is_alike_but_for_cores(former))
                .map(|former| former.cores);
            create_log(keeper, stage, former_cores).inspect_err(|_| sweep_failure(keeper))?;
        }
        (Some(_), false) => {
            snapshots::save_now(keeper, stage).inspect_err(|_| sweep_failure(keeper))?;
            keeper.commit(|state| state.log = None)?;
        }
        (None, false) if has_lost => snapshots::save_now(keeper, stage).inspect_err(|_| sweep_failure(keeper))?,
        (None, false) => {}
    }
    keeper.sweep()?;
    tier::renew(keeper)?;
    let is_short = logging::open_reserve(keeper);
    let restrict = move |core: &mut Core| {
        core.disk().into_iter().for_each(|(disk, shard)| disk.take_only_deletes(shard, is_short));
        Ok(())
    };
    stage.run(restrict).map(drop)
}

/// Gives back the space of an attempt that has filled the disk.
fn sweep_failure(keeper: &mut Keeper) {
    keeper.wants_sweep = true;
    _ = keeper.sweep();
}

fn load_folder(keeper: &mut Keeper, stage: &Stage) -> Result<Vec<CoreLoad>, String> {
    let folder = keeper.claim()?;
    let (path, state) = (folder.path.clone(), folder.state.clone());
    if let Some(snapshot) = &state.snapshot {
        keeper.handle.published.node().snapshots.last_unix_s = snapshot.unix_s;
    }
    match (state.log, state.snapshot, state.cold_reason) {
        (Some(log), ..) => {
            let log = log.cut_at_epoch(&path);
            let (read, spare) = (log.clone(), tier::SpareRegions::of(keeper, &log));
            let loads = loading::load(keeper, stage, &log.layout, spare, move |core| read.open(&path, core))?;
            tier::check_newest(keeper, stage)?;
            // A full disk does not stop the start.
            _ = keeper.commit(|state| state.log = Some(log));
            Ok(loads)
        }
        (None, Some(snapshot), None) => {
            loading::load(keeper, stage, &snapshot.layout.clone(), None, move |core| snapshot.open(&path, core))
        }
        (None, _, reason) => {
            reason.iter().for_each(|reason| log::warn!("the cache starts empty: {reason}"));
            keeper.handle.published.node().recovery.cold_reason = reason.or_else(|| Some("the folder held no items".into()));
            Ok(Vec::new())
        }
    }
}

fn resume_log(keeper: &mut Keeper, stage: &Stage, generation: u32, loads: Vec<CoreLoad>) -> Result<(), String> {
    let plan = logging::plan_log(keeper, generation)?;
    let loads: Arc<[_]> = loads.into_iter().map(|load| Mutex::new(Some(load))).collect();
    stage.run(move |core| {
        let shard = &mut core.context.shard;
        let CoreLoad { loaded, parts } = lock(&loads[usize::from(shard.id.0)]).take().expect("a core runs a step once");
        let log = Log::resume(plan.options(shard), &parts[0].1);
        let disk = Disk::resume(shard, log, plan.syncing, loaded);
        plan.attach(core, disk);
        match (settle(core), core.disk()) {
            // The node starts as it would have gone on running: it serves reads, and refuses writes.
            (Err(Trouble::Full { .. }), Some((disk, shard))) => disk.show_loaded(shard),
            (settled, _) => settled.map_err(|trouble| trouble.to_string())?,
        }
        Ok(())
    })?;
    logging::name_log(keeper, generation)
}

/// Writes all items to a new log. `former_cores` wrote the log that it replaces, if their number is the reason.
fn create_log(keeper: &mut Keeper, stage: &Stage, former_cores: Option<u16>) -> Result<(), String> {
    let generation = keeper.claim()?.next_number();
    let plan = logging::plan_log(keeper, generation)?;
    stage.run(move |core| {
        let disk = plan.create(&mut core.context.shard);
        plan.attach(core, disk);
        settle(core).map_err(|trouble| match (&trouble, former_cores) {
            (Trouble::Full { .. }, Some(cores)) => {
                format!("{trouble}, or start with --cores {cores} as before, which needs no new log")
            }
            _ => trouble.to_string(),
        })
    })?;
    logging::name_log(keeper, generation)
}

/// Refuses options with which the folder's items would be ignored.
fn check_mode(path: &Path, state: &State, config: &Config) -> Result<(), String> {
    let (place, disk) = (path.display(), &config.disk);
    let had_ordered = || path.join(voter::MARK_NAME).exists() || path.join(ORDERED_FOLDER).join(voter::FILE_NAME).exists();
    if config.ordered.keys.numbers().next() == Some(0) && state.has_items() && !had_ordered() {
        return Err(format!(
            "--data_dir {place} holds items, which an ordered database 0 would hide; move them to another folder with `pbcache export` and `pbcache import`."
        ));
    }
    super::state::check_placement(state.placement()).map_err(|fault| format!("--data_dir {place} {fault}."))?;
    if disk.memory_file.is_some() && state.has_items() {
        return Err(format!(
            "--data_dir {place} holds items, which --memory_file would ignore; give --durability instead, or another folder."
        ));
    }
    if disk.durability == Durability::None && state.log.as_ref().is_some_and(|log| log.ordered.is_none()) {
        return Err(format!(
            "--data_dir {place} holds a log, which --durability none would ignore; give --durability everysec, always or snapshot, or another folder."
        ));
    }
    Ok(())
}

/// Drives a core's log until all of it is durable.
fn settle(core: &mut Core) -> Result<(), Trouble> {
    let mut trouble = None;
    core.run_disk(|disk, shard| {
        trouble = disk.storage().trouble().cloned();
        trouble.is_some() || (disk.is_settled(shard) && disk.storage().is_settled())
    });
    trouble.map_or(Ok(()), Err)
}
