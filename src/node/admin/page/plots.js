// Plots of this node, from the day that it has kept and its events, or of the ring's sums.
// Under the pointer, all plots show the values of that moment.

import { $, html, left, right, svg, table, update } from "./dom.js";
import { bytes, clock, known, number, percent, rare, seconds } from "./format.js";
import { itemsTitle } from "./labels.js";
import { rate, state } from "./state.js";

const WIDTH = 300;
const HEIGHT = 100;
/** Grid lines and labels, as fractions of an axis. */
const TICKS = [0, 0.5, 1];
const TABLE_ROWS = 20;
/** The first bucket of the latency histogram ends here; each further one at twice the one before. */
const FIRST_BUCKET_S = 16e-6;

const perSecond = (counter) => (now, before) => rate(now, before, counter);

/** The bound below which this share of the commands between two samples lie. */
const quantile = (share) => (now, before) => {
  let total = 0;
  const below = now.latency.map((count, index) => {
    total += Math.max(0, count - before.latency[index]);
    return total;
  });
  const bucket = below.findIndex((count) => count >= total * share);
  return total === 0 ? Number.NaN : FIRST_BUCKET_S * 2 ** Math.min(bucket, 16);
};

const usedBytes = (now) => now.memory_used_bytes ?? now.segment_bytes + now.index_bytes;

const PLOTS = [
  { title: "Commands/s", format: number, series: { "from clients": perSecond("requests") } },
  { title: "Keys served/s", format: number, series: { gets: perSecond("gets"), stores: perSecond("stores") } },
  { title: "Hit ratio", format: percent, top: () => 1, series: { hits: (now, before) => (now.hits - before.hits) / (now.gets - before.gets) } },
  { title: "Evictions/s", format: rare, series: { evicted: perSecond("evictions") } },
  { title: "Latency in the node", format: seconds, needs: "latency", series: { p50: quantile(0.5), p99: quantile(0.99) } },
  { title: "Memory", format: bytes, top: (now) => now.memory_limit_bytes, series: { used: usedBytes } },
  { title: "Items", format: number, series: { stored: (now) => now.items } },
  { title: "Clients", format: number, series: { open: (now) => now.connections } },
  { title: "Network/s", format: bytes, needs: "sent_bytes", series: { out: perSecond("sent_bytes"), in: perSecond("received_bytes") } },
  { title: "Nodes in the sums", format: number, needs: "nodes", top: (now) => now.members, series: { nodes: (now) => now.nodes } },
  { title: "Unreachable nodes", format: number, needs: "nodes_unreachable", series: { nodes: (now) => now.nodes_unreachable ?? Number.NaN } },
  { title: "Handoff", format: number, needs: "hints_pending", series: { hints: (now) => now.hints_pending ?? Number.NaN } },
  { title: "Disk/s", format: bytes, needs: "disk_written_bytes", series: { written: perSecond("disk_written_bytes") } },
  { title: "Upstream calls/s", format: rare, needs: "upstream_calls", series: { calls: perSecond("upstream_calls") } },
];

const showsRing = () => state.ring.nodes.length > 1 && $("#scope").value === "ring";
const shownSeries = () => (showsRing() ? state.sums : state);

/** The plots for which the samples have figures. */
function plots() {
  const { figures, hour } = shownSeries();
  const last = figures.at(-1) ?? hour.at(-1);
  const titled = (plot) => (plot.title === "Items" && showsRing() ? { ...plot, title: itemsTitle() } : plot);
  return PLOTS.filter(({ needs }) => !needs || (last?.[needs] ?? null) !== null).map(titled);
}

/** An axis of more than an hour may cross midnight. */
const weekday = (unixMs, minutes) => (minutes > 60 ? `${new Date(unixMs).toLocaleDateString("en-GB", { weekday: "short" })} ` : "");

/** The pointer's x in a plot, if it is over one. */
let pointer = null;

/** Each sample of the chosen time with the one before it and its x. A young node's axis is no longer than its life. */
function timeline() {
  const { day, hour, figures } = shownSeries();
  const end = (figures.at(-1) ?? hour.at(-1))?.unix_ms ?? 0;
  const minutes = Math.min(Number($("#span").value), Math.max(1, Math.ceil((end - (day[0]?.unix_ms ?? end)) / 60000)));
  const coarse = minutes > 60 ? day : hour;
  const fine = minutes > 5 ? figures.slice(-2) : figures;
  // Cores write their figures four times a second: a rate between samples closer than a second would be noise.
  const samples = [...coarse.filter(({ unix_ms }) => unix_ms < (fine[0]?.unix_ms ?? Infinity) - 1000), ...fine];
  const steps = samples.slice(1).map((now, index) => ({ now, before: samples[index], x: WIDTH * (1 - (end - now.unix_ms) / 60000 / minutes) }));
  return { minutes, end, steps: steps.filter(({ x }) => x >= 0) };
}

