// The five views, chosen by the address's fragment. Only the visible view is drawn, and only it sends requests.

import { startSearch } from "./browse.js";
import { loadClients } from "./clients.js";
import { loadDisk, showFlash } from "./disk.js";
import { $, all, update } from "./dom.js";
import { loadGrid, showHandoff } from "./handoff.js";
import { loadMemory, loadOwners, loadTop } from "./keys.js";
import { loadOptions, showMachine } from "./machine.js";
import { loadMembers } from "./members.js";
import { loadOrdered } from "./ordered.js";
import { showOverview } from "./overview.js";
import { showPlots } from "./plots.js";
import { loadSafety } from "./safety.js";
import { loadUpstreams } from "./upstreams.js";
import "./orders.js";

const POLL_MS = 2000;

/** `draw` runs at each event, `poll` every POLL_MS, `open` once when the view is chosen. */
const VIEWS = new Map([
  ["#overview", { draw: [showOverview, showPlots], poll: [loadSafety] }],
  ["#ring", { draw: [showHandoff], poll: [loadMembers, loadOrdered, loadGrid] }],
  ["#clients", { poll: [loadClients] }],
  ["#keys", { poll: [loadOwners, loadTop], open: [startSearch, loadMemory] }],
  ["#node", { draw: [showMachine, showFlash], poll: [loadDisk, loadUpstreams], open: [loadOptions] }],
]);

const chosen = () => (VIEWS.has(location.hash) ? location.hash : "#overview");
const run = (phase) => Promise.all((VIEWS.get(chosen())[phase] ?? []).map((step) => step()));

export const drawView = () => run("draw");

function openView() {
  for (const link of all("nav a")) {
    link.ariaCurrent = link.hash === chosen() ? "page" : null;
    $(`${link.hash}-view`).hidden = link.hash !== chosen();
  }
  update($("#done"));
  for (const phase of ["draw", "poll", "open"]) run(phase);
}

async function poll() {
  try {
    if (!document.hidden) await run("poll");
  } finally {
    setTimeout(poll, POLL_MS);
  }
}

export function startViews() {
  addEventListener("hashchange", openView);
  $("dialog").addEventListener("close", () => run("poll"));
  openView();
  setTimeout(poll, POLL_MS);
}
