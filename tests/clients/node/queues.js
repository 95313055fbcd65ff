// Bull and Bee-Queue: jobs, delays and retries, by scripts and blocking moves between lists.
const Bee = require("bee-queue");
const Bull = require("bull");
const { app, worker, test, run, same, becomes, closing, range, sorted } = require("./cases.js");

const bull = (name, redis) => closing(new Bull(name, { redis }), (queue) => queue.close(true));
const bee = (name, redis, rest) => closing(new Bee(name, { redis: { ...redis }, ...rest }));
const thirdTime = (tries) => async () => {
  tries.push("try");
  if (tries.length < 3) throw new Error("as asked");
};

test("Bull does each job once and keeps its result", async () => {
  const [jobs, done] = [bull("once", app), []];
  bull("once", worker).process(4, async (job) => done.push(job.data.number) && job.data.number * 2);
  await jobs.addBulk(range(20).map((number) => ({ data: { number } })));
  await becomes(() => jobs.getCompletedCount(), 20);
  same([sorted(done), sorted((await jobs.getCompleted()).map((job) => job.returnvalue / 2))], [range(20), range(20)]);
});

test("Bull delays a job", async () => {
  const [jobs, done] = [bull("delays", app), []];
  bull("delays", worker).process(async (job) => done.push(Date.now() >= job.timestamp + 300));
  await jobs.add({}, { delay: 3_600_000 });
  await jobs.add({}, { delay: 300 });
  await becomes(async () => [done, await jobs.getDelayedCount()], [[true], 1]);
});

test("Bull tries a job again", async () => {
  const [jobs, tries] = [bull("retries", app), []];
  bull("retries", worker).process(thirdTime(tries));
  await jobs.add({}, { attempts: 3, backoff: 20 });
  await becomes(async () => [tries.length, await jobs.getCompletedCount()], [3, 1]);
});

test("Bee-Queue does each job once and tells its result", async () => {
  const [jobs, results] = [await bee("once", app, { isWorker: false }).ready(), []];
  jobs.on("job succeeded", (_, result) => results.push(result / 2));
  bee("once", worker).process(4, async (job) => job.data.number * 2);
  same((await jobs.saveAll(range(20).map((number) => jobs.createJob({ number })))).size, 0);
  await becomes(() => sorted(results), range(20));
});

test("Bee-Queue delays a job and tries it again", async () => {
  const [jobs, tries] = [bee("retries", app, { isWorker: false }), []];
  (await bee("retries", worker, { activateDelayedJobs: true, delayedDebounce: 20 }).ready()).process(thirdTime(tries));
  const time = Date.now() + 300;
  await jobs.createJob({}).delayUntil(time).retries(2).backoff("fixed", 20).save();
  await becomes(async () => [tries.length, (await jobs.checkHealth()).succeeded], [3, 1]);
  same(Date.now() >= time, true);
});

run();
