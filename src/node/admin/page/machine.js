// This node's cores, kernel settings and options.

import { get, load } from "./api.js";
import { $, badge, bar, left, prose, right, table } from "./dom.js";
import { known, number, percent, seconds } from "./format.js";
import { rate, state } from "./state.js";

/** As limits::CORE_SILENCE_MS_MAX. */
const SILENCE_MS_MAX = 5000;

function busy({ now, before }) {
  if (now.silent_ms > SILENCE_MS_MAX) return badge("bad", `silent for ${seconds(now.silent_ms / 1000)}`);
  const share = Math.min(1, rate(now, before, "busy_s") || 0);
  return [bar(share, `Core ${now.core} busy`), percent(share)];
}

const perSecond = (title, counter) => right(title, ({ now, before }) => known(rate(now, before, counter), number));

const CORE_COLUMNS = [
  left("Core", ({ now }) => now.core),
  left("Busy", busy),
  perSecond("Commands/s", "requests"),
  perSecond("To other cores/s", "crossed"),
  perSecond("Evictions/s", "evictions"),
  right("Clients and links", ({ now }) => number(now.connections)),
  right("Items", ({ now }) => number(now.items)),
];

const TUNING_COLUMNS = [
  left("Setting", ({ name }) => name),
  left("State", (knob) => badge({ good: "ok", wanting: "warn" }[knob.state] ?? "idle", knob.state)),
  prose("Found", ({ found }) => found),
  prose("Wanted", ({ wanted }) => wanted),
];

const coresOf = (figures) => figures?.cores.map((core) => ({ ...core, unix_ms: figures.unix_ms })) ?? [];

export function showMachine() {
  const earlier = coresOf(state.figures.at(-2));
  const cores = coresOf(state.figures.at(-1)).map((now, index) => ({ now, before: earlier[index] }));
  const knobs = state.node.tuning.filter((knob) => knob.state !== "not applicable");
  table($("#cores"), CORE_COLUMNS, cores);
  table($("#tuning"), TUNING_COLUMNS, knobs);
}

export function loadSettings() {
  const columns = [left("Name", ([name]) => name), prose("Value", ([, value]) => value)];
  return load($("#settings"), get("settings"), (settings, place) => table(place, columns, Object.entries(settings)));
}