/** A round number for the top of an axis. */
function roundedUp(value, format) {
  if (value <= 0) return 1;
  if (format === bytes) return 2 ** Math.ceil(Math.log2(value));
  const unit = 10 ** Math.floor(Math.log10(value));
  return unit * ([2, 3, 4, 6, 8].find((factor) => factor * unit > value) ?? 10);
}

/** A line and the area below it, interrupted where values are missing. */
function drawSeries(points, index) {
  const runs = [[]];
  for (const point of points) {
    if (Number.isFinite(point[1])) runs.at(-1).push(point.map((part) => part.toFixed(1)));
    else runs.push([]);
  }
  const path = (kind, end) => svg("path", { class: kind, d: runs.map((run) => (run[0] ? `M ${run.join(" ")} ${end(run)}` : "")).join("") });
  const area = path("area", (run) => `V ${HEIGHT} H ${run[0][0]} Z`);
  // With round ends, the empty stroke makes a dot of a single value.
  const line = path("line", () => "h 0");
  return svg("g", { class: `series${index}` }, area, line);
}

function drawPlot({ title, format, top, series }, { minutes, end, steps }, chosen) {
  const values = Object.values(series).map((read) => steps.map(({ now, before }) => read(now, before)));
  const most = top ? Math.max(1, ...steps.map(({ now }) => top(now))) : roundedUp(Math.max(...values.flat().filter(Number.isFinite)), format);
  const points = values.map((list) => list.map((value, step) => [steps[step].x, HEIGHT * (1 - Math.min(1, value / most))]));
  const legend = (name, index) => html("span", { class: `key series${index}` }, `${name} `, html("b", {}, known(values[index][chosen], format)));
  const pointed = pointer === null ? null : steps[chosen];
  const grid = svg("path", { class: "grid", d: TICKS.map((at) => `M 0 ${at * HEIGHT} H ${WIDTH} M ${at * WIDTH} 0 V ${HEIGHT + 4}`).join(" ") });
  const label = (unixMs, length) => weekday(unixMs, minutes) + clock(unixMs).slice(0, length);
  const tick = (at) => html("span", {}, label(end - (1 - at) * minutes * 60000, minutes > 5 ? 5 : 8));
  const cursor = svg("path", { class: "cursor", d: pointed ? `M ${pointed.x} 0 V ${HEIGHT}` : "" });
  const frame = { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", "aria-hidden": true };
  return html(
    "figure",
    { class: "card" },
    html("figcaption", {}, html("h3", {}, title), ...Object.keys(series).map(legend)),
    html("p", { class: "axis" }, html("span", {}, format(most)), html("b", {}, pointed ? label(pointed.now.unix_ms, minutes > 60 ? 5 : 8) : "")),
    svg("svg", frame, grid, ...points.map(drawSeries), cursor),
    html("p", { class: "axis" }, ...(end > 0 ? TICKS.map(tick) : [])),
  );
}

function showTable({ minutes, steps }) {
  const columns = plots().flatMap(({ title, format, series }) =>
    Object.entries(series).map(([name, read]) => right(`${title}: ${name}`, ({ now, before }) => known(read(now, before), format))),
  );
  const rows = steps.toReversed().filter((_, index) => index % Math.ceil(steps.length / TABLE_ROWS) === 0);
  table($("#samples div"), [left("Time", ({ now }) => weekday(now.unix_ms, minutes) + clock(now.unix_ms)), ...columns], rows, "No samples yet.");
}

export function showPlots() {
  const first = showsRing() && state.sums.day[0]?.unix_ms;
  $("#scope").hidden = state.ring.nodes.length === 1;
  update($("#since"), first ? `summed by this page since ${weekday(first, (state.sums.day.at(-1).unix_ms - first) / 60000)}${clock(first)}` : "");
  const time = timeline();
  const chosen = time.steps.findLastIndex(({ x }) => x <= (pointer ?? WIDTH));
  update($("#plots"), ...plots().map((plot) => drawPlot(plot, time, chosen)));
  if ($("#samples").open) showTable(time);
}

function point({ target, clientX }) {
  const box = target.closest("svg")?.getBoundingClientRect();
  pointer = box ? (WIDTH * (clientX - box.left)) / box.width : null;
  showPlots();
}

$("#plots").addEventListener("pointermove", point);
$("#plots").addEventListener("pointerleave", point);
$("#scope").addEventListener("change", showPlots);
$("#span").addEventListener("change", showPlots);
$("#samples").addEventListener("toggle", showPlots);
