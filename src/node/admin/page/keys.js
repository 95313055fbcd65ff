// One key with its owners, value and copies; the hottest keys; memory by time to live.

import { get, load, post, token } from "./api.js";
import { $, badge, bar, html, left, notice, onSubmit, prose, right, table, update } from "./dom.js";
import { bytes, clock, known, NONE, number, percent, seconds } from "./format.js";
import { nameOf } from "./labels.js";
import { drawRing } from "./picture.js";
import { state } from "./state.js";

/** The key that was looked up last. */
let key = null;

/** Whether keys may be asked for. If not, `place` gets the reason. */
function mayShowKeys(place) {
  const { keys_shown, actions_allowed } = state.node;
  if (keys_shown || (actions_allowed && token())) return true;
  const remedy = actions_allowed ? "enter the token above" : "start the node with --admin_token_file or --admin_keys";
  update(place, notice("idle", `To see keys and values, ${remedy}.`));
  return false;
}

function copyState({ trouble, copy, serves }) {
  if (trouble) return badge("bad", trouble);
  if (!copy || copy.is_deleted) return badge("idle", copy ? "deleted" : "no copy");
  return copy.is_stale ? badge("warn", "stale") : badge("ok", serves ? "answers" : "copy");
}

const COPY_COLUMNS = [
  left("Owner", nameOf),
  left("State", copyState),
  left("Written", ({ copy }) => known(copy?.written_unix_ms, clock)),
  right("Size", ({ copy }) => known(copy?.size_bytes, bytes)),
  right("Expires in", ({ copy }) => (copy?.ttl_s === null ? "never" : known(copy?.ttl_s, seconds))),
  right("Version", ({ copy }) => copy?.version ?? NONE),
];

const TOP_COLUMNS = [
  prose("Key", (top) => `${top.is_text ? "" : "base64 "}${top.key}${top.is_whole ? "" : "…"}`),
  right("Commands", ({ share, share_most }) => (share_most > share ? `${percent(share)} to ${percent(share_most)}` : percent(share))),
  right("Reads", ({ reads }) => percent(reads)),
  right("Core", ({ core }) => core),
];

function showOwners(answer, place) {
  const owners = answer.owners.map((owner) => `${owner.id} (${owner.state})`).join(", ");
  const position = answer.partition === undefined ? "" : ` Partition ${answer.partition}, bucket ${number(answer.bucket)}.`;
  update(place, `Owned by ${owners}; ${answer.served_by ?? "no node"} answers for it now.${position}`);
  drawRing($("#key-picture"), answer);
}

/** JavaScript rounds numbers beyond 2^53. Such a CAS is normally the version, which the table has as text. */
const casOf = ({ cas }) => (Number.isSafeInteger(cas) ? `CAS ${cas}, ` : "");

function showItem(item, place) {
  const expiry = item.ttl_s === null ? "never expires" : `expires in ${seconds(item.ttl_s)}`;
  const form = `${item.is_text ? "" : ", shown as base64"}${item.is_whole ? "" : ", cut short"}`;
  const copies = html("div", { class: "stacked" });
  table(copies, COPY_COLUMNS, item.copies);
  update(
    place,
    html("h3", {}, `${bytes(item.size_bytes)}, flags ${item.flags}, ${casOf(item)}${expiry}${form}`),
    html("pre", { tabindex: 0 }, item.value),
    copies,
  );
}

export async function loadOwners() {
  if (key === null) drawRing($("#key-picture"));
  else await load($("#owners"), get("where", { key }), showOwners);
}

export async function loadTop() {
  if (!mayShowKeys($("#top"))) return;
  await load($("#top"), get("top"), ({ samples, keys }, place) => {
    update($("#top-note"), `from ${number(samples)} sampled commands`);
    table(place, TOP_COLUMNS, keys, "No commands in the last minutes.");
  });
}

export function loadMemory() {
  return load($("#memory"), get("memory"), ({ sampled, items, classes }, place) => {
    const total = classes.reduce((sum, each) => sum + each.bytes, 0) || 1;
    const columns = [
      left("Time to live", ({ name }) => name),
      right("Items", (each) => number(each.items)),
      right("Bytes", (each) => bytes(each.bytes)),
      left("Share", (each) => bar(each.bytes / total, each.name)),
    ];
    update($("#memory-note"), `from ${number(sampled)} of ${number(items)} items`);
    table(place, columns, classes);
  });
}

async function storeAndRead(body) {
  await post("actions/set", body);
  return get("key", { key: body.key });
}

onSubmit($("#key"), ({ target: { elements }, submitter }) => {
  key = elements.key.value;
  loadOwners();
  if (submitter?.name === "set") load($("#item"), storeAndRead({ key, value: elements.value.value, ttl_s: Number(elements.ttl.value) }), showItem);
  else if (mayShowKeys($("#item"))) load($("#item"), get("key", { key }), showItem);
});
