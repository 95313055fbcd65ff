// A listed ring of three without a token: every view, while one node dies and comes back.

import { check, checkConsole, count, looks, page, sees, soon, view } from "./browser.mjs";
import { connect, get, ids, kill, redis, set, start, talk, urls } from "./nodes.mjs";

const LIST = ids.flatMap((id) => ["--ringnode", id]);
const OPTIONS = [...LIST, ..."--cores 2 --admin_keys --handoff_memory 1 --handoff_rate 40 --slow_ms 1".split(" ")];

async function overview() {
  await sees("all is well", "#verdict .ok", "All is well: 3 nodes");
  await sees("the data is safe", "#answer", /All data has its 2 replicas.*All replicas100 %/);
  await sees("the sums are the ring's, and links are no clients", "#sums", /Evictions\/s0.*Item[a-z ]+600.*Clients0/);
  await soon("300 items are not called 600", () => /Item replicas600counted on 3 of 3 nodes/.test(document.querySelector("#sums").textContent));
  check("there is an arc for each node", (await count("#picture .arc")) === 3);
  await page.$eval("#nodes tbody th :last-child", (name) => getSelection().selectAllChildren(name));
  await page.waitForFunction((old) => document.querySelector("#about").textContent !== old, await page.textContent("#about"));
  check("a selection outlasts new figures", (await page.evaluate(() => getSelection().toString())) === ids[0]);
  const stops = [];
  await page.focus("nav a");
  while (stops.length < 10) {
    await page.keyboard.press("Tab");
    stops.push(await page.evaluate(() => document.activeElement.hash || document.activeElement.id));
  }
  check("the keyboard reaches views and controls", stops[0] === "#ring" && stops.includes("scope") && stops.includes("span"), stops);
}

async function loss() {
  check("no loss stands under a green answer", !(await page.innerText("#answer")).includes("loses"));
  await page.evaluate(() => document.querySelector("#answer summary")?.click());
  for (let poll = 0; poll < 2; poll += 1) await page.waitForResponse("**/safety");
  check("it unfolds, and stays so", /other replicas are lost.*a crash loses all items/s.test(await page.innerText("#answer")));
  await page.evaluate(() => document.querySelector("#answer summary")?.click());
}

/** All commands go to the first node, and most of their keys lie on the others. */
async function rates() {
  let isLoaded = true;
  const load = async () => {
    while (isLoaded) await Promise.all([talk(30, get), page.waitForTimeout(100)]);
  };
  const loading = load();
  await soon("the table and the plot have the same commands", () => {
    const [cell, legend] = ["#nodes [data-title='Commands/s']", "#plots .key b"].map((selector) => document.querySelector(selector).textContent);
    return cell === legend && /^[1-9]/.test(cell);
  });
  await soon("a node without clients shows the gets behind its hit ratio", () => {
    const cell = (title) => document.querySelector(`#nodes tr:nth-child(2) [data-title='${title}']`)?.textContent;
    return cell("Commands/s") === "0" && /^[1-9]/.test(cell("Gets/s")) && cell("Hit ratio") === "100.0 %";
  });
  check("the table says where each counts", (await page.innerText("#nodes-card")).includes("the node that the client calls"));
  isLoaded = false;
  await loading;
}

async function lookUp(key) {
  await page.fill("#key [name=key]", key);
  await page.keyboard.press("Enter");
}

async function keys() {
  await view("keys");
  const held = new Promise((hold) => page.route(/where\?.*key=key8/, hold, { times: 1 }));
  await lookUp("key8");
  await lookUp("key7");
  const { bucket } = await (await fetch(`${urls[0]}api/v1/where?key=key7`)).json();
  await sees("a key's owners are told", "#owners", `bucket ${bucket.toLocaleString("en")}.`);
  const newer = await page.textContent("#owners");
  await Promise.all([page.waitForEvent("requestfinished", (request) => request.url().match(/where\?.*key=key8/)), (await held).continue()]);
  await sees("its value is shown", "#item pre", "value");
  await sees("its replicas are shown", "#replicas tbody", /coordinator.*replica/);
  check("a late answer is dropped", (await page.textContent("#owners")) === newer);
  check("lines go to both owners, of which one serves", (await count(".key-line")) === 2 && (await count(".key-line.serves")) === 1);
  // Commands are sampled.
  for (let round = 0; round < 8; round += 1) await talk(300, (index) => get(index % 5));
  await sees("the hottest keys are told", "#top tbody", "key");
  await sees("memory is told by time to live", "#memory", /never expires[1-9]/);
}

