//! `--memory_file`: the items move into a file at a graceful stop, and back at the next start.
//!
//! ```text
//!   start    lock -> read the label -> all cores load -> clear the file -> serve
//!   stop     drain -> all cores pour -> sync -> write the label
//! ```
//!
//! The file has a label only between a stop and the next start, so a crash never brings back an item that was deleted.
//!
//! Lives here: this order, and the reasons for an empty start. Not here: the layout (`file`), the way of the bytes (`lanes`).

mod file;
mod lanes;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use self::file::{Head, Lane, StripedFile};
use self::lanes::LaneSource;
use super::state::{Layout, Membership};
use super::{Keeper, Stage, loading, numbers, tier};
use crate::call::databases::Databases;
use crate::cluster::view::View;
use crate::node::control::units;
use crate::node::flash::SavedTier;
use crate::node::options::Options;
use crate::node::ring::{self, RingPlan};
use crate::node::start::StartError;

/// The locked memory file of a node.
pub struct MemoryFile {
    path: PathBuf,
    file: Arc<StripedFile>,
    options: Options,
    databases: &'static Databases,
    member: Member,
    flash: Option<SavedTier>,
}

/// The description of a sealed file, as JSON. The names of the fields are part of the format.
#[derive(Serialize, Deserialize)]
struct Label {
    /// `None` for a node that was alone.
    member: Option<Member>,
    layout: Layout,
    /// Of each core's snapshot, in bytes.
    lengths: Vec<u64>,
    /// The files into which the stubs point.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    flash: Option<SavedTier>,
}

/// The node for which a ring remembers writes and deletes.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Member {
    node: String,
    cluster: String,
    membership: Option<Membership>,
}

impl MemoryFile {
    /// Refuses an unusable file early, while a predecessor may still hold it and serve.
    pub fn check(path: &Path) -> Result<(), StartError> {
        let head = StripedFile::open(path).and_then(|file| file.head());
        head.and_then(|head| check_placement(&head)).map_err(|fault| StartError(sentence(path, &fault)))
    }

    /// The flash files that a sealed file needs.
    pub(super) fn saved_tier(path: &Path) -> Option<SavedTier> {
        let Head::Sealed(label) = StripedFile::open(path).and_then(|file| file.head()).ok()? else { return None };
        serde_json::from_slice::<Label>(&label).ok()?.flash.filter(SavedTier::is_valid)
    }

    /// Locks the file, moves its items into the cores, and leaves it empty.
    pub(super) fn load(path: &Path, keeper: &mut Keeper, stage: &Stage, plan: Option<&RingPlan>) -> Result<Self, String> {
        let (options, databases) = (keeper.config.options.clone(), keeper.databases);
        let node = ring::own_id(&options).map_err(|error| error.0)?;
        let member = Member { node, cluster: options.cluster_name.clone(), membership: Membership::of(plan) };
        let (file, head) = open(path)?;
        check_placement(&head).map_err(|fault| sentence(path, &fault))?;
        let mut this = Self { path: path.into(), file, options, databases, member, flash: None };
        let unwritable =
            |error| sentence(path, &format!("cannot be written: {error}; free some space, or choose another path"));
        match this.examine(head, plan.and_then(|plan| plan.view.as_deref())) {
            Ok((old, mut sources)) => {
                // A load that may end the start must leave the file whole.
                if this.file.is_on_tmpfs() && !loading::must_lose_nothing(keeper) {
                    this.file.unseal().map_err(unwritable)?;
                    this.free_while_reading(&old, &mut sources);
                }
                loading::load(keeper, stage, &old, None, move |core| {
                    sources[usize::from(core)].open().map_err(|error| error.to_string())
                })?;
            }
            Err(reason) => {
                if reason == DAMAGED {
                    loading::check_loss(keeper, reason)?;
                }
                log::warn!("the cache starts empty: {reason}");
                keeper.handle.published.node().recovery.cold_reason = Some(reason.into());
            }
        }
        this.file.clear().map_err(unwritable)?;
        tier::begin(keeper)?;
        this.flash = tier::saved(keeper);
        if let Some(free_bytes) = this.file.free_bytes().filter(|bytes| bytes >> 20 < this.options.memory_mb) {
            let (place, free) = (path.display(), units::bytes(free_bytes as f64));
            log::warn!(
                "--memory_file {place} has room for {free}, less than --memory_size; if the items do not fit at a stop, all are lost"
            );
        }
        Ok(this)
    }

