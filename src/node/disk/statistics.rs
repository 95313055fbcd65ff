//! Names the statistics of the log and the snapshots, for `stats storage`, the admin API and the metrics.
//!
//! Lives here: one row for each number. Not here: the status (`status`), its texts and flags (`memcached::disk`, `admin::api::disk`),
//! Redis's names (`redis::server::disk`).

use super::Status;
use crate::statistic::{Statistic, counter, gauge};

/// The statistics of a node's disk.
pub(in crate::node) fn rows(Status { settings, log, snapshots, recovery, .. }: &Status) -> [Statistic; 14] {
    [
        gauge("log_bytes", "Bytes of the log's files", log.bytes),
        gauge("log_limit_bytes", "Most bytes of the log's files", settings.size_bytes),
        counter("written_bytes", "Bytes written to the log, cleaning included", log.written_bytes)
            .exported_as("log_written_bytes"),
        gauge("unsynced_bytes", "Bytes of the log that a power loss would lose", log.unsynced_bytes)
            .exported_as("log_unsynced_bytes"),
        counter("syncs", "Syncs of the log", log.syncs).exported_as("log_syncs"),
        counter("delayed_syncs", "Syncs of the log that the disk finished late", log.delayed_syncs)
            .exported_as("log_delayed_syncs"),
        counter("disk_errors", "Operations on the log's files that failed", log.errors).exported_as("log_errors"),
        counter("refused_writes", "Writes refused because the log had failed", log.refused_writes)
            .exported_as("log_refused_writes"),
        counter("snapshots", "Snapshots completed", snapshots.count),
        gauge("snapshot_unix_s", "Time of the last snapshot, in seconds since 1970", snapshots.last_unix_s)
            .exported_as("snapshot_timestamp_seconds"),
        gauge("changes_since_snapshot", "Changes since the last snapshot", snapshots.changes_since)
            .exported_as("snapshot_pending_changes"),
        gauge("recovered_items", "Items that the start loaded", recovery.items).exported_as("recovery_items"),
        gauge("recovery_ms", "Time that the start took to load items", recovery.duration_ms),
        gauge("damaged_bytes", "Bytes that the start skipped as damaged", recovery.damaged_bytes)
            .exported_as("recovery_damaged_bytes"),
    ]
}