async function browse() {
  await sees("the first page is there unasked", "#search-note", /^page 1: \d+ keys$/);
  const first = await page.textContent("#found tbody");
  await page.click("#search [name=next]");
  await sees("the next page follows", "#search-note", "page 2");
  check("it has other keys", (await page.textContent("#found tbody")) !== first);
  await page.click("#search [name=previous]");
  await sees("the first page comes again", "#search-note", "page 1");
  const writes = ["HSET t:<i>h <i>f <i>v", "RPUSH t:list a b", "SADD t:set m", "ZADD t:zset 1.5 m", "XADD t:stream 1-1 f v", "SET t:\xff binary"];
  await redis("SELECT 1", ...writes, "EXPIRE t:list 3000", "SET other x");
  await page.fill("#search [name=database]", "1");
  await page.fill("#search [name=pattern]", "t:*");
  await page.keyboard.press("Enter");
  await sees("a pattern finds the keys of all nodes", "#search-note", "the last: 6 keys");
  await sees("each has its type, size and time to live", "#found tr", /t:listlist\d+ B\d+ min/);
  const items = {
    "base64 dDr/": /^string: 6 B.*binary/,
    "t:list": /^list: 2 elements.*expires in.*Elementab/,
    "t:set": /^set: 1 element.*Memberm/,
    "t:zset": /^zset: .*m1\.5/,
    "t:stream": /^stream: .*1-1f: v/,
    "t:<i>h": /^hash: .*<i>f<i>v/,
  };
  for (const [key, text] of Object.entries(items)) {
    await page.locator("#found button", { hasText: key }).click();
    await sees(`${key} is shown`, "#item", text);
  }
  check("no key or value has become markup", (await count("i")) === 0);
  await looks("keys");
}

async function clientsAndNode() {
  const client = connect();
  await view("clients");
  await sees("latencies are told", "#latency tbody", /textget.*textstore/);
  await sees("slow requests are told", "#slow-note", "took longer than 1 ms");
  await sees("the client is listed", "#connections tbody tr");
  check("a node without a token offers no action", (await count("[data-client]:visible")) === 0);
  client.destroy();
  await view("node");
  await sees("changed options are shown under their names", "#options tr", "--handoff_rate405000");
  check("the others are folded away", !(await page.innerText("#node-view")).includes("--conn_limit"));
  const { io } = await (await fetch(`${urls[0]}api/v1/node`)).json();
  await sees("the I/O backend is shown", "#io", io === "epoll" ? "on epoll" : "on io_uring");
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
  await sees("the pointer picks a moment", "#plots .axis b", /\d\d:\d\d:\d\d/);
}

/** A node that has run for a day is made up from the first sample of a young one. */
async function day() {
  const aged = async (route) => {
    const json = await (await route.fetch()).json();
    const [first] = json.day_samples;
    const older = (_, index) => ({ ...first, unix_ms: first.unix_ms - (360 - index) * 1000 * json.day_period_s, items: 10 * (index + 400) });
    await route.fulfill({ json: { ...json, day_samples: [...Array.from({ length: 360 }, older), ...json.day_samples] } });
  };
  await page.route("**/history", aged, { times: 1 });
  await page.reload();
  await page.selectOption("#span", "Last day");
  await sees("the day has its own samples, and weekdays", "#plots figure", /^Items.*8,000(\w{3} \d\d:\d\d){3}$/);
  await looks("day");
  await page.selectOption("#span", "Last hour");
  await sees("the hour has not", "#plots figure", /^Itemsstored \d{6}(\d\d:\d\d){3}$/);
}

