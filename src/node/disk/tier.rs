//! Orders the steps of the flash files around a load.
//!
//! ```text
//!   no stubs are saved   lock -> new identity -> open the regions -> load, and spill -> `record` -> open the log
//!   stubs are saved      lock -> load -> open the log, replace it, or clear the memory file -> `renew` -> open the regions
//! ```
//!
//! So no region of a saved stub is written while no journal is open, and a start that is refused changes no value. A load that lacks
//! memory gets the other regions early: see [`SpareRegions`].
//!
//! Lives here: this order. Not here: the files, and the reasons to refuse them (`node::flash`).

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use super::state::{Generation, State};
use super::{Keeper, MemoryFile, Stage, folder, loading};
use crate::disk::Record;
use crate::engine::flash::Stub;
use crate::node::flash::{self, Flash, Past, SavedTier};
use crate::node::options::Config;
use crate::runtime::os::flash_files::Tier;

/// The keeper's knowledge of the flash files.
#[derive(Default)]
pub(super) struct Tiering {
    /// The identity of the files, once this start has given them one.
    identity: Option<u64>,
    /// Why the start leaves out some cold values.
    pub loss: Option<String>,
}

/// The regions in which no record of a log has a value. Finding them takes one more pass over all logs.
pub(super) struct SpareRegions {
    flash: Arc<Flash>,
    saved: SavedTier,
    log: Generation,
    data_dir: PathBuf,
    opened: OnceLock<Result<(), String>>,
}

impl SpareRegions {
    /// `None` unless the folder's log has stubs.
    pub fn of(keeper: &Keeper, log: &Generation) -> Option<Self> {
        let (flash, folder) = (keeper.flash.clone().filter(|_| keeper.tiering.identity.is_none())?, keeper.folder.as_ref()?);
        let (saved, data_dir) = (folder.state.flash.clone()?, folder.path.clone());
        Some(Self { flash, saved, log: log.clone(), data_dir, opened: OnceLock::new() })
    }

    /// Lets the cores spill into these regions. The first core that calls finds them, and the others wait for it.
    pub fn open(&self) -> Result<(), String> {
        self.opened.get_or_init(|| self.find().map(|spare| self.flash.regions().open_early(spare))).clone()
    }

    fn find(&self) -> Result<Vec<u32>, String> {
        let regions = self.flash.regions();
        // `state` must name a file before the log gets a stub of it.
        let mut is_spare: Vec<bool> =
            (0..regions.count()).map(|region| self.saved.has_region(regions.address_of(region))).collect();
        for core in 0..self.log.layout.cores {
            let (mut files, mut reader) = self.log.open(&self.data_dir, core)?;
            while let Some(records) = reader.next(&mut files).map_err(|error| error.to_string())? {
                for record in records {
                    if let Record::Stub { replica, .. } = record
                        && let Some(region) = Stub::of_value(replica.value).and_then(|stub| regions.region_of(&stub))
                    {
                        is_spare[region as usize] = false;
                    }
                }
            }
        }
        Ok((0..regions.count()).filter(|region| is_spare[*region as usize]).collect())
    }
}

/// The checks of the flash files that can be made while another process holds them.
pub(in crate::node) fn check_flash(config: &Config) -> Result<(), String> {
    let state = match config.options.data_dir.as_deref().map(State::read) {
        Some(Err(sentence)) if !config.flash.files.is_empty() => return Err(sentence),
        state => state.and_then(Result::ok).flatten(),
    };
    let label = config.memory_file().and_then(MemoryFile::saved_tier);
    flash::check(config, past(state.as_ref(), label.as_ref())).map(drop)
}

/// A memory file's label wins: a folder beside such a file has no items.
fn past<'a>(state: Option<&'a State>, label: Option<&'a SavedTier>) -> Past<'a> {
    let saved = label.or(state.and_then(|state| state.flash.as_ref()));
    Past { saved, has_stubs: label.is_some() || (saved.is_some() && state.is_some_and(|state| state.log.is_some())) }
}

