// A member's number, colour, name and link state, and the I/O backend, the same in every view.

import { badge, html } from "./dom.js";
import { seconds } from "./format.js";
import { memberOf, reportOf, state } from "./state.js";

const COLOURS = 6;
export const colourOf = (index) => `colour${index % COLOURS}`;

const hostOf = (address) => address.replace(/:\d+$/, "");
const isLoopback = (host) => /^(127\.[\d.]+|\[::1\]|localhost)$/.test(host);

/** The address of another member's admin page, unless it listens on the loopback of another machine. */
function pageOf({ id, address }) {
  const admin = reportOf(id)?.admin;
  if (!admin || id === state.ring.me) return null;
  const reachable = admin.replace(/^(0\.0\.0\.0|\[::\])/, () => hostOf(address));
  const isLocal = isLoopback(hostOf(address)) && isLoopback(location.hostname);
  return isLoopback(hostOf(reachable)) && !isLocal ? null : `${location.protocol}//${reachable}/`;
}

export function nameOf({ id }) {
  const member = memberOf(id);
  if (!member) return id;
  const index = state.ring.nodes.indexOf(member);
  const href = pageOf(member);
  return [html("span", { class: `chip ${colourOf(index)}` }, index + 1), href ? html("a", { href }, id) : html("span", {}, id)];
}

export function reachOf(member) {
  if (member.state === "here") return badge("ok", "this node");
  if (member.state === "away") return badge("bad", member.away_s >= 1 ? `unreachable for ${seconds(member.away_s)}` : "unreachable");
  if (member.state === "partly up") return badge("warn", "partly unreachable");
  // Idle links do not notice a crash, and are not made before they are needed. A report is newer evidence.
  if (reportOf(member.id)) return badge("ok", "up");
  return reportOf(member.id) === null ? badge("bad", "unreachable") : badge("idle", member.state === "up" ? "up" : "unknown");
}

/** A sum over the ring counts an item once for each replica, so it falls when a node is missing, also if no item is lost. */
export const itemsTitle = () => (state.ring.nodes.length > 1 && state.ring.redundancy > 1 ? "Item replicas" : "Items");

export const backendOf = ({ io }) => ({ pump: "io_uring", streams: "io_uring streams" })[io] ?? io;
