// The part of ioredis in `slot_clients.py`: counts up keys without end, and prints how many requests it has made and how many have failed.
const { app, sleep } = require("./cases.js");

async function main() {
  const cluster = new (require("ioredis").Cluster)([app]);
  cluster.on("error", () => {});
  let failed = 0;
  for (let done = 1; ; done++) {
    await cluster.incr(`ioredis:${done % 5000}`).catch(() => failed++);
    console.log(done, failed);
    await sleep(1);
  }
}

main();
