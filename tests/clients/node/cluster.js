// The part of ioredis and node-redis in `cluster_clients.py`: cluster.js CLIENT KEYS
const { app, range } = require("./cases.js");

const SCRIPT = "return redis.call('incr', KEYS[1])";

async function main(name, count) {
  const isIoredis = name === "ioredis";
  const cluster = isIoredis
    ? new (require("ioredis").Cluster)([app])
    : await require("redis")
        .createCluster({ rootNodes: [{ socket: app }] })
        .connect();
  const increase = (key) => (isIoredis ? cluster.eval(SCRIPT, 1, key) : cluster.eval(SCRIPT, { keys: [key] }));
  await Promise.all(range(count).map((number) => cluster.set(`${name}:${number}`, `${number}`)));
  for (const number of range(count)) console.log(`${await cluster.get(`${name}:${number}`)}/${await increase(`${name}:${number}`)}`);
  await (isIoredis ? cluster.quit() : cluster.close());
}

main(process.argv[2], Number(process.argv[3]));
