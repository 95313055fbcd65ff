// The admin page: one stream of events fills `state`, and the visible view (views.js) draws it. No library, no build step.
//
//   hello   { node, ring }   at first, and when the ring changes; the page comes with it, too
//   figures { .. }           once a second: counters since the start, of which the page makes rates
//   nodes   { nodes }        once a second in a ring: every node's report
//
// A new module needs a row in ../page.rs.

import { get } from "./api.js";
import { $, all, update } from "./dom.js";
import { bytes, counted, seconds } from "./format.js";
import { trackHandoff } from "./handoff.js";
import { backendOf } from "./labels.js";
import { showVerdicts } from "./safety.js";
import { append, emptySeries, sumOf } from "./series.js";
import { memberOf, state } from "./state.js";
import { drawView, startViews } from "./views.js";

const RETRY_MS = 2000;
const SILENT = { level: "bad silent", text: "This node is unreachable, or too many pages watch it already. The figures below are old." };

/** The node judges by its links, which miss the death of a member that no request needs. A missing report shows it. */
function withSilentMembers(verdicts) {
  // "it is away" only repeats the links' state, which may have changed since.
  const silent = state.reports.filter(({ id, report, trouble }) => !report && trouble !== "it is away" && memberOf(id)?.away_s === null);
  const warnings = silent.map(({ id, trouble }) => ({ level: "warn", text: `Node ${id} is unreachable: ${trouble.replace(`${id}: `, "")}` }));
  return warnings.length > 0 ? [...verdicts.filter(({ level }) => level !== "ok"), ...warnings] : verdicts;
}

function showAbout({ uptime_s, resident_bytes }) {
  const { version, memcached_version, cores, pid } = state.node;
  const program = `pbcache ${version}, speaks as memcached ${memcached_version}`;
  update(
    $("#about"),
    `${program} · ${counted(cores, "core")} on ${backendOf(state.node)} · up for ${seconds(uptime_s)} · process ${pid}, ${bytes(resident_bytes)} resident`,
  );
}

function handleHello({ node, ring }) {
  Object.assign(state, { node, ring });
  document.title = `pbcache ${node.id}`;
  update($("#who"), node.id);
  $("#token").hidden = !node.actions_allowed;
  $("#read-only").hidden = node.actions_allowed;
  document.body.classList.toggle("read-only", !node.actions_allowed);
  for (const field of all("[name=database]")) field.max = node.databases - 1;
  showVerdicts(node.verdicts);
}

function handleFigures(now) {
  append(state, now);
  for (const peer of now.peers) Object.assign(memberOf(peer.id) ?? {}, peer);
  showVerdicts(withSilentMembers(now.verdicts));
  showAbout(now);
  trackHandoff();
}

function handleNodes({ nodes }) {
  // The node keeps reports for a second, so the same ones may come twice, with no rate between them.
  if (nodes[0].report.unix_ms === state.reports[0]?.report.unix_ms) return;
  Object.assign(state, { reports: nodes, reportsBefore: state.reports });
  append(state.sums, sumOf(nodes, state.reportsBefore, state.sums.figures.at(-1)));
}

async function handleOpen() {
  // The node may have been restarted, with counters from 0.
  Object.assign(state, emptySeries(), { sums: emptySeries(), reports: [], reportsBefore: [] });
  // Without a history the plots begin now; the stream tells if the node is gone.
  const history = await get("history").catch(() => null);
  if (history) Object.assign(state, { hour: history.samples, day: history.day_samples });
  drawView();
}

function listen() {
  const stream = new EventSource("/api/v1/events");
  for (const [name, handle] of Object.entries({ hello: handleHello, figures: handleFigures, nodes: handleNodes })) {
    stream.addEventListener(name, ({ data }) => {
      handle(JSON.parse(data));
      drawView();
    });
  }
  stream.addEventListener("open", handleOpen);
  stream.addEventListener("error", async () => {
    if (stream.readyState !== EventSource.CLOSED) return showVerdicts([SILENT]);
    // The node has refused the stream. One that is loading its items tells its progress with every refusal.
    const refusal = await get("node").catch((error) => error);
    showVerdicts([refusal.status === 503 ? { level: "warn", text: refusal.message } : SILENT]);
    setTimeout(listen, RETRY_MS);
  });
}

handleHello(JSON.parse($("#first").textContent));
startViews();
listen();
