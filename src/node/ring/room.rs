//! The limits of each node beside its whole memory, and whether a change of the ring would pass one.
//!
//! ```text
//!   room, asked of every owner --> kept items and their limit, the log and its limit --> with the items that a plan moves --> a sentence
//! ```
//!
//! The items that move are taken to be as large, and as often kept, as all items of the ring. Where that is wrong, the change is held when a
//! node refuses items (`obstacles`).
//!
//! On a node with flash, the figures of plans are sums of memory and flash, so that older releases plan rightly too. Its keys and
//! short values must also fit into its memory alone.
//!
//! Lives here: the question and the comparison. Not here: which items move (`preview`), the limit of the whole memory (`orders`).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::members::Members;
use super::preview::Preview;
use super::survey::Survey;
use crate::engine::{Cursor, Engine};
use crate::node::control::Cores;
use crate::node::control::rpc::{Request, RpcClient};
use crate::runtime::core::Core;
use crate::runtime::os::sys::free_bytes;
use crate::time::Timestamp;

/// The answer to `room`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Room {
    /// The bytes of all items as records of a log.
    live_bytes: u64,
    /// The memory and flash of items in `keep` databases.
    kept_bytes: u64,
    kept_bytes_max: u64,
    /// `None` without a log.
    log: Option<LogRoom>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    flash: Option<FlashRoom>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct FlashRoom {
    /// The bytes of the values on flash.
    cold_bytes: u64,
    /// The memory that the items need when all long values are on flash.
    resident_bytes: u64,
    /// `--memory_size`.
    memory_bytes: u64,
}

/// The values on a node's flash, and its limits. All count bytes before compression, at the ratio that the node has reached.
#[derive(Clone, Copy, Default)]
pub(super) struct FlashUse {
    pub used_bytes: u64,
    pub limit_bytes: u64,
    kept_bytes: u64,
    kept_bytes_max: u64,
}

impl FlashUse {
    /// `None` without `--flash`. Wakes no core.
    pub(super) fn of(cores: &Cores) -> Option<Self> {
        let regions = &cores.shared.services.storage.flash.get()?.regions;
        let [stored_bytes, used_bytes] = regions.stored_and_plain_bytes();
        let plain = |bytes: u64| (bytes as f64 * used_bytes.max(1) as f64 / stored_bytes.max(1) as f64) as u64;
        let (kept_bytes, kept_bytes_max) = (plain(regions.kept_bytes()), plain(regions.kept_bytes_max()));
        // A cache also fills the space that cleaning needs among kept values.
        Some(Self { used_bytes, limit_bytes: kept_bytes_max / 8 * 9, kept_bytes, kept_bytes_max })
    }
}

/// The bytes of some items, by each measure.
#[derive(Clone, Copy, Default)]
struct Load {
    kept_bytes: f64,
    /// With whole values.
    whole_bytes: f64,
    /// See `FlashRoom::resident_bytes`.
    resident_bytes: f64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct LogRoom {
    /// `--disk_size`.
    bytes_max: u64,
    /// The log's files, and the free space beside them.
    available_bytes: u64,
    refuses_writes: bool,
}

/// The rooms of the nodes that have answered, by id. Releases before 0.7.0 do not know the question.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Rooms(BTreeMap<String, Room>);

impl Room {
    /// The room of this node.
    pub(super) fn of(members: &Members) -> Self {
        let arena = &members.begin.arena.0;
        let mut room =
            Self { kept_bytes: arena.kept_bytes() as u64, kept_bytes_max: arena.kept_bytes_max() as u64, ..Self::default() };
        members.cores.ask(Self::of_core).into_iter().for_each(|core| room.add(&core));
        if let Some((flash, used)) = room.flash.as_mut().zip(FlashUse::of(&members.cores)) {
            (flash.cold_bytes, flash.memory_bytes) = (used.used_bytes, arena.limit_bytes() as u64);
            // Under `-M` all values on flash count as kept, and the limit of the whole node holds.
            room.kept_bytes += if room.kept_bytes > 0 { used.kept_bytes } else { 0 };
            room.kept_bytes_max += used.kept_bytes_max;
        }
        if let Some(log) = &mut room.log {
            let free_bytes = members.begin.data_dir.as_deref().and_then(free_bytes);
            log.available_bytes = log.available_bytes.saturating_add(free_bytes.unwrap_or(u64::MAX));
        }
        room
    }

    fn of_core(core: &mut Core) -> Self {
        let live_bytes = core.context.shard.engine.live_bytes();
        let log = core.disk().map(|(disk, _)| LogRoom {
            bytes_max: disk.storage().disk_bytes(),
            available_bytes: disk.storage().status().log_bytes,
            refuses_writes: disk.lacks_disk(),
        });
        let (now, engine) = (core.context.now, &mut core.context.shard.engine);
        let flash =
            engine.has_flash().then(|| FlashRoom { resident_bytes: resident_bytes(engine, now), ..FlashRoom::default() });
        Self { live_bytes, log, flash, ..Self::default() }
    }