    /// Moves the items of the drained cores into the file, and unlocks it.
    pub fn save(self, stage: &Stage, view: Option<&View>) -> Result<(), String> {
        // Cleaners of /tmp and /dev/shm delete files that have not changed for long.
        let file = if self.file.is_deleted() { open(&self.path)?.0 } else { self.file.clone() };
        self.write(&file, stage, view).map_err(|error| {
            _ = file.clear();
            sentence(
                &self.path,
                &format!("cannot be written, so the next start is empty: {error}; give it as much room as --memory_size"),
            )
        })
    }

    fn write(&self, file: &Arc<StripedFile>, stage: &Stage, view: Option<&View>) -> Result<(), String> {
        file.clear().map_err(|error| error.to_string())?;
        let (target, layout) = (file.clone(), self.layout());
        let lengths = stage.run(move |core| {
            let origin = layout.origin(0, core.id().0);
            // Synced inside the step, during which systemd is asked for time.
            let poured = lanes::pour(&mut core.context.shard, &target, origin);
            poured.and_then(|length| target.sync().map(|()| length)).map_err(|error| error.to_string())
        })?;
        // The layout is taken again: a SWAPDB may have come during the drain.
        let label = serde_json::to_vec(&Label {
            member: self.member_of(view),
            layout: self.layout(),
            lengths,
            flash: self.flash.clone(),
        });
        file.seal(&label.map_err(|error| error.to_string())?).map_err(|error| error.to_string())
    }

    /// The snapshots to load, or the reason for an empty start.
    fn examine(&self, head: Head, view: Option<&View>) -> Result<(Layout, Vec<LaneSource>), &'static str> {
        let Label { member, layout, lengths, .. } = match head {
            Head::New => return Err("the memory file is new"),
            Head::Unsealed => return Err("the last process did not stop gracefully, or could not write the memory file"),
            Head::Damaged => return Err(DAMAGED),
            Head::Sealed(label) => serde_json::from_slice(&label).map_err(|_| DAMAGED)?,
        };
        if member != self.member_of(view) {
            return Err("the memory file is of another node or ring, or this node has joined or left a ring since");
        }
        if !layout.is_valid() || lengths.len() != usize::from(layout.cores) {
            return Err(DAMAGED);
        }
        let source = |(core, length)| {
            let source = LaneSource::new(self.file.clone(), &self.path, Lane { core, cores: layout.cores }, length);
            (length <= self.file.size() && source.open().is_ok()).then_some(source).ok_or(DAMAGED)
        };
        let sources = (0..).zip(lengths).map(source).collect::<Result<_, _>>()?;
        Ok((layout, sources))
    }

    /// Keeps the items from taking their memory twice.
    fn free_while_reading(&self, old: &Layout, sources: &mut [LaneSource]) {
        numbers::restore(self.databases, &old.places);
        let new = self.layout();
        for (old_core, source) in (0..).zip(sources) {
            source.free_behind((0..new.cores).filter(|&core| loading::old_cores(old, &new, core).contains(&old_core)).count());
        }
    }

    fn member_of(&self, view: Option<&View>) -> Option<Member> {
        view?.others().next().map(|_| self.member.clone())
    }

    fn layout(&self) -> Layout {
        Layout::of(&self.options, self.databases)
    }
}

fn check_placement(head: &Head) -> Result<(), String> {
    let Head::Sealed(label) = head else { return Ok(()) };
    super::state::check_placement(serde_json::from_slice::<Label>(label).ok().map(|label| label.layout.placement))
}

fn open(path: &Path) -> Result<(Arc<StripedFile>, Head), String> {
    let file = StripedFile::open(path).map_err(|fault| sentence(path, &fault))?;
    let head = file.lock().and_then(|()| file.head()).map_err(|fault| sentence(path, &fault))?;
    Ok((Arc::new(file), head))
}

fn sentence(path: &Path, fault: &str) -> String {
    format!("--memory_file {} {fault}.", path.display())
}

const DAMAGED: &str = "the memory file is damaged or cut short";
