//! `--use`: one table of defaults for a cache, a session store and a job queue.
//!
//! A default applies only if no option and no directive of Redis has decided its subject. The table is the same for a standalone node
//! and for a member, so that the first can grow into a ring.
//!
//! Lives here: that table. Not here: the meaning of its options (`values`), Redis' defaults (`redis_conf`).

use super::Options;
use super::mistakes::{Mistake, conflict};
use super::ordered::{self, OrderedOptions};
use super::pins;
use super::redis::RedisConf;
use super::settings::Setting;
use super::values::Values;
use crate::limits;

/// The options that only a [`Config`](super::Config) holds.
pub(super) const NAMES: &[&str] = &["use"];

/// `--use`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Use {
    Cache,
    Sessions,
    Queue,
}

/// The value of one option for some uses.
struct Preset {
    uses: &'static [Use],
    option: &'static str,
    value: &'static str,
    /// Whether the user has decided this subject by other means than the option itself.
    is_decided: fn(&Values<'_>, &RedisConf) -> bool,
}

const PRESETS: &[Preset] = {
    use Use::{Cache, Queue, Sessions};
    const fn preset(uses: &'static [Use], option: &'static str, value: &'static str) -> Preset {
        Preset { uses, option, value, is_decided: |_, _| false }
    }
    &[
        preset(&[Cache, Sessions, Queue], "redundancy", "2"),
        preset(&[Cache, Sessions, Queue], "http_miss", "404"),
        Preset { is_decided: decides_placement, ..preset(&[Cache, Sessions], "placement", "slots") },
        // In cluster mode, SCAN and DBSIZE would show a plain client only one node's share.
        Preset { is_decided: decides_placement, ..preset(&[Cache, Sessions], "redis_cluster", "off") },
        preset(&[Sessions], "disable_evictions", "1"),
        Preset {
            is_decided: |values, _| values.text("memory_file").is_some(),
            ..preset(&[Sessions], "durability", "everysec")
        },
        Preset {
            is_decided: |values, _| values.text("durability") == Some("none"),
            ..preset(&[Sessions], "data_dir", DATA_DIR)
        },
        preset(&[Sessions], "redis_events", "ring"),
        Preset { is_decided: decides_events, ..preset(&[Sessions], "redis_config", "notify-keyspace-events=Ex") },
        preset(&[Queue], "data_dir", DATA_DIR),
        preset(&[Queue], "memory_size", "512"),
        // The databases beside the queues have little memory.
        preset(&[Queue], "collection_memory", "100"),
    ]
};

impl Use {
    const ALL: [Self; 3] = [Self::Cache, Self::Sessions, Self::Queue];
    pub(super) const NAMES: &[&str] = &["cache", "sessions", "queue"];

    /// `None` also for a wrong word, which `Values::check` refuses.
    pub(super) fn of(values: &Values<'_>) -> Option<Self> {
        Self::ALL.into_iter().find(|chosen| values.text("use") == Some(chosen.name()))
    }

    pub(crate) fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }
}

/// The settings that `--use` adds to those that were given.
pub(super) fn defaults(values: &Values<'_>, conf: &RedisConf) -> Vec<Setting> {
    let Some(purpose) = Use::of(values) else { return Vec::new() };
    // The values of `--redis_config` add up.
    let is_given = |option| option != "redis_config" && values.text(option).is_some();
    let applies = |row: &&Preset| row.uses.contains(&purpose) && !is_given(row.option) && !(row.is_decided)(values, conf);
    let origin = format!("--use {}", purpose.name());
    let presets = PRESETS.iter().filter(applies).map(|row| Setting::new(row.option, row.value));
    let databases = (purpose == Use::Queue).then(|| queue_databases(values)).into_iter().flatten();
    presets.chain(databases).map(|setting| Setting { origin: Some(origin.clone()), ..setting }).collect()
}

/// A library may be told any number, so each database is a queue unless `--database` names it. Database 0 always is one: `0=keep` from an
/// earlier set-up is refused beside that, and cannot take Raft away unnoticed.
fn queue_databases(values: &Values<'_>) -> impl Iterator<Item = Setting> {
    let is_queue = |number: &u8| *number == 0 || ordered::words(values).all(|word| word.number != *number);
    (0..values.number("databases") as u8)
        .filter(is_queue)
        .map(|number| Setting::new("database", format!("{number}=together,ordered")))
}

/// Divides a queue's `--memory_size` between its ordered databases and the cache beside them, unless `--ordered_memory` is given.
pub(super) fn divide_memory(values: &Values<'_>, options: &mut Options, ordered: &mut OrderedOptions) -> Result<(), Mistake> {
    if !ordered.keys.is_on() || values.text("ordered_memory").is_some() {
        return Ok(());
    }
    let share_mb = (options.memory_mb / CACHE_PART).max(limits::MEMORY_MB_MIN).max(options.cores.into());
    // An item may take half of the cache. Redis' default would give the cache half of all memory for that.
    if values.text("max_item_size").is_none() {
        options.item_bytes_max = u64::from(options.item_bytes_max).min(share_mb << 19) as u32;
    }
    let cache_mb = share_mb.max(u64::from(options.item_bytes_max).div_ceil(1 << 19));
    let beside_mb = cache_mb + (limits::ORDERED_BESIDE_BYTES >> 20) as u64;
    let items_mb = options.memory_mb.saturating_sub(beside_mb) / limits::ORDERED_PEAK_FACTOR as u64;
    if items_mb < ITEMS_MB_MIN {
        let needed_mb = ITEMS_MB_MIN * limits::ORDERED_PEAK_FACTOR as u64 + beside_mb;
        let sentence = format!("option --memory_size is too small for --use queue; give at least {needed_mb}.");
        return conflict(&["memory_size"], sentence);
    }
    options.remarks.push(format!(
        "of --memory_size {}, jobs may take {} MB, and the cache of memcached and HTTP clients {cache_mb} MB; Raft's logs and snapshots need the rest",
        options.memory_mb,
        crate::ordered::full_bytes((items_mb as usize) << 20) >> 20
    ));
    (options.memory_mb, ordered.memory_bytes) = (cache_mb, (items_mb as usize) << 20);
    Ok(())
}

/// Slots allow neither pinned databases nor any number of buckets.
fn decides_placement(values: &Values<'_>, _: &RedisConf) -> bool {
    values.text("placement").or(values.text("buckets")).is_some() || ordered::words(values).any(|word| pins::is_word(word.how))
}

/// A `--redis_config` comes behind the default, and so replaces it.
fn decides_events(_: &Values<'_>, conf: &RedisConf) -> bool {
    conf.settings.iter().any(|directive| directive.name == "notify-keyspace-events")
}

/// Relative to the working directory.
const DATA_DIR: &str = "pbcache-data";
/// The cache beside a queue gets one part in this many of the memory.
const CACHE_PART: u64 = 16;
const ITEMS_MB_MIN: u64 = 8;
