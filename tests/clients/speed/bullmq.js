// BullMQ's part in `benches/parts/jobs.py`: queues JOBS numbers, and prints the seconds from the first job to the last, and their sum.
const { Queue, Worker } = require("bullmq");

const count = Number(process.env.JOBS);
const connection = { host: "127.0.0.1", port: Number(process.env.PORT) };

async function main() {
  const queue = new Queue("numbers", { connection });
  for (let number = 1; number <= count; number += 1) await queue.add("add", number, { removeOnComplete: 100 });
  let [begin, sum, done] = [0, 0, 0];
  async function add(job) {
    begin ||= performance.now();
    sum += job.data;
    done += 1;
    if (done === count) process.stdout.write(`${(performance.now() - begin) / 1000} ${sum}\n`, () => process.exit(0));
  }
  for (let worker = 0; worker < Number(process.env.WORKERS ?? 1); worker += 1) new Worker("numbers", add, { connection });
}

main();
