// A listed ring of three without a token: every view, while one node dies and comes back.

import { check, checkConsole, count, looks, page, sees, view } from "./browser.mjs";
import { connect, get, ids, kill, set, start, talk, urls } from "./nodes.mjs";

const LIST = ids.flatMap((id) => ["--ringnode", id]);
const OPTIONS = [...LIST, ..."--cores 2 --admin_keys --handoff_memory 1 --handoff_rate 40 --slow_ms 1".split(" ")];

async function overview() {
  await sees("all is well", "#verdict .ok", "All is well: 3 nodes");
  await sees("the sums are the ring's, and links are no clients", "#sums", /Evictions\/s0.*Items600.*Clients0/);
  check("there is an arc for each node", (await count("#picture .arc")) === 3);
  await page.$eval("#nodes tbody th :last-child", (name) => getSelection().selectAllChildren(name));
  await page.waitForFunction((old) => document.querySelector("#about").textContent !== old, await page.textContent("#about"));
  check("a selection outlasts new figures", (await page.evaluate(() => getSelection().toString())) === ids[0]);
  const stops = [];
  await page.focus("nav a");
  while (stops.length < 9) {
    await page.keyboard.press("Tab");
    stops.push(await page.evaluate(() => document.activeElement.hash || document.activeElement.id));
  }
  check("the keyboard reaches views and controls", stops[0] === "#ring" && stops.includes("span"), stops);
}

async function lookUp(key) {
  await page.fill("#key [name=key]", key);
  await page.keyboard.press("Enter");
}

async function keys() {
  await view("keys");
  const held = new Promise((hold) => page.route(/where\?key=key8/, hold, { times: 1 }));
  await lookUp("key8");
  await lookUp("key7");
  const { bucket } = await (await fetch(`${urls[0]}api/v1/where?key=key7`)).json();
  await sees("a key's owners are told", "#owners", `bucket ${bucket.toLocaleString("en")}.`);
  const newer = await page.textContent("#owners");
  await Promise.all([page.waitForEvent("requestfinished", (request) => request.url().endsWith("where?key=key8")), (await held).continue()]);
  await sees("its value is shown", "#item pre", "value");
  await sees("its copies are shown", "#item tbody", /answers.*copy/);
  check("a late answer is dropped", (await page.textContent("#owners")) === newer);
  check("lines go to both owners, of which one serves", (await count(".key-line")) === 2 && (await count(".key-line.serves")) === 1);
  // Commands are sampled.
  for (let round = 0; round < 8; round += 1) await talk(300, (index) => get(index % 5));
  await sees("the hottest keys are told", "#top tbody", "key");
  await sees("memory is told by time to live", "#memory", /never expires[1-9]/);
  await looks("keys");
}

async function clientsAndNode() {
  const client = connect();
  await view("clients");
  await sees("latencies are told", "#latency tbody", /textget.*textstore/);
  await sees("slow requests are told", "#slow-note", "took longer than 1 ms");
  await page.click("[data-client]");
  await sees("a node without a token says so", "#plan", "Start it with --admin_token_file");
  await page.keyboard.press("Escape");
  client.destroy();
  await view("node");
  await sees("options are shown", "#settings", "pbcache_cores");
  await sees("a node without a disk says so", "#disk", "a crash loses all items");
  check("each core has a row", (await count("#cores tbody tr")) === 2);
  await looks("node");
}

async function history() {
  await page.goto(urls[0]);
  await sees("commands from before the page was opened are plotted", "#plots figure:first-child .axis", /^[\d,]{2,}$/);
  await page.click("#samples summary");
  await sees("the plots have a table", "#samples tbody tr");
  await page.click("#samples summary");
  await page.hover("#plots svg", { position: { x: 250, y: 30 } });
  await sees("the pointer picks a moment", "#plots .axis", /\d\d:\d\d:\d\d/);
}

async function grid() {
  const { dirty } = await (await fetch(`${urls[0]}api/v1/partitions?target=${ids[2]}`)).json();
  const told = `${dirty.length.toLocaleString("en")} of 4,096 partitions`;
  await sees("the verdict counts the partitions of all cores", "#verdict", told);
  await page.click("[data-grid]");
  await sees("so does the grid", "#grid-text", told);
  const squares = await page.$eval("#grid canvas", (canvas) => {
    const { data } = canvas.getContext("2d").getImageData(0, 0, 512, 128);
    const alpha = (x, y) => data[4 * (512 * y + x) + 3];
    return [...Array(4096).keys()].filter((partition) => alpha(4 * (partition % 128) + 2, 4 * Math.floor(partition / 128) + 2) > 0);
  });
  check("the squares are the partitions", squares.join() === dirty.join(), `${squares.length} of ${dirty.length}`);
}

async function outage() {
  await kill(2);
  await talk(4000, set);
  await sees("the verdict names the dead node", "#verdict .bad", new RegExp(`${ids[2]} has been away .*keys wait for it`));
  await sees("its arc shows it", `#picture [data-node="${ids[2]}"][data-state=away]`);
  await sees("both others keep hints for it", "#picture .hint ~ .hint");
  await sees("the sums say that they are not whole", "#sums-title", "2 of 3 nodes");
  await looks("overview");
  await view("ring");
  await sees("a listed ring says why it has no buttons", "#changes", "--ringnode");
  check("it has none", (await count("[data-order]")) === 0);
  await grid();
  await looks("handoff");
  await start(2, OPTIONS);
  await sees("a handoff shows the time left", "#handoff td:last-child", /\d+ (s|min)$/);
  await sees("the node is no longer away", "#verdict:not(:has(.bad))");
}

export async function watching() {
  await Promise.all([0, 1].map((index) => start(index, OPTIONS)));
  await page.goto(urls[0]);
  await sees("a missing member is told before any request needs it", "#verdict:not(:has(.ok))", ids[2]);
  await start(2, OPTIONS);
  await sees("it is told as up once it runs", "#nodes tr:nth-child(3) .ok");
  await talk(300, (key) => set(key) + get(key));
  for (const step of [overview, keys, clientsAndNode, history, outage]) await step();
  await page.click(`#members a:text("${ids[1]}")`);
  await sees("a node's name leads to its page", "#who", ids[1]);
  checkConsole();
}
