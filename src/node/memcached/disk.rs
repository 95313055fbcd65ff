//! Formats `stats storage`, and the disk's lines in `stats settings`.
//!
//! Lives here: the texts and flags, which the admin API shares. Not here: the numbers (`node::disk::statistics`).

use std::path::Path;

use serde_json::Value;

use crate::node::control::figures::Lines;
use crate::node::disk::{Settings, Status, statistics};

/// The disk's statistics, in output order. A statistic without a value is null.
pub(in crate::node) fn figures(status: &Status) -> Vec<(&'static str, Value)> {
    let Status { settings, recovery, snapshots, log, .. } = status;
    let mut figures = vec![
        ("durability", settings.durability.name().into()),
        ("data_dir", settings.data_dir.as_deref().map(Path::to_string_lossy).into()),
        ("memory_file", settings.memory_file.as_deref().map(Path::to_string_lossy).into()),
        ("log_state", log_state(status).into()),
        ("log_error", log.error.as_deref().into()),
        ("sync_age_ms", log.sync_age_ms.into()),
        ("snapshot_running", snapshots.is_running.into()),
        ("snapshot_ms", snapshots.last_duration_ms.into()),
        ("snapshot_error", snapshots.last_error.as_deref().into()),
        ("recovered_bytes", recovery.bytes.into()),
        ("cold_start", recovery.cold_reason.as_deref().into()),
    ];
    figures.extend(statistics::rows(status).map(|row| (row.name, row.value.into())));
    figures
}

fn log_state(Status { settings, log, .. }: &Status) -> &'static str {
    match &log.error {
        _ if log.is_abandoned => "abandoned",
        _ if !settings.has_log => "off",
        Some(_) => "failed",
        None if log.is_rewriting => "rewriting",
        None => "ok",
    }
}

/// `stats storage`.
pub(super) fn stats(status: &Status) -> Lines {
    let text = |value| match value {
        Value::Null => "none".into(),
        Value::Bool(is_so) => u8::from(is_so).to_string(),
        Value::String(text) => text.replace(['\r', '\n'], " "),
        number => number.to_string(),
    };
    figures(status).into_iter().map(|(name, value)| (name.to_string(), text(value))).collect()
}

/// Adds the disk's current options to `stats settings`.
pub(in crate::node) fn with_settings(mut lines: Lines, settings: &Settings) -> Lines {
    if let Some(((_, value), path)) =
        lines.iter_mut().find(|(name, _)| name == "memory_file").zip(settings.memory_file.as_ref())
    {
        *value = path.display().to_string();
    }
    let own = [
        ("durability", settings.durability.name().to_string()),
        ("disk_size", (settings.size_bytes >> 20).to_string()),
        ("snapshot_every", settings.snapshot_every_s.to_string()),
        ("on_disk_error", if settings.serves_on_error { "serve" } else { "refuse" }.to_string()),
        ("adopt", if settings.adopts { "yes" } else { "no" }.to_string()),
        ("allow_loss", if settings.allows_loss { "yes" } else { "no" }.to_string()),
        ("takeover", settings.takeover.as_ref().map_or("none".into(), |path| path.display().to_string())),
    ];
    lines.extend(own.map(|(name, value)| (format!("pbcache_{name}"), value)));
    lines
}