    fn add(&mut self, core: &Self) {
        self.live_bytes += core.live_bytes;
        if let Some(of_core) = core.flash {
            self.flash.get_or_insert_default().resident_bytes += of_core.resident_bytes;
        }
        if let Some(of_core) = core.log {
            let log = self.log.get_or_insert_default();
            log.bytes_max += of_core.bytes_max;
            log.available_bytes += of_core.available_bytes;
            log.refuses_writes |= of_core.refuses_writes;
        }
    }

    /// The items of this node. Without flash, all are taken to be as long as their mean.
    fn load(&self, items: u64) -> Load {
        let FlashRoom { cold_bytes, resident_bytes, .. } = self.flash.unwrap_or_else(|| {
            let is_long = self.live_bytes > items * (COLD_ITEM_BYTES + SPILLED_BYTES_MIN);
            FlashRoom {
                resident_bytes: if is_long { items * COLD_ITEM_BYTES } else { self.live_bytes },
                ..FlashRoom::default()
            }
        });
        let whole_bytes = (self.live_bytes + cold_bytes) as f64;
        Load { kept_bytes: self.kept_bytes as f64, whole_bytes, resident_bytes: resident_bytes as f64 }
    }

    /// The limit that so many more bytes would pass, as the rest of a sentence about the node.
    fn shortage(&self, more: Load) -> Option<String> {
        let kept_percent = 100.0 * (self.kept_bytes as f64 + more.kept_bytes) / self.kept_bytes_max.max(1) as f64;
        if kept_percent > KEPT_PERCENT_MAX {
            return Some(match self.flash {
                None => format!(
                    "would need {kept_percent:.0} % of its memory for keep databases, which is three quarters of --memory_size; give it more memory"
                ),
                Some(_) => format!("would need {kept_percent:.0} % of its room for keep databases; give it more --flash"),
            });
        }
        let mut live_bytes = self.live_bytes as f64 + more.whole_bytes;
        if let Some(FlashRoom { resident_bytes, memory_bytes, .. }) = self.flash {
            let percent = 100.0 * (resident_bytes as f64 + more.resident_bytes) / memory_bytes.max(1) as f64;
            if percent > RESIDENT_PERCENT_MAX {
                return Some(format!(
                    "would need {percent:.0} % of its memory for keys and short values, which stay off its flash; give it more memory"
                ));
            }
            // The log holds stubs where the memory does.
            live_bytes = live_bytes.min(memory_bytes as f64);
        }
        let log = self.log?;
        let log_bytes = (live_bytes * LOG_BYTES_PER_LIVE_BYTE) as u64;
        let mb = |bytes: u64| bytes.div_ceil(1 << 20);
        if log.refuses_writes {
            Some("cannot write to its disk; free or mend that disk".into())
        } else if log_bytes > log.available_bytes {
            Some(format!(
                "would need {} MB for its log, and its disk has {}; free that disk",
                mb(log_bytes),
                mb(log.available_bytes)
            ))
        } else if log_bytes > log.bytes_max {
            Some(format!(
                "would need {} MB for its log, and may use {}; raise its --disk_size",
                mb(log_bytes),
                mb(log.bytes_max)
            ))
        } else {
            None
        }
    }
}

impl Rooms {
    /// Asks these nodes, ids and addresses. Blocks.
    pub(super) fn ask(client: &RpcClient, others: &[(String, String)]) -> Self {
        let replies = client.call_all(others.iter().map(|(_, address)| address), Request::Order(b"room"));
        Self(others.iter().zip(replies).filter_map(|((id, _), reply)| Some((id.clone(), reply.ok()?.json()?))).collect())
    }

    /// Adds the room of this node.
    pub(super) fn with_own(mut self, members: &Members) -> Self {
        self.0.insert(members.begin.me.to_string(), Room::of(members));
        self
    }

