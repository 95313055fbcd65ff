// BullMQ's part in `job_faults.py`: `produce` queues JOBS numbers, and `work` does them with WORKERS workers.
const { Queue, Worker } = require("bullmq");

const connection = { host: "127.0.0.1", port: Number(process.env.PORT) };

async function produce() {
  const queue = new Queue("numbers", { connection }).on("error", () => {});
  for (let number = 0; number < Number(process.env.JOBS); number += 1) {
    try {
      // With an id, the library's resend after a broken connection adds no second job.
      await queue.add("note", number, { jobId: `job-${number}` });
      console.log("queued", number);
    } catch (error) {
      console.log("error", error.message);
    }
    await new Promise((resolve) => setTimeout(resolve, Number(process.env.PAUSE_MS)));
  }
  process.stdout.write("ended\n", () => process.exit(0));
}

function work() {
  const options = { connection, lockDuration: 5000, stalledInterval: 2000, maxStalledCount: 100, runRetryDelay: 500 };
  for (let worker = 0; worker < Number(process.env.WORKERS); worker += 1) {
    const note = async (job) => console.log(job.attemptsStarted > 1 ? "retried" : "ran", job.data);
    new Worker("numbers", note, options).on("error", (error) => console.log("error", error.message));
  }
}

({ produce, work })[process.argv[2]]();