/// Locks the files of `--flash`, and returns the cores' part of them.
pub(in crate::node) fn open_flash(keeper: &mut Keeper) -> Result<Option<Tier>, String> {
    let config = &keeper.config;
    let label = config.memory_file().and_then(MemoryFile::saved_tier);
    let past = past(keeper.folder.as_ref().map(|folder| &folder.state), label.as_ref());
    keeper.tiering.loss = flash::check(config, past)?;
    let has_file = |path: &&Path| config.flash.files.iter().any(|file| flash::is_in(&file.path, Some(path)));
    if let Some(path) = config.options.data_dir.as_deref().filter(has_file) {
        std::path::absolute(path).and_then(|path| folder::make(&path)).map_err(|error| folder::unwritable(path, &error))?;
    }
    keeper.flash = Flash::open(config, past)?.map(Arc::new);
    if !past.has_stubs {
        begin(keeper)?;
    }
    Ok(keeper.flash.as_ref().map(|flash| flash.tier(&keeper.config)))
}

/// Refuses an earlier copy of a store's files from the same run, which has their identity. Renewing that would lock the right files out.
pub(super) fn check_newest(keeper: &Keeper, stage: &Stage) -> Result<(), String> {
    if keeper.flash.is_none() || !loading::must_lose_nothing(keeper) || keeper.config.disk.allows_loss {
        return Ok(());
    }
    stage.run(|core| if core.context.shard.engine.lacks_newest_values() { Err(OUTDATED.into()) } else { Ok(()) }).map(drop)
}

/// Gives the files an identity that nothing saved has, and opens the regions. Does nothing if this start has done so.
pub(super) fn begin(keeper: &mut Keeper) -> Result<(), String> {
    let Some(flash) = keeper.flash.as_ref().filter(|_| keeper.tiering.identity.is_none()) else { return Ok(()) };
    let identity = super::seed();
    flash.stamp(identity, false)?;
    keeper.tiering.identity = Some(identity);
    flash.open_regions();
    Ok(())
}

/// The record of the files; `None` without any, and until they have their new identity.
pub(super) fn saved(keeper: &Keeper) -> Option<SavedTier> {
    Some(keeper.flash.as_ref()?.saved(keeper.tiering.identity?, loading::must_lose_nothing(keeper)))
}

/// Names the files in `state`, before a log gets a stub of them. Does nothing until they have their new identity.
pub(super) fn record(keeper: &mut Keeper, has_log: bool) -> Result<(), String> {
    let Some((saved, flash)) = saved(keeper).zip(keeper.flash.clone()) else { return Ok(()) };
    let (identity, is_precious) = (saved.identity, saved.is_precious && has_log);
    keeper.commit(|state| state.flash = Some(saved))?;
    flash.stamp(identity, is_precious)
}

/// Renews the identity of files whose stubs were loaded, and opens the regions. The log has no stub of a lost file any more.
pub(super) fn renew(keeper: &mut Keeper) -> Result<(), String> {
    let Some(flash) = keeper.flash.clone() else { return keeper.commit(|state| state.flash = None) };
    let Some(mut old) = keeper.claim()?.state.flash.clone().filter(|_| keeper.tiering.identity.is_none()) else {
        return Ok(());
    };
    // Some heads may have the identity of a start that was cut.
    let identity = *old.next.get_or_insert_with(super::seed);
    let new = flash.saved(identity, loading::must_lose_nothing(keeper));
    old.restrict_to(&new);
    keeper.commit(|state| state.flash = Some(old))?;
    flash.stamp(identity, new.is_precious && keeper.logging.is_on)?;
    keeper.commit(|state| state.flash = Some(new))?;
    keeper.tiering.identity = Some(identity);
    flash.open_regions();
    Ok(())
}

/// Marks the files without values at a stop, so that the next start can do without them. After a load, which may have spilled into
/// them, it clears the marks of the files that the start has.
pub(super) fn note_unused(flash: Option<&Flash>, state: &mut State) {
    let Some((flash, saved)) = flash.zip(state.flash.as_mut()) else { return };
    for file in saved.files.iter_mut().filter(|file| flash.has_file(file.number)) {
        file.is_unused = flash.regions().is_file_unused(file.number.into());
    }
}

const OUTDATED: &str = "--flash lacks the newest values of the log, so it is an earlier copy or damaged; \
    give the files as the last run has left them, restore a backup, or start with --allow_loss.";
