// The answer to "is my data safe?": the keys by their replicas, what happens next, and the loss at a restart or crash.
// Below it stand the node's verdicts. The overview leaves out those that repeat the answer.

import { get, load } from "./api.js";
import { $, html, notice, svg, update, withCode } from "./dom.js";
import { sentence } from "./format.js";
import { state } from "./state.js";

const LEVELS = { replicated: "ok", single: "idle", degraded: "warn", unknown: "warn", unavailable: "bad" };
const SHARES = [
  { name: "all", level: "ok", title: "All replicas" },
  { name: "too_few", level: "warn", title: "Too few" },
  { name: "none", level: "bad", title: "None reachable" },
  { name: "unknown", level: "idle", title: "Unknown" },
];

/** The steps of the answer on the screen, and the node's last verdicts. */
let steps = [];
let verdicts = [];

// These match the sentences of ../../statistics/overview.rs and ../api/safety/steps.rs. A sentence that they miss is shown twice, not lost.
const isOutage = (text, id) => ["is", "has been"].some((verb) => text.startsWith(`Node ${id} ${verb} unreachable`));
const isBacklog = (text, id) => ["hints", "sent whole"].some((end) => text.endsWith(` ${end} to node ${id}.`));

/** Whether a verdict of any node repeats a step of the answer. */
export const repeatsAnswer = (verdict) =>
  steps.some(({ node, text }) => {
    if (text.startsWith(`${node} is unreachable.`)) return isOutage(verdict, node) || isBacklog(verdict, node);
    return text.startsWith("The others are sending") && isBacklog(verdict, node);
  });

export function showVerdicts(latest) {
  verdicts = latest;
  update($("#verdict"), ...verdicts.map(({ level, text }) => notice(repeatsAnswer(text) ? `${level} repeated` : level, sentence(text))));
}

/** The shares come from a sample, so whole numbers suffice. Rounding never makes one nothing or everything. */
function rounded(share) {
  if (share > 0 && share < 0.01) return "< 1 %";
  return `${share < 1 ? Math.min(99, Math.round(100 * share)) : 100} %`;
}

function drawShares(replicas) {
  let end = 0;
  const part = ({ name, level }) => {
    end += replicas[name];
    return svg("rect", { class: level, x: end - replicas[name], width: replicas[name], height: 1 });
  };
  const figure = ({ name, level, title }) =>
    html("div", { class: replicas[name] > 0 ? level : "zero" }, html("dt", {}, title), html("dd", {}, rounded(replicas[name])));
  const frame = { viewBox: "0 0 1 1", preserveAspectRatio: "none", "aria-hidden": true };
  return html("div", {}, html("dl", {}, ...SHARES.map(figure)), svg("svg", frame, ...SHARES.map(part)));
}

/** The loss is this node's alone. While other replicas make up for it, it is folded away, unless a disk has failed. */
function drawLines({ state: condition, summary, next, loss }) {
  const list = (lines) => html("ul", {}, ...lines.map((line) => html("li", {}, ...withCode(line))));
  const lines = next.map(({ text }) => text);
  const ownLoss = `Where this node has the only replica: ${loss.text[0].toLowerCase()}${loss.text.slice(1)}`;
  if (summary === loss.text) return [list(lines)];
  if (condition !== "replicated" || loss.text.includes("failed")) return [list([...lines, ownLoss])];
  const open = $("#answer details")?.open ? { open: "" } : {};
  return [list(lines), html("details", open, html("summary", {}, "If the other replicas are lost"), list([ownLoss]))];
}

function show(safety, place) {
  const isRing = state.ring.nodes.length > 1;
  const summary = html("p", { class: `notice ${LEVELS[safety.state]}`, role: "status" }, safety.summary);
  update($("#safety-scope"), isRing ? "the whole ring" : "a standalone node");
  update(place, html("div", {}, summary, ...drawLines(safety)), ...(isRing ? [drawShares(safety.replicas)] : []));
  steps = safety.next;
}

export async function loadSafety() {
  await load($("#answer"), get("safety"), show);
  // An error has taken the place of the steps.
  if (!$("#answer ul")) steps = [];
  showVerdicts(verdicts);
}
