// The shape of the suites of frameworks in JavaScript: named cases, each told in a line, `ok NAME` or `not ok NAME` and why.
//
// Applications use the port APP_PORT and workers WORKER_PORT: two nodes of a ring, or the same lone server.
const { deepStrictEqual } = require("node:assert");
const { setTimeout: sleep } = require("node:timers/promises");

const PATIENCE_MS = 60_000;
const app = { host: "127.0.0.1", port: Number(process.env.APP_PORT) };
const worker = { host: "127.0.0.1", port: Number(process.env.WORKER_PORT) };
const cases = [];
let closers = [];
let failCase = () => {};

const test = (name, body) => cases.push([name, body]);
const range = (count) => [...Array(count).keys()];
const sorted = (numbers) => numbers.toSorted((one, two) => one - two);

// Gives the thing back, and closes it when the case ends.
function closing(thing, close = () => thing.close()) {
  closers.unshift(() => close(thing));
  return thing;
}

// Waits until `look` gives what is wanted.
async function becomes(look, wanted) {
  const deadline = Date.now() + PATIENCE_MS;
  for (;;) {
    const found = await look();
    try {
      return deepStrictEqual(found, wanted);
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
    await sleep(20);
  }
}

// An error that nobody catches, such as an `error` event, fails the case that runs.
async function judge(body) {
  const failed = new Promise((_, reject) => {
    failCase = reject;
  });
  const timer = setTimeout(() => failCase(new Error("the case does not end")), 2 * PATIENCE_MS);
  try {
    await Promise.race([body(), failed]);
  } finally {
    clearTimeout(timer);
    const closed = closers.map(async (close) => close());
    closers = [];
    await Promise.race([Promise.allSettled(closed), sleep(PATIENCE_MS)]);
  }
}

async function run() {
  // Requests that were under way when an earlier case closed its connections end so.
  process.on("uncaughtException", (error) => /Connection is closed|client is closed|Disconnects client/.test(error.message) || failCase(error));
  console.log(`cases ${cases.length}`);
  for (const [name, body] of cases) {
    await judge(body).then(
      () => console.log(`ok ${name}`),
      (error) => console.log(`not ok ${name}\n${error?.stack ?? error}`),
    );
  }
  process.exit(0);
}

module.exports = { app, worker, test, run, same: deepStrictEqual, becomes, closing, range, sorted, sleep };
