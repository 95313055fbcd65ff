// A standalone node with a log is killed and started again while its page is open. Then a node fills its flash tier.

import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import { check, checkConsole, looks, page, sees, view } from "./browser.mjs";
import { kill, set, start, talk, urls } from "./nodes.mjs";

async function restart(options) {
  await start(0, options);
  await talk(20, set);
  await page.goto(`${urls[0]}#node`);
  await sees("the mode and the log are shown", "#disk", /always: .*Logok.*Last snapshotnone/);
  await kill(0);
  await start(0, options);
  await sees("the recovery is shown", "#disk", /Start20 items from/);
  await sees("the page listens again", "#verdict .ok", "20 items");
  check("a node without --flash shows no tier", await page.isHidden("h2:text('Flash tier')"));
  await looks("disk");
  await view("overview");
  await sees("the loss at a crash comes first", "#answer .notice", "Neither a restart nor a crash loses");
  await sees("the disk has a plot", "#plots h3", "Disk/s");
  check("a standalone node shows no ring", await page.isHidden("#nodes-card"));
  await looks("standalone");
  checkConsole(/net::ERR_|status of 503/);
  await kill(0);
}

async function spill(options) {
  await page.goto("about:blank");
  await start(0, options);
  await talk(1000, (key) => `set key${key} 0 0 80000\r\n${"v".repeat(80000)}\r\n`);
  await page.goto(`${urls[0]}#node`);
  await sees("the flash tier is shown", "#flash", /of 32.0 MiB in \d+ values.*Evictionsdisk full: \d+.*Errorsnone/);
  await looks("flash");
  checkConsole(/net::ERR_/);
  await kill(0);
}

export async function keeping() {
  const folder = mkdtempSync(path.join(tmpdir(), "pbcache-page-"));
  const alone = ["--cores", "1", "--redundancy", "1"];
  try {
    await restart([...alone, "--durability", "always", "--data_dir", path.join(folder, "data")]);
    await spill([...alone, "--flash", `${folder}/flash:32m`]);
  } finally {
    rmSync(folder, { recursive: true });
  }
}
