//! Names the statistics of the flash tier, for `stats`, INFO, the metrics and the admin API.
//!
//! ```text
//!   the cores' counts + the regions --> one table of rows --+--> our names: `stats flash`, INFO, `pbcache_flash_*`, JSON
//!                                                           +--> extstore's names: `stats`, `memcached_extstore_*`
//! ```
//!
//! Lives here: the rows and both sets of names. Not here: the counting (`engine::flash`), log lines and verdicts (`troubles`).

use serde_json::{Map, Value};

use crate::engine::flash::{Errno, Statistics};
use crate::node::control::figures::Lines;
use crate::runtime::os::flash_files::Tier;
use crate::runtime::shared::Shared;
use crate::statistic::{Statistic, counter, gauge};

/// The statistics of a node's tier at one moment.
pub(in crate::node) struct FlashFigures {
    pub rows: Vec<Statistic>,
    /// The last error of a read or write, on the first core that has had one.
    pub error: Option<String>,
}

impl FlashFigures {
    /// `None` without a tier.
    pub fn of(shared: &Shared, cores: &[Statistics]) -> Option<Self> {
        let tier = shared.services.storage.flash.get()?;
        let error = cores.iter().find_map(|core| core.last_error);
        Some(Self {
            rows: [space_rows(tier, cores), traffic_rows(cores), trouble_rows(tier, cores)].concat(),
            error: error.map(|Errno(number)| std::io::Error::from_raw_os_error(number).to_string()),
        })
    }

    /// The statistics that the cores have last published. It wakes none of them.
    pub fn published(shared: &Shared) -> Option<Self> {
        shared.services.storage.flash.get()?;
        Self::of(shared, &shared.cores.iter().map(|core| core.board.flash()).collect::<Vec<_>>())
    }

    /// Counts from an earlier moment on. Gauges stay as they are.
    pub fn since(mut self, before: Option<&Self>) -> Self {
        for (row, before) in self.rows.iter_mut().zip(before.into_iter().flat_map(|before| &before.rows)) {
            row.value = row.value.saturating_sub(if row.is_counter { before.value } else { 0 });
        }
        self
    }

    /// The value of a row.
    pub fn get(&self, name: &str) -> u64 {
        let row = self.rows.iter().find(|row| row.name == name);
        debug_assert!(row.is_some(), "no row is named {name}");
        row.map_or(0, |row| row.value)
    }

    /// Reads that have not given the value's bytes.
    pub fn failed_reads_count(&self) -> u64 {
        self.get("read_errors") + self.get("checksum_errors")
    }

    /// `stats flash`, and with a prefix the section of INFO.
    pub fn lines(&self, prefix: &str) -> Lines {
        let error = (format!("{prefix}last_error"), self.error.clone().unwrap_or_else(|| "none".into()));
        self.rows.iter().map(|row| row.line(prefix)).chain([error]).collect()
    }

    /// The same for the admin API.
    pub fn json(&self) -> Map<String, Value> {
        let rows = self.rows.iter().map(|row| (row.name.to_string(), row.value.into()));
        rows.chain([("last_error".into(), self.error.clone().into())]).collect()
    }

    /// The lines that extstore adds to `stats`, in its order. A page is a region, and a name without a counterpart has 0.
    pub fn extstore_lines(&self) -> Lines {
        let used_count = self.get("regions") - self.get("regions_free");
        let lines = [
            ("get_extstore", self.get("hits")),
            ("get_aborted_extstore", 0),
            ("get_oom_extstore", 0),
            ("recache_from_extstore", self.get("promotions")),
            ("miss_from_extstore", self.failed_reads_count()),
            ("badcrc_from_extstore", self.get("checksum_errors")),
            ("extstore_memory_pressure", 0),
            ("extstore_compact_lost", 0),
            ("extstore_compact_rescues", self.get("moves")),
            ("extstore_compact_resc_cold", 0),
            ("extstore_compact_resc_old", 0),
            ("extstore_compact_skipped", 0),
            ("extstore_page_allocs", self.get("regions_opened")),
            ("extstore_page_evictions", self.get("regions_evicted")),
            ("extstore_page_reclaims", self.get("regions_reclaimed")),
            ("extstore_pages_free", self.get("regions_free")),
            ("extstore_pages_used", used_count),
            ("extstore_objects_evicted", self.get("evictions_disk_full")),
            ("extstore_objects_read", self.get("reads")),
            ("extstore_objects_written", self.get("spills") + self.get("moves")),
            ("extstore_objects_used", self.get("values")),
            ("extstore_bytes_evicted", self.get("evicted_bytes")),
            ("extstore_bytes_written", self.get("written_bytes")),
            ("extstore_bytes_read", self.get("read_bytes")),
            ("extstore_bytes_used", self.get("live_bytes")),
            ("extstore_bytes_fragmented", (used_count * self.get("region_bytes")).saturating_sub(self.get("live_bytes"))),
            ("extstore_limit_maxbytes", self.get("limit_bytes")),
            ("extstore_io_queue", self.get("pending_io")),
        ];
        lines.into_iter().map(|(name, value)| (name.into(), value.to_string())).collect()
    }
}

