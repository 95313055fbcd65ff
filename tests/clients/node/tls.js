// The part of ioredis in `tls_clients.py`: for each line of input, adds one to that key over a connection that is never replaced,
// and prints what a new connection reads there.
const { readFileSync } = require("node:fs");
const { createInterface } = require("node:readline");
const Redis = require("ioredis");
const { app } = require("./cases.js");

const connect = () => new Redis({ ...app, tls: { ca: readFileSync(process.argv[2]) }, retryStrategy: null });

async function main() {
  const kept = connect();
  for await (const key of createInterface({ input: process.stdin })) {
    await kept.incr(key);
    const fresh = connect();
    console.log(await fresh.get(key));
    fresh.disconnect();
  }
  kept.disconnect();
}

main();
