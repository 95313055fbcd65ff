// The part of BullMQ and node-redis in `password_clients.py`: prints the result of a job, and the user of a connection.
const { Queue, QueueEvents, Worker } = require("bullmq");
const { createClient } = require("redis");
const { app, worker } = require("./cases.js");

const user = { username: "jobs", password: process.env.PASSWORD };

async function main() {
  const connection = { ...app, ...user };
  new Worker("doubles", async (job) => job.data * 2, { connection: { ...worker, ...user } });
  const job = await new Queue("doubles", { connection }).add("double", 21);
  const result = await job.waitUntilFinished(new QueueEvents("doubles", { connection, lastEventId: "0" }));
  const client = await createClient({ socket: app, ...user }).connect();
  process.stdout.write(`${result} ${await client.aclWhoAmI()}\n`, () => process.exit(0));
}

main();
