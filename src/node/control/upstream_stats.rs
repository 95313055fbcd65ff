//! Names the statistics of upstreams for `stats upstream`, `stats settings`, INFO and the metrics.
//!
//! Lives here: one row for each statistic. Not here: the counting (`runtime::upstream`), the cores' counts of writes
//! (`upstream_writes`).

use std::path::PathBuf;

use super::figures::Lines;
use crate::runtime::upstream::{Report, Upstreams};
use crate::statistic::{Statistic, counter, gauge};

/// The statistics of one upstream.
pub(crate) fn rows(report: &Report) -> [Statistic; 22] {
    let counters = &report.counters;
    [
        gauge("away", "1 while the upstream is unreachable", report.away_for.is_some().into()),
        gauge("away_seconds", "Time since the upstream became unreachable", report.away_for.unwrap_or_default().as_secs()),
        gauge("threads", "Threads of the upstream", report.threads_count as u64),
        gauge("running", "Calls that have not returned", report.running_count as u64),
        gauge("queued", "Keys and changes that wait for a thread", report.queued_count as u64),
        counter("calls", "Calls that have returned", counters.calls),
        counter("calls_us", "Time that they took", counters.calls_us),
        counter("loads_found", "Loads that brought a value", counters.loads_found),
        counter("loads_absent", "Loads of keys that the upstream lacks", counters.loads_absent),
        counter("loads_failed", "Loads that failed", counters.loads_failed),
        counter("loaded_bytes", "Bytes of loaded values", counters.loaded_bytes),
        counter("reads_shared", "Reads that waited for the load of another read", counters.reads.shared),
        counter("reads_stale", "Reads that got an old value", counters.reads.stale),
        counter("reads_absent", "Reads that met a remembered absence", counters.reads.absent),
        counter("reads_timed_out", "Reads whose load took longer than timeout_ms", counters.reads.timeouts),
        counter("reads_shed", "Requests that could not wait, because too many did", counters.reads.shed),
        counter("writes_done", "Changes that the upstream saved", counters.writes_done),
        counter("writes_refused", "Changes that the upstream refused", counters.writes_refused),
        counter("writes_failed", "Tries to save a change that failed", counters.writes_failed),
        counter("shed_full", "Keys and changes that found the queue full", counters.shed_full),
        counter("shed_away", "Keys and changes that found the upstream unreachable", counters.shed_away),
        counter("outages", "Times that the upstream became unreachable", counters.outages),
    ]
}

/// `stats upstream`: the longest prefix first.
pub(crate) fn stats(upstreams: &Upstreams) -> Lines {
    let reports = upstreams.reports_since_reset();
    let mut lines: Lines = vec![("upstreams".into(), reports.len().to_string())];
    for (index, report) in reports.iter().enumerate() {
        let mut put = |name: &str, value: String| lines.push((format!("{index}:{name}"), value));
        put("prefix", shown_prefix(report));
        put("source", report.source.clone());
        rows(report).iter().for_each(|row| put(row.name, row.value.to_string()));
        if let Some((reason, age)) = &report.last_failure {
            put("last_failure", reason.clone());
            put("last_failure_seconds", age.as_secs().to_string());
        }
    }
    lines
}

/// The section `upstreams` of INFO.
pub(crate) fn info(upstreams: &Upstreams) -> Lines {
    let line = |(index, report): (usize, &Report)| {
        let figures = rows(report).map(|row| format!(",{}={}", row.name, row.value));
        (format!("upstream{index}"), format!("prefix={}{}", shown_prefix(report), figures.concat()))
    };
    upstreams.reports_since_reset().iter().enumerate().map(line).collect()
}

/// Adds the upstream options to `stats settings`.
pub(crate) fn with_settings(mut lines: Lines, upstreams: &Upstreams) -> Lines {
    let all: Vec<_> = upstreams.reports().iter().map(|report| format!("{}={}", report.rule, report.source)).collect();
    let access = upstreams.access();
    let path = |path: Option<PathBuf>| path.map_or("none".into(), |path| path.display().to_string());
    let own = [
        ("upstream", if all.is_empty() { "none".into() } else { all.join(",") }),
        ("upstream_ca", path(access.ca_file)),
        ("upstream_credentials", path(access.credentials_file)),
        ("upstream_proxy", if access.uses_proxy { "yes" } else { "no" }.into()),
    ];
    lines.extend(own.map(|(name, value)| (format!("pbcache_{name}"), value)));
    lines
}

/// The upstream's prefix as it is shown. The empty prefix is `*`, because programs that parse `stats` need a word.
pub(crate) fn shown_prefix(report: &Report) -> String {
    if report.rule.prefix.is_empty() { "*".into() } else { report.rule.name() }
}
