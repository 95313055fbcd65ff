//! Reports the status of the log and the snapshots, as JSON and as metrics.
//!
//! Lives here: `/api/v1/storage`, and the metrics of states. Not here: the fields' names (`memcached::disk`, `node::disk::statistics`), the
//! routes during recovery (`admin::loading`).

use axum::Extension;
use axum::response::Response;
use serde_json::{Map, json};

use super::json_of;
use crate::node::admin::metrics::families::Kind::Gauge;
use crate::node::admin::metrics::families::{Families, Value};
use crate::node::disk::{Loading, Persistence, Status, statistics};
use crate::node::memcached::disk::figures;

/// `/api/v1/storage`.
pub(in crate::node) async fn storage(Extension(persistence): Extension<Persistence>) -> Response {
    let status = persistence.last_status();
    let progress = |loading: &Loading| {
        let Loading { read_bytes, total_bytes, items, elapsed_ms } = loading;
        json!({ "read_bytes": read_bytes, "total_bytes": total_bytes, "items": items, "elapsed_ms": elapsed_ms })
    };
    let fields = figures(&status).into_iter().chain([("loading", status.loading.as_ref().map(progress).into())]);
    json_of(&fields.map(|(name, value)| (name.to_string(), value)).collect::<Map<_, _>>())
}

/// Adds the metrics of the disk. A node without a disk has them too, so that a dashboard shows zeros and no gaps.
pub(in crate::node) fn collect(status: &Status, families: &mut Families) {
    let Status { settings, loading, snapshots, log, .. } = status;
    let mode = vec![("mode", settings.durability.name().to_string())];
    families.put("pbcache_durability_info", Gauge, "1; the durability of this moment, in its label", mode, 1);
    families.put_rows("pbcache_", &vec![], &statistics::rows(status));

    let mut gauge = |name: &str, help: &str, value: Value| families.put(name, Gauge, help, vec![], value);
    let flag = |is_so: bool| Value::Count(is_so.into());
    gauge("pbcache_log_rewriting", "1 while all items are written to the log anew", flag(log.is_rewriting));
    gauge("pbcache_log_failed", "1 while the log has failed or is abandoned", flag(log.error.is_some() || log.is_abandoned));
    gauge("pbcache_snapshot_running", "1 while a snapshot is written", flag(snapshots.is_running));
    gauge("pbcache_snapshot_failed", "1 if the last snapshot failed", flag(snapshots.last_error.is_some()));
    gauge("pbcache_loading", "1 while the node loads its items", flag(loading.is_some()));
    gauge("pbcache_loading_ratio", "Share of the bytes that the start has read", loading.as_ref().map_or(1.0, share).into());
}

/// The progress of a recovery, from 0 to 1.
pub(in crate::node) fn share(loading: &Loading) -> f64 {
    (loading.read_bytes as f64 / loading.total_bytes.max(1) as f64).min(1.0)
}
