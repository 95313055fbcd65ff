//! Brings all writes so far to the disk, for a tool that asks again until that is done.
//!
//! A snapshot may take longer than a request between nodes may. So the tool names its save, and the first request with a name begins it.
//!
//! Lives here: these saves. Not here: snapshots (`snapshots`), who asks (`redis::server::transfer`).

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Serialize};

use super::{Persistence, snapshots, sync_cores};
use crate::node::control::Cores;
use crate::node::control::rpc::PATIENCE;

/// Nodes and tools of different releases exchange it as JSON: a variant keeps its name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::node) enum SaveState {
    Running,
    /// Also on a node that keeps nothing on disk.
    Done,
    Failed(String),
    /// The node does not know the request.
    #[default]
    Unknown,
}

/// The newest saves, the oldest first.
#[derive(Default)]
pub(super) struct NamedSaves(VecDeque<NamedSave>);

struct NamedSave {
    name: u64,
    result: Arc<OnceLock<Result<(), String>>>,
}

impl Persistence {
    /// Begins the save with this name unless it has begun. Waits for the sync of a log.
    pub(in crate::node) fn save_named(&self, name: u64, cores: &Cores) -> SaveState {
        let state_of = |result: Result<(), String>| result.map_or_else(SaveState::Failed, |()| SaveState::Done);
        if self.settings().has_log {
            return state_of(sync_cores(cores, PATIENCE / 2));
        }
        if self.tasks.is_none() {
            return SaveState::Done;
        }
        let asked = self.call(move |keeper| {
            let saves = &mut keeper.saving.named.0;
            if let Some(save) = saves.iter().find(|save| save.name == name) {
                return Ok(save.result.get().cloned());
            }
            if !keeper.saving.is_on {
                return Ok(Some(Ok(())));
            }
            let result = Arc::new(OnceLock::new());
            saves.drain(..saves.len().saturating_sub(SAVES_MAX - 1));
            saves.push_back(NamedSave { name, result: result.clone() });
            snapshots::queue_snapshot(keeper, Box::new(move |outcome| _ = result.set(outcome)));
            Ok(None)
        });
        asked.map_or_else(SaveState::Failed, |result| result.map_or(SaveState::Running, state_of))
    }
}

/// Most tools that can wait at once without beginning each other's save again.
const SAVES_MAX: usize = 64;
