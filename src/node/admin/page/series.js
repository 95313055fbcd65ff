// The samples behind the plots, at three resolutions: this node's own, and the ring's sums, which exist only in this page.

/** As in ../api/history.rs. */
const PERIODS_MS = { hour: 10000, day: 240000 };
const SAMPLES_KEPT = 360;
const FIGURES_KEPT = 300;
const COUNTERS = ["requests", "gets", "hits", "stores", "evictions"];
const GAUGES = ["items", "connections", "memory_used_bytes", "memory_limit_bytes"];

export const emptySeries = () => ({ figures: [], hour: [], day: [] });

export function append(series, now) {
  series.figures = [...series.figures.slice(-FIGURES_KEPT), now];
  for (const [name, periodMs] of Object.entries(PERIODS_MS)) {
    if (now.unix_ms - (series[name].at(-1)?.unix_ms ?? 0) >= periodMs) series[name] = [...series[name].slice(-SAMPLES_KEPT), now];
  }
}

/**
 * The ring's sample after `last`. Its counters grow by each node's growth between two reports: in a plain sum, a node that comes back
 * would add all its past commands at once.
 */
export function sumOf(reports, reportsBefore, last) {
  const before = new Map(reportsBefore.map(({ id, report }) => [id, report]));
  const present = reports.filter(({ report }) => report);
  const sum = (read) => present.reduce((total, { id, report }) => total + read(report, before.get(id) ?? report), 0);
  const counters = COUNTERS.map((name) => [name, (last?.[name] || 0) + sum((now, old) => Math.max(0, now[name] - old[name]))]);
  const gauges = GAUGES.map((name) => [name, sum((now) => now[name])]);
  return { ...Object.fromEntries([...counters, ...gauges]), unix_ms: reports[0].report.unix_ms, nodes: present.length, members: reports.length };
}
