// The sums of the ring, and a row for each node.

import { $, bar, html, left, right, table, update } from "./dom.js";
import { bytes, known, number, percent, rare, seconds } from "./format.js";
import { itemsTitle, nameOf, reachOf } from "./labels.js";
import { drawRing } from "./picture.js";
import { repeatsAnswer } from "./safety.js";
import { rate, reportOf, state } from "./state.js";

/** The rates and contents of a node. Nodes of 0.1.0 report no evictions: NaN, in the sum too. */
function loadOf({ id }) {
  const isOwn = id === state.ring.me;
  const [now, before] = isOwn ? [state.figures.at(-1), state.figures.at(-2)] : [reportOf(id), reportOf(id, state.reportsBefore)];
  if (!now) return null;
  const rates = ["requests", "gets", "hits", "stores", "evictions"].map((counter) => [counter, rate(now, before, counter)]);
  const used = now.memory_used_bytes ?? now.segment_bytes + now.index_bytes;
  return { ...now, ...Object.fromEntries(rates), evicted: now.evictions, used, limit: now.memory_limit_bytes };
}

function showSums(loads) {
  const { nodes } = state.ring;
  const sum = (part) => (loads.length > 0 ? loads.reduce((total, load) => total + load[part], 0) : Number.NaN);
  const shown = (part, format = number) => known(sum(part), format);
  const tile = (title, figure, ...note) =>
    html("div", { class: "card" }, html("dt", {}, title), html("dd", { class: "figure" }, figure), html("dd", {}, ...note));
  const scope = loads.length === nodes.length ? "The whole ring" : `${loads.length} of ${nodes.length} nodes`;
  update($("#sums-title"), nodes.length === 1 ? "This node" : scope);
  update(
    $("#sums"),
    tile("Commands/s", shown("requests"), `${shown("stores")} stores/s`),
    tile("Hit ratio", known(sum("hits") / sum("gets"), percent), `of ${shown("gets")} gets/s`),
    tile("Evictions/s", shown("evictions", rare), `${shown("evicted")} in all`),
    tile("Memory", shown("used", bytes), bar(sum("used") / sum("limit") || 0, "Memory in use"), `of ${shown("limit", bytes)}`),
    tile(itemsTitle(), shown("items"), nodes.length > 1 ? `counted on ${loads.length} of ${nodes.length} nodes` : "one replica each"),
    tile("Clients", shown("connections"), "open connections"),
  );
}

const COLUMNS = [
  left("Node", nameOf),
  left("State", reachOf),
  right("Commands/s", ({ load }) => known(load?.requests, number)),
  right("Gets/s", ({ load }) => known(load?.gets, number)),
  right("Hit ratio", ({ load }) => known(load?.hits / load?.gets, percent)),
  right("Evictions/s", ({ load }) => known(load?.evictions, rare)),
  right("Memory", ({ load }) => known(load?.used / load?.limit, percent)),
  right("Items", ({ load }) => known(load?.items, number)),
  right("Clients", ({ load }) => known(load?.connections, number)),
  right("Up for", ({ load }) => known(load?.uptime_s, seconds)),
];

export function showOverview() {
  const { nodes, redundancy, me } = state.ring;
  const rows = nodes.map((member) => ({ ...member, load: loadOf(member) }));
  showSums(rows.flatMap(({ load }) => load ?? []));
  $("#nodes-card").hidden = nodes.length === 1;
  table($("#nodes"), COLUMNS, rows);
  update($("#ring-size"), `${nodes.length} in the ring, replication factor ${redundancy}`);
  const isNews = ({ level, text }) => level !== "ok" && !repeatsAnswer(text);
  const troubled = state.reports.filter(({ id, report }) => id !== me && report && isNews(report.verdict));
  const remark = ({ id, report }) => html("li", {}, html("b", {}, id), ` reports: ${report.verdict.text}`);
  update($("#remarks"), ...troubled.map(remark));
  drawRing($("#picture"));
}
