// Chromium, and the checks that all stories use.

import { existsSync, readFileSync } from "node:fs";
import { createRequire } from "node:module";
import path from "node:path";

const PATIENCE_MS = 60000;
const [modules, shots] = process.argv.slice(3);
const require = createRequire(path.resolve(modules, "package.json"));
const axe = readFileSync(require.resolve("axe-core/axe.min.js"), "utf8");
const executablePath = ["/usr/bin/chromium", "/usr/bin/chromium-browser", "/usr/bin/google-chrome"].find(existsSync);

export const browser = await require("playwright-core").chromium.launch({ executablePath, args: ["--no-sandbox", "--disable-dev-shm-usage"] });
export const page = await browser.newPage({ viewport: { width: 1280, height: 900 } });
export const counts = { passed: 0, failed: 0 };

export function check(name, holds, found = "") {
  counts[holds ? "passed" : "failed"] += 1;
  if (!holds) console.log(`not so: ${name}: ${found}`);
}

const complaints = [];
page.setDefaultTimeout(PATIENCE_MS);
page.on("pageerror", (error) => check("no script fails", false, error.stack));
page.on("console", (message) => {
  if (["error", "warning"].includes(message.type())) complaints.push(message.text());
});

/** The browser logs every failed request. Since the last call, only those that a story provoked may be there. */
export function checkConsole(provoked = /^$/) {
  const others = complaints.splice(0).filter((complaint) => !provoked.test(complaint));
  check("the console is quiet", others.length === 0, others.join("; "));
}

export const view = (name) => page.click(`nav a[href="#${name}"]`);
export const count = (selector) => page.locator(selector).count();

/** Waits for a visible element with this text. Later steps build on it, so its absence ends the story. */
export async function sees(name, selector, hasText) {
  const found = page.locator(selector, { hasText }).first();
  await found.waitFor().catch(async () => {
    throw new Error(`not so: ${name}; the page says:\n${await page.innerText("body")}`);
  });
  check(name, true);
}

/** Checks a condition that may take some events to hold. `holds` runs in the page; the story goes on if it fails. */
export async function soon(name, holds, argument) {
  const held = await page.waitForFunction(holds, argument).catch(() => null);
  check(name, held !== null, held ? "" : await page.innerText("main"));
}

/** Judges the screen narrow and dark, then wide and light, and leaves a picture of each. */
export async function looks(name) {
  if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(axe);
  for (const [colorScheme, width] of Object.entries({ dark: 390, light: 1280 })) {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize({ width, height: 900 });
    const { violations } = await page.evaluate(() => window.axe.run(document, { resultTypes: ["violations"], preload: false }));
    const serious = violations.filter(({ impact }) => ["serious", "critical"].includes(impact)).map(({ id, nodes }) => `${id} ${nodes[0].html}`);
    check(`axe-core finds nothing serious in ${name}, ${colorScheme}`, serious.length === 0, serious.join("; "));
    const cut = await page.$$eval("html, dialog, :not(#ordered-groups, #samples div) > .scroll", (all) =>
      all.filter((each) => each.scrollWidth > each.clientWidth).map((each) => each.parentElement?.id),
    );
    check(`nothing is cut off in ${name} at ${width} px`, cut.length === 0, cut);
    await page.screenshot({ path: path.join(shots, `${name}-${colorScheme}.png`), fullPage: true });
  }
}
