// BullMQ: queues, workers, flows and events. Its scripts build the names of their keys, and its events are a stream.
const { FlowProducer, Queue, QueueEvents, Worker } = require("bullmq");
const { app, worker, test, run, same, becomes, closing, range, sorted } = require("./cases.js");

const [producer, consumer] = [app, worker].map((place) => ({ ...place, db: 1 }));
const queue = (name) => closing(new Queue(name, { connection: producer }));
const work = (name, body, rest) => closing(new Worker(name, body, { connection: consumer, ...rest }), (ended) => ended.close(true));
// From the first event on, so that none is missed while the reader starts.
const events = (name) => closing(new QueueEvents(name, { connection: producer, lastEventId: "0" }));
const count = (jobs, state) => () => jobs.getJobCountByTypes(state);

test("each job is done once, by two workers", async () => {
  const [jobs, done] = [queue("once"), []];
  for (const _ of range(2)) work("once", async (job) => done.push(job.data.number), { concurrency: 5 });
  await jobs.addBulk(range(30).map((number) => ({ name: "note", data: { number } })));
  await becomes(count(jobs, "completed"), 30);
  same(sorted(done), range(30));
});

test("QueueEvents tell progress and the result", async () => {
  const [jobs, told, heard] = [queue("events"), events("events"), []];
  told.on("progress", ({ data }) => heard.push(data)).on("completed", ({ returnvalue }) => heard.push(returnvalue));
  work("events", async (job) => {
    await job.updateProgress({ done: 50 });
    await job.log("half");
    return { sum: job.data.one + job.data.two, text: "grüß" };
  });
  const job = await jobs.add("add", { one: 1.5, two: 2 });
  await becomes(() => heard, [{ done: 50 }, { sum: 3.5, text: "grüß" }]);
  same(await job.waitUntilFinished(told), { sum: 3.5, text: "grüß" });
  same((await jobs.getJobLogs(job.id)).logs, ["half"]);
});

test("a delayed job waits for its time, or is promoted", async () => {
  const [jobs, done] = [queue("delays"), []];
  work("delays", async (job) => done.push([job.name, Date.now() >= job.timestamp + 300]));
  const late = await jobs.add("late", {}, { delay: 3_600_000 });
  await jobs.add("soon", {}, { delay: 300 });
  await becomes(() => done, [["soon", true]]);
  same(await late.getState(), "delayed");
  await late.promote();
  await becomes(count(jobs, "completed"), 2);
});

test("a job is tried again, and fails in the end", async () => {
  const jobs = queue("retries");
  work("retries", async (job) => {
    if (job.attemptsMade < 2) throw new Error("as asked");
    return job.attemptsMade;
  });
  const lucky = await jobs.add("lucky", {}, { attempts: 3, backoff: { type: "exponential", delay: 20 } });
  const doomed = await jobs.add("doomed", {}, { attempts: 2 });
  await becomes(() => jobs.getJobCounts("completed", "failed"), { completed: 1, failed: 1 });
  same([(await jobs.getJob(lucky.id)).returnvalue, (await jobs.getJob(doomed.id)).failedReason], [2, "as asked"]);
  await jobs.retryJobs();
  await becomes(count(jobs, "completed"), 2);
});

test("the parent of a flow gets the results of its children in other queues", async () => {
  const flows = closing(new FlowProducer({ connection: producer }));
  work("leaves", async (job) => job.data.number ** 2);
  work("sums", async (job) => Object.values(await job.getChildrenValues()).reduce((one, two) => one + two));
  const leaf = (number) => ({ name: "square", queueName: "leaves", data: { number } });
  const sum = (...children) => ({ name: "sum", queueName: "sums", children });
  const { job } = await flows.add(sum(sum(leaf(1), leaf(2)), sum(leaf(3), leaf(4)), leaf(5)));
  const sums = queue("sums");
  await becomes(async () => (await sums.getJob(job.id)).returnvalue, 55);
});

test("priorities order the jobs of a paused queue", async () => {
  const [jobs, done] = [queue("priorities"), []];
  await jobs.pause();
  await work("priorities", async (job) => done.push(job.data)).waitUntilReady();
  for (const priority of [3, 1, 2_000_000, 2]) await jobs.add("note", priority, { priority });
  same([await jobs.isPaused(), done], [true, []]);
  await jobs.resume();
  await becomes(() => done, [1, 2, 3, 2_000_000]);
});

test("a job with a known name is not added twice", async () => {
  const jobs = queue("twins");
  for (const data of [1, 2]) {
    await jobs.add("named", data, { jobId: "only" });
    await jobs.add("deduplicated", data, { deduplication: { id: "same" } });
  }
  same(
    (await jobs.getWaiting()).map((job) => job.data),
    [1, 1],
  );
});

test("a scheduler repeats its job", async () => {
  const jobs = queue("repeats");
  work("repeats", async () => {});
  await jobs.upsertJobScheduler("tick", { every: 100, limit: 3 });
  await becomes(count(jobs, "completed"), 3);
  same([await jobs.removeJobScheduler("tick"), await jobs.getJobSchedulersCount()], [true, 0]);
});

test("a limiter holds jobs back", async () => {
  const jobs = queue("limited");
  await jobs.addBulk(range(5).map((data) => ({ name: "note", data })));
  work("limited", async () => {}, { limiter: { max: 2, duration: 3_600_000 } });
  await becomes(() => jobs.getJobCounts("completed", "waiting"), { completed: 2, waiting: 3 });
  same((await jobs.getRateLimitTtl(2)) > 3_000_000, true);
});

test("the job of a dead worker goes to another", async () => {
  const jobs = queue("stalls");
  const job = await jobs.add("note", {});
  const dead = closing(new Worker("stalls", null, { connection: consumer, lockDuration: 100, skipLockRenewal: true }));
  same((await dead.getNextJob("token")).id, job.id);
  work("stalls", async () => "saved", { stalledInterval: 100, maxStalledCount: 100 });
  await becomes(async () => (await jobs.getJob(job.id)).returnvalue, "saved");
});

test("old jobs are removed, and a queue is obliterated", async () => {
  const [jobs, done] = [queue("tidy"), []];
  const tidy = work("tidy", async () => {}, { removeOnComplete: { count: 5 } }).on("completed", (job) => done.push(job.data));
  await jobs.addBulk(range(20).map((data) => ({ name: "note", data })));
  await becomes(() => done.length, 20);
  same(sorted((await jobs.getCompleted()).map((job) => job.data)).length, 5);
  await tidy.close();
  await jobs.add("left", {});
  await jobs.obliterate();
  same(await jobs.getJobCountByTypes("completed", "waiting"), 0);
});

run();