async function ringPlots() {
  await page.selectOption("#scope", "Whole ring");
  await sees("the ring's plots say since when they run", "#since", /since \d\d:\d\d:\d\d/);
  await sees("they sum all nodes", "#plots figcaption", "Nodes in the sumsnodes 3");
  await sees("they have the items of all nodes", "#plots figcaption", /^Item[a-z ]+stored 6\d\d$/);
  check("they call them replicas", (await count("#plots h3:text('Item replicas')")) === 1);
  await sees("earlier commands make no peak", "#plots figure", /gets 0stores 01\d\d:/);
  await talk(300, get);
  await sees("new commands do", "#plots figure:first-child .axis", /^[\d,]{2,}$/);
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

/** Checks that only one line of the overview's prose names the third node, and that it has this text. */
function toldOnce(name, text) {
  const holds = ([id, part]) => {
    const lines = [...document.querySelectorAll("#answer li, #verdict p, #remarks li")];
    const told = lines.filter((line) => line.checkVisibility() && line.textContent.includes(id));
    return told.length === 1 && told[0].textContent.includes(part);
  };
  return soon(name, holds, [ids[2], text]);
}

/** Without the answer, the verdicts and the other node's report must tell the outage. */
async function outageWithoutAnswer() {
  await page.route("**/safety", (route) => route.fulfill({ body: "" }));
  await sees("without an answer, the verdict names the dead node", "#verdict .bad", `${ids[2]} has been unreachable`);
  await sees("so does the other node", "#remarks li", `${ids[2]} has been unreachable`);
  await page.unroute("**/safety");
}

async function outage() {
  await kill(2);
  await talk(4000, set);
  await outageWithoutAnswer();
  await sees("the data is said to lack replicas", "#answer .notice.warn", /All data is reachable, but 6\d % has fewer than 2 replicas/);
  await sees("nothing will happen by itself", "#answer li", /will not remove it by itself.*Start it again/);
  await toldOnce("the outage is told once", "is unreachable");
  check("the loss is told once it can happen", (await page.innerText("#answer")).includes("only replica: a restart or a crash loses"));
  await soon("the items say which nodes they count", () => /Item replicas[\d,]+counted on 2 of 3/.test(document.querySelector("#sums").textContent));
  check("one word names the state", !/away|no answer|copies/.test(await page.innerText("main")));
  await sees("its arc shows it", `#picture [data-node="${ids[2]}"][data-state=away]`);
  await sees("both others keep hints for it", "#picture .hint ~ .hint");
  await sees("the sums say that they are not whole", "#sums-title", "2 of 3 nodes");
  await sees("so do the ring's plots", "#plots figcaption", "Nodes in the sumsnodes 2");
  await looks("overview");
  await view("ring");
  await sees("other views have the verdict", "#verdict .bad", new RegExp(`${ids[2]} has been unreachable .*hints for it`));
  await sees("a listed ring says why it has no buttons", "#changes", "--ringnode");
  check("it has none", (await count("[data-order]")) === 0);
  await grid();
  await looks("handoff");
  await start(2, OPTIONS);
  await sees("a handoff shows the time left", "#handoff td:last-child", /\d+ (s|min)$/);
  await view("overview");
  await toldOnce("the handoff is told once", "The others are sending");
  await view("ring");
  await sees("the node is reachable again", "#verdict:not(:has(.bad))");
  await sees("its return is the last change", "#log tbody tr:first-child", `${ids[2]}became reachable again`);
  await sees("its death stays among the changes", "#log tbody tr:nth-child(2)", `${ids[2]}became unreachable`);
  await looks("outages");
}

export async function watching() {
  await Promise.all([0, 1].map((index) => start(index, OPTIONS)));
  await page.goto(`${urls[0]}#ring`);
  await sees("a missing member is told before any request needs it", "#verdict:not(:has(.ok))", ids[2]);
  await view("overview");
  await start(2, OPTIONS);
  await sees("it is told as up once it runs", "#nodes tr:nth-child(3) .ok");
  await talk(300, (key) => set(key) + get(key));
  for (const step of [overview, loss, rates, keys, browse, clientsAndNode, history, day, ringPlots, outage]) await step();
  await page.click(`#members a:text("${ids[1]}")`);
  await sees("a node's name leads to its page", "#who", ids[1]);
  checkConsole();
}
