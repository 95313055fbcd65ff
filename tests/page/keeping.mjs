// A lone node with a log is killed and started again while its page is open.

import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import { checkConsole, looks, page, sees } from "./browser.mjs";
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
  await looks("disk");
  checkConsole(/net::ERR_|status of 503/);
  await kill(0);
}

export async function keeping() {
  const folder = mkdtempSync(path.join(tmpdir(), "pbcache-page-"));
  await restart(["--cores", "1", "--durability", "always", "--data_dir", folder]).finally(() => rmSync(folder, { recursive: true }));
}
