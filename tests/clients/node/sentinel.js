// A writer of `sentinel_clients.py`, which prints the count of its acknowledged writes: sentinel.js CLIENT PASSWORD PORT...
const { setTimeout: sleep } = require("node:timers/promises");

const ignore = () => {};

function connect(name, password, sentinels) {
  if (name === "ioredis") {
    const Redis = require("ioredis");
    return new Redis({ name: "mymaster", sentinels, password, connectionName: name, failoverDetector: true }).on("error", ignore);
  }
  return require("redis")
    .createSentinel({ name: "mymaster", sentinelRootNodes: sentinels, nodeClientOptions: { name, password } })
    .on("error", ignore)
    .connect();
}

async function main(name, password, ...ports) {
  const sentinels = ports.map((port) => ({ host: "127.0.0.1", port: Number(port) }));
  const client = await connect(name, password, sentinels);
  for (let count = 0; ; await sleep(5)) {
    await client.set(`${name}:${count}`, `${count}`).then(() => console.log(`${++count}`), ignore);
  }
}

main(...process.argv.slice(2));
