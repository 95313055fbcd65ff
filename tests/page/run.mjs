// The admin page in a real browser, before real nodes.
//
//   node tests/page/run.mjs PROGRAM MODULES SHOTS      as `tests/run page` calls it
//
// PROGRAM is pbcache, MODULES the folder of playwright-core and axe-core, SHOTS a folder for pictures, for a person to look at.
// Every unexpected console message of the browser and every serious finding of axe-core fails the test.
// Ends with a line `N passed, N failed`.
import { browser, check, counts, page } from "./browser.mjs";
import { changing } from "./changing.mjs";
import { keeping } from "./keeping.mjs";
import { killAll } from "./nodes.mjs";
import { ordering } from "./ordering.mjs";
import { watching } from "./watching.mjs";

for (const story of [watching, changing, keeping, ordering]) {
  await story().catch((error) => check(`the story "${story.name}" comes to its end`, false, error.stack));
  await page.goto("about:blank").finally(killAll);
}
await browser.close();
console.log(`${counts.passed} passed, ${counts.failed} failed`);
process.exit(counts.failed === 0 ? 0 : 1);