/// `stats extstore`. Each file is shown as one page, because a terabyte has 65,536 regions.
pub(in crate::node) fn extstore_pages(shared: &Shared) -> Lines {
    let files = shared.services.storage.flash.get().map(|tier| tier.regions.live_bytes_by_file()).unwrap_or_default();
    let page = |(file, bytes): (usize, u64)| {
        [("version", 1), ("bytes", bytes), ("bucket", 0), ("free_bucket", 0)]
            .map(|(name, value)| (format!("{file}:{name}"), value.to_string()))
    };
    files.into_iter().enumerate().flat_map(page).collect()
}

/// Corrects memcached's line of `stats settings` that has an effect on a node with a tier.
pub(in crate::node) fn with_settings(mut lines: Lines, shared: &Shared) -> Lines {
    if let Some(((_, value), tier)) =
        lines.iter_mut().find(|(name, _)| name == "ext_item_size").zip(shared.services.storage.flash.get())
    {
        *value = tier.options.value_bytes_min.to_string();
    }
    lines
}

fn space_rows(Tier { regions, .. }: &Tier, cores: &[Statistics]) -> Vec<Statistic> {
    let (count, turnover) = (u64::from(regions.count()), regions.turnover());
    vec![
        gauge("values", "Values on flash", sum(cores, |core| core.values_count)),
        gauge("live_bytes", "Bytes of these values, after compression", sum(cores, |core| core.live_bytes)),
        gauge("limit_bytes", "Bytes of all regions of the files", count * regions.region_bytes()),
        gauge("kept_bytes", "Bytes of the values on flash that may not be evicted", regions.kept_bytes()),
        gauge("kept_limit_bytes", "Bound of the bytes that may not be evicted", regions.kept_capacity_bytes()),
        gauge("region_bytes", "Size of a region", regions.region_bytes()),
        gauge("regions", "Regions of the files", count),
        gauge("regions_free", "Regions that are free", regions.free_count().into()),
        counter("regions_opened", "Free regions that were opened for writing", turnover.opened_count),
        counter("regions_evicted", "Regions that were freed by evicting their values", turnover.evicted_count),
        counter("regions_reclaimed", "Regions that were freed without evictions", turnover.reclaimed_count),
    ]
}

fn traffic_rows(cores: &[Statistics]) -> Vec<Statistic> {
    vec![
        counter("hits", "Cold values that commands have used", sum(cores, |core| core.hits_count)),
        counter("promotions", "Cold values that have returned to memory", sum(cores, |core| core.promoted_count)),
        counter("reads", "Reads of the disk", sum(cores, |core| core.reads_count)),
        counter("blocking_reads", "Reads during which a core served nothing", sum(cores, |core| core.blocking_reads_count)),
        counter("read_bytes", "Bytes read from the disk", sum(cores, |core| core.read_bytes)),
        counter("spills", "Values that have left memory", sum(cores, |core| core.spilled_count)),
        counter("spilled_bytes", "Bytes of spilled values, before compression", sum(cores, |core| core.spilled_bytes)),
        counter("moves", "Values that cleaning has copied to another region", sum(cores, |core| core.moved_count)),
        counter("written_bytes", "Bytes written to the disk, cleaning included", sum(cores, |core| core.written_bytes)),
        gauge("pending_io", "Reads and writes that are under way", sum(cores, |core| core.pending_count)),
    ]
}

fn trouble_rows(tier: &Tier, cores: &[Statistics]) -> Vec<Statistic> {
    let waited_ms = cores.iter().map(|core| core.waited_ms).max().unwrap_or(0);
    let is_failing = cores.iter().any(|core| core.has_failed_write);
    vec![
        counter("evictions_disk_full", "Evictions because the files were full", sum(cores, |core| core.evicted_disk_full)),
        counter(
            "evictions_disk_slow",
            "Evictions because writes were slow or failed",
            sum(cores, |core| core.evicted_disk_slow),
        ),
        counter("evictions_write_budget", "Evictions beyond --flash_write_mb", sum(cores, |core| core.evicted_write_budget)),
        counter("evictions_unreadable", "Evictions of unreadable values", sum(cores, |core| core.evicted_unreadable)),
        counter(
            "evictions_memory",
            "Evictions because keys and short values filled the memory",
            sum(cores, |core| core.evicted_memory),
        ),
        counter("evicted_bytes", "Bytes of values that were evicted from full files", sum(cores, |core| core.evicted_bytes)),
        counter("read_errors", "Reads that the disk has failed", sum(cores, |core| core.read_errors_count)),
        counter("checksum_errors", "Reads that returned wrong bytes", sum(cores, |core| core.checksum_errors_count)),
        counter("write_errors", "Writes that the disk has failed", sum(cores, |core| core.write_errors_count)),
        gauge("write_failed", "1 while a failed write is being retried", is_failing.into()),
        gauge("file_deleted", "1 if a file was deleted while the node runs", tier.files.has_deleted().into()),
        gauge("oldest_io_us", "Age of the oldest read or write that is under way", waited_ms.saturating_mul(1000)),
    ]
}

fn sum(cores: &[Statistics], part: fn(&Statistics) -> u64) -> u64 {
    cores.iter().map(part).sum()
}