    /// A sentence for each node that would refuse the items which a change gives to it.
    pub(super) fn against(&self, moves: &Preview, survey: &Survey) -> Vec<String> {
        let loads: Vec<Load> = self.0.iter().map(|(id, room)| room.load(survey.of(id).map_or(0, |node| node.items))).collect();
        // The plan has counted with these figures, which may be a quarter of a second older than the rooms.
        let items = survey.nodes.iter().map(|node| node.items as f64).sum::<f64>().max(1.0);
        let gaining = moves.nodes.iter().filter(|node| node.items_in > 0);
        let sentences = gaining.filter_map(|node| {
            let share = node.items_in as f64 / items;
            let moved = |part: fn(&Load) -> f64| share * loads.iter().map(part).sum::<f64>();
            let shortage = self.0.get(&node.id)?.shortage(Load {
                kept_bytes: moved(|load| load.kept_bytes),
                whole_bytes: moved(|load| load.whole_bytes),
                resident_bytes: moved(|load| load.resident_bytes),
            })?;
            Some(format!("{} {shortage}, or say --force", node.id))
        });
        sentences.collect()
    }
}

/// Estimates `FlashRoom::resident_bytes` of one core from a sample of its items.
fn resident_bytes(engine: &mut Engine, now: Timestamp) -> u64 {
    let (mut count, mut bytes, rule) = (0, 0, engine.spill_rule());
    engine.walk_copies(Cursor::default(), now, SAMPLE_ITEMS, &mut |item| {
        let value_bytes = item.value.len() as u64;
        let stays = !rule.takes(item.key.bytes, item.typing.kind, item.value) || value_bytes < SPILLED_BYTES_MIN;
        count += u64::from(!item.tombstone);
        bytes += RECORD_BYTES + item.key.bytes.len() as u64 + if stays { value_bytes } else { STUB_BYTES };
    });
    engine.statistics().items_count * bytes / u64::max(count, 1)
}

const SAMPLE_ITEMS: u32 = 4096;
/// The memory of an item beside its key and value, and that of a stub.
const RECORD_BYTES: u64 = 33;
const STUB_BYTES: u64 = 14;
/// The memory of an item with a key of 20 bytes whose value is on flash.
const COLD_ITEM_BYTES: u64 = RECORD_BYTES + 20 + STUB_BYTES;
/// Shorter values stay in memory, unless `ext_item_size` says otherwise.
const SPILLED_BYTES_MIN: u64 = 256;
/// Stubs and short values may take three quarters of the memory, and the estimate is rough.
const RESIDENT_PERCENT_MAX: f64 = 70.0;
/// The part of their limit that kept items may take after a change, in percent: the estimate is rough, and clients go on writing.
const KEPT_PERCENT_MAX: f64 = 95.0;
/// A log needs this much room for cleaning, as in the lower bound of `--disk_size`.
const LOG_BYTES_PER_LIVE_BYTE: f64 = 1.5;

#[cfg(test)]
mod tests {
    use super::super::preview::NodeMoves;
    use super::super::survey::NodeFigures;
    use super::*;

    const MB: u64 = 1 << 20;

    /// The first objection when all 1,000 items of `a`, with 20 MB, go to `b`.
    fn objection(kept_bytes: u64, receiver: Room) -> Option<String> {
        let leaver = Room { live_bytes: 20 * MB, kept_bytes, ..Room::default() };
        let nodes = vec![NodeMoves { id: "b".into(), items_in: 1000, ..NodeMoves::default() }];
        let survey = Survey { nodes: vec![NodeFigures { items: 1000, ..NodeFigures::default() }], ..Survey::default() };
        let rooms = Rooms([("a".into(), leaver), ("b".into(), receiver)].into());
        rooms.against(&Preview { nodes, ..Preview::default() }, &survey).pop()
    }

    #[test]
    fn a_plan_is_compared_with_each_limit() {
        let memory = |mb: u64| Room { kept_bytes_max: mb * MB, ..Room::default() };
        assert!(objection(20 * MB, memory(20)).unwrap().starts_with("b would need 100 % of its memory for keep databases"));
        assert_eq!(objection(20 * MB, memory(22)), None);
        let roomy = LogRoom { bytes_max: 30 * MB, available_bytes: 30 * MB, refuses_writes: false };
        let with_log = |log| objection(0, Room { log: Some(log), ..memory(0) }).unwrap_or_default();
        assert_eq!(with_log(roomy), "");
        assert!(
            with_log(LogRoom { bytes_max: 29 * MB, ..roomy })
                .contains("30 MB for its log, and may use 29; raise its --disk_size")
        );
        assert!(with_log(LogRoom { available_bytes: 29 * MB, ..roomy }).contains("its disk has 29"));
        assert!(with_log(LogRoom { refuses_writes: true, ..roomy }).contains("cannot write to its disk"));
    }

    /// Nodes of later releases read this answer.
    #[test]
    fn the_released_answer_is_read() {
        let text = r#"{"live_bytes":2,"kept_bytes":3,"kept_bytes_max":4,"log":{"bytes_max":5,"available_bytes":6,"refuses_writes":true}}"#;
        let log = Some(LogRoom { bytes_max: 5, available_bytes: 6, refuses_writes: true });
        assert_eq!(
            serde_json::from_str(text).ok(),
            Some(Room { live_bytes: 2, kept_bytes: 3, kept_bytes_max: 4, log, flash: None })
        );
    }
}
