//! Tells which of this node's items a graceful restart and a crash would lose, from the present state of its disk.
//!
//! Lives here: the cases of the manual's table of modes, and their sentences. Not here: the disk's figures (`node::disk`).

use serde::Serialize;

use crate::node::control::units::counted;
use crate::node::disk::Status;
use crate::node::flash::statistics::FlashFigures;
use crate::node::options::Durability;

/// The losses of this node alone. In a ring, other replicas make up for them.
#[derive(Serialize)]
pub(super) struct Losses {
    /// `nothing`, `last_second`, `since_snapshot`, `all` or `unknown`.
    pub restart: &'static str,
    /// The same for a crash or a power loss.
    pub crash: &'static str,
    pub text: String,
    #[serde(skip)]
    pub remedy: Option<&'static str>,
}

impl Losses {
    pub fn of(Status { settings, snapshots, log, .. }: &Status, has_ordered: bool) -> Self {
        let losses = |restart, crash, text: &str, remedy| Self { restart, crash, text: text.into(), remedy };
        let has_failed = match settings.durability {
            Durability::None => false,
            Durability::Snapshot => snapshots.last_error.is_some(),
            Durability::Everysec | Durability::Always => log.error.is_some(),
        };
        let mut losses = match settings.durability {
            _ if has_failed || log.is_abandoned => {
                losses("unknown", "unknown", "The disk has failed: a restart or a crash may lose items.", Some(REPAIR))
            }
            Durability::None if settings.memory_file.is_some() => {
                losses("nothing", "all", "A graceful restart loses nothing, but a crash loses all items.", Some(TURN_ON))
            }
            Durability::None => losses("all", "all", "A restart or a crash loses all items.", Some(TURN_ON)),
            Durability::Snapshot if snapshots.last_unix_s == 0 => {
                losses("nothing", "all", "A restart loses nothing. Until the first snapshot, a crash loses all items.", None)
            }
            Durability::Snapshot => losses(
                "nothing",
                "since_snapshot",
                "A restart loses nothing. A crash loses the writes since the last snapshot.",
                None,
            ),
            _ if log.is_rewriting => losses(
                "nothing",
                "unknown",
                "A restart loses nothing. Until the log is rewritten, a crash may lose items.",
                None,
            ),
            Durability::Everysec => losses(
                "nothing",
                "last_second",
                "A restart loses nothing. A crash loses about the last second of writes.",
                None,
            ),
            Durability::Always => {
                losses("nothing", "nothing", "Neither a restart nor a crash loses an acknowledged write.", None)
            }
        };
        if has_ordered {
            losses.text += match settings.data_dir {
                Some(_) => " Ordered databases have their own log on disk.",
                None => " Ordered databases are only in memory.",
            };
        }
        losses
    }

    /// Adds the failed reads of the flash tier: the log has no copy of a cold value, so its promises do not cover them.
    pub fn with_flash(mut self, flash: Option<FlashFigures>) -> Self {
        if let Some(count @ 1..) = flash.map(|flash| flash.failed_reads_count()) {
            self.text += &format!(" Also, {} of the flash tier failed, so values may be lost already.", counted(count, "read"));
            self.remedy = Some("Check the disk of --flash; `stats flash` has the errors.");
        }
        self
    }
}

const TURN_ON: &str = "To keep the items through a crash, start the node with --durability everysec and a --data_dir.";
const REPAIR: &str = "Free or repair the disk before you stop the node; `stats storage` has the error.";
