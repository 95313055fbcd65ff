// This node's log, snapshots, last recovery and flash tier.

import { get, load } from "./api.js";
import { $, badge, bar, left, prose, table } from "./dom.js";
import { bytes, counted, number, seconds, sentence } from "./format.js";
import { state } from "./state.js";

const PROMISES = {
  none: "a crash loses all items",
  snapshot: "a crash loses the changes since the last snapshot",
  everysec: "a power loss loses about the last second of writes",
  always: "every acknowledged write is on disk",
};
const LOG_LEVELS = { ok: "ok", rewriting: "warn", failed: "bad", abandoned: "bad" };
const COLUMNS = [left("Subject", ([subject]) => subject), prose("State", ([, ...parts]) => parts)];

function logRows(disk) {
  if (disk.log_state === "off") return [];
  return [
    ["Log", badge(LOG_LEVELS[disk.log_state], disk.log_state), ` ${disk.log_error ?? ""}`],
    ["Size", bar(disk.log_bytes / disk.log_limit_bytes || 0, "Size of the log"), `${bytes(disk.log_bytes)} of ${bytes(disk.log_limit_bytes)}`],
    ["Written", `${bytes(disk.written_bytes)}; ${bytes(disk.unsynced_bytes)} not yet synced`],
    ["Syncs", `${number(disk.syncs)}, of which ${number(disk.delayed_syncs)} late`],
    ["Errors", `${number(disk.disk_errors)}; ${counted(disk.refused_writes, "write")} refused`],
  ];
}

function snapshot(disk) {
  if (disk.snapshot_running) return [badge("warn", "being written")];
  if (disk.snapshot_error) return [badge("bad", "failed"), ` ${disk.snapshot_error}`];
  if (disk.snapshot_unix_s === 0) return ["none"];
  return [`${new Date(1000 * disk.snapshot_unix_s).toLocaleString("en-GB")}; ${counted(disk.changes_since_snapshot, "change")} since`];
}

function start(disk) {
  if (disk.cold_start) return [`Cold. ${sentence(disk.cold_start)}`];
  const loaded = `${counted(disk.recovered_items, "item")} from ${bytes(disk.recovered_bytes)} in ${seconds(disk.recovery_ms / 1000)} `;
  return disk.damaged_bytes > 0 ? [loaded, badge("bad", `${bytes(disk.damaged_bytes)} damaged`)] : [loaded];
}

function rowsOf(disk) {
  const rows = [["Durability", `${disk.durability}: ${PROMISES[disk.durability]}`]];
  if (disk.memory_file) rows.push(["Memory file", disk.memory_file]);
  if (disk.data_dir) rows.push(["Folder", disk.data_dir], ...logRows(disk), ["Last snapshot", ...snapshot(disk)]);
  if (disk.memory_file || disk.data_dir) rows.push(["Start", ...start(disk)]);
  return rows;
}

export const loadDisk = () => load($("#disk"), get("storage"), (disk, place) => table(place, COLUMNS, rowsOf(disk)));

const CAUSES = { disk_full: "disk full", disk_slow: "disk slow", write_budget: "write budget", unreadable: "unreadable", memory: "memory full" };

const filling = (used, limit, label) => [bar(used / limit || 0, label), `${bytes(used)} of ${bytes(limit)}`];

function flashErrors({ read_errors, checksum_errors, write_errors, last_error }) {
  if (read_errors + checksum_errors + write_errors === 0) return ["none"];
  const counts = `${counted(read_errors, "read")}, ${counted(checksum_errors, "checksum")}, ${counted(write_errors, "write")}`;
  return [badge("bad", counts), ` ${last_error ?? ""}`];
}

function flashRows(flash) {
  const evictions = Object.entries(CAUSES).flatMap(([cause, text]) => {
    const count = flash[`evictions_${cause}`];
    return count > 0 ? `${text}: ${number(count)}` : [];
  });
  return [
    ["Values", ...filling(flash.live_bytes, flash.limit_bytes, "Flash in use"), ` in ${counted(flash.values, "value")}`],
    ...(flash.kept_bytes > 0 ? [["Not evictable", ...filling(flash.kept_bytes, flash.kept_limit_bytes, "Room for values that are kept")]] : []),
    ["Read", `${bytes(flash.read_bytes)} for ${counted(flash.hits, "hit")}; ${counted(flash.blocking_reads, "blocking read")}`],
    ["Written", `${bytes(flash.written_bytes)} for ${bytes(flash.spilled_bytes)} spilled`],
    ["Evictions", evictions.join("; ") || "none"],
    ["Errors", ...flashErrors(flash)],
  ];
}

export function showFlash() {
  const flash = state.figures.at(-1)?.flash;
  $("#flash").parentElement.hidden = !flash;
  if (flash) table($("#flash"), COLUMNS, flashRows(flash));
}
