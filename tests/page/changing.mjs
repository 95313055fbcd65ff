// A standalone node with a token grows to a ring of three while its page is open, and every button is used.

import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import { check, checkConsole, count, looks, page, sees, soon, view } from "./browser.mjs";
import { connect, ids, kill, set, start, talk, urls } from "./nodes.mjs";

const TOKEN = "0123456789abcdef-page";
/** Names are text, whatever they look like. */
const THIRD = "<i>third";

const press = (order, node = "") => page.click(`[data-order=${order}][data-node="${node}"]`);
const isLocked = () => page.isDisabled("[name=confirm]");
const members = (rows) => sees(`the ring is settled with ${rows}`, `#ring-view:has(#standing .ok) #members tbody tr:nth-child(${rows}):last-child`);

async function confirm(result) {
  await page.click("[name=confirm]");
  await sees(`the result is told: ${result}`, "#done .ok", result);
}

async function joining() {
  await sees("a standalone node says why it has no buttons", "#changes", "is alone");
  await talk(900, set);
  await start(1, ["--cores", "1", "--join", ids[0]]);
  await start(2, ["--cores", "1", "--join", ids[0], "--node_id", THIRD]);
  await members(3);
  await sees("all have the same member list", "#members tbody", /yes.*yes.*yes/);
  await sees("the log has the join", "#log tr", new RegExp(`${THIRD}.*→ normal`));
}

async function tokenAndPace() {
  await press("pace");
  await sees("the token is asked for", "#plan", "Enter the token");
  await page.fill("dialog [name=token]", "wröng €");
  await sees("a wrong token is told", "#plan .bad", "The token is wrong");
  check("without a plan there is no order", await isLocked());
  await page.fill("dialog [name=token]", TOKEN);
  await page.fill("[name=amount]", "1");
  await confirm("hands over 1 item");
}

async function weightAndCancel() {
  await press("weight", ids[1]);
  await sees("the plan is a table", "#plan tbody tr:nth-child(3)", "→");
  await page.fill("[name=amount]", "4000000000");
  await sees("a refused plan says why", "#plan .bad", "4000000000");
  check("the earlier plan no longer counts", await isLocked());
  await page.fill("[name=amount]", "9");
  await confirm("9");
  await sees("the change shows its progress", ".change", /weight.* of about \d+ items/);
  await looks("ring");
  await press("cancel", ids[1]);
  await sees("cancel has a plan", "#plan", "with weight 1");
  await confirm(ids[1]);
  await press("pace");
  await page.fill("[name=amount]", "");
  await confirm("--handoff_rate");
  await members(3);
}

async function removeAndLeave() {
  check("a member that runs cannot be removed", (await count("[data-order=remove]")) === 0);
  await press("leave", ids[1]);
  await sees("a leave has no objection", "[name=confirm]:enabled");
  await kill(2);
  await page.click("[name=confirm]");
  await sees("an order that is refused after its plan says why", "#plan .bad", THIRD);
  await page.click("[name=back]");
  await sees("the outage is among the changes", "#log tr", `${THIRD}became unreachable`);
  await sees("a dead member can only be removed", `#members tr:has(.bad) .buttons`, /^Remove$/);
  await view("overview");
  await sees("the time of its removal is told", "#answer li", new RegExp(`${THIRD} is unreachable.*removes it in about 1\\d min`));
  check("no name has become markup", (await count("i")) === 0);
  await looks("removal");
  await view("ring");
  await press("remove", THIRD);
  await confirm(THIRD);
  await members(2);
  await sees("the death of a removed member stays among the changes", "#log tr", `${THIRD}became unreachable`);
  await press("leave", ids[1]);
  await sees("leaving too few nodes meets an objection", "#plan .warn");
  check("an objection needs --force", await isLocked());
  await looks("plan");
  await page.check("[name=force]");
  await confirm("leaving");
  await members(1);
}

async function closeAndStore() {
  connect().resume().write("CLIENT SETNAME <i>worker</i>\r\n");
  await view("clients");
  await page.fill("#filter", "worker");
  await sees("a client is found by its name", "#connections", "<i>worker</i>");
  await looks("clients");
  await page.click("#connections tr:has-text('worker') button");
  await confirm("is closed");
  await sees("it is gone", "#connections", "No client matches");
  await view("keys");
  await page.click("#key summary");
  await page.fill("#key [name=key]", "a b+c&d");
  await page.fill("#key [name=value]", "<i>new</i>");
  await page.click("#key [name=set]");
  await sees("a value is stored", "#item pre", "<i>new</i>");
}

export async function changing() {
  const folder = mkdtempSync(path.join(tmpdir(), "pbcache-page-"));
  writeFileSync(path.join(folder, "token"), TOKEN, { mode: 0o600 });
  await start(0, ["--cores", "1", "--admin_token_file", path.join(folder, "token")]).finally(() => rmSync(folder, { recursive: true }));
  await page.goto(`${urls[0]}#ring`);
  for (const step of [joining, tokenAndPace, weightAndCancel, removeAndLeave, closeAndStore]) await step();
  checkConsole(/status of (401|409)/);
  await kill(0);
  await sees("a node that is gone is told", "#verdict .bad", "is unreachable");
  await view("overview");
  await page.waitForSelector("#answer > .bad", { state: "attached" });
  // biome-ignore lint/performance/useDomNodeTextContent: only the visible text counts
  await soon("it is told once", () => document.querySelector("main").innerText.match(/This node is unreachable/g).length === 1);
}
