// Holders of redlock's locks or of Redisson's, until they are killed. They act as those of `lock_holders.py` do; `locks.py` starts both.
//
//     lock-holders.js redlock|redisson LEASE_MS PORT ...
const { setTimeout: sleep } = require("node:timers/promises");
const Redis = require("ioredis");
const { Redisson } = require("node-redisson");
const Redlock = require("redlock");

const [library, lease, ...ports] = process.argv.slice(2);
const [LEASE_MS, LEASE_NS] = [Number(lease), BigInt(lease) * 1_000_000n];
const [HOLDERS_COUNT, LOCKS_COUNT, WAIT_MS] = [6, 4, 200];

const now = () => process.hrtime.bigint();
const below = (end) => Math.floor(Math.random() * end);
const say = (...words) => console.log(words.join(" "));
const complain = (error) => say("error", `${error.name}: ${error.message}`.split("\n")[0]);

// Each makes, for one node, a function that tries to take a lock. Every try has a new owner, so that no late request acts for the next.
const RECIPES = {
  redlock(options) {
    const locks = new Redlock([new Redis(options).on("error", complain)], { retryCount: 4, retryDelay: WAIT_MS / 4, retryJitter: 10 });
    locks.on("clientError", complain);
    return async (name) => {
      const lock = await locks.lock(name, LEASE_MS).catch(() => null);
      return lock && { extend: () => lock.extend(LEASE_MS), release: () => lock.unlock() };
    };
  },
  redisson(options) {
    const client = new Redisson({ redis: { options } });
    client.redis.on("error", complain);
    client.commandExecutor.subscribeRedis.on("error", complain);
    client.commandExecutor.eventEmitter.setMaxListeners(0);
    return async (name) => {
      const lock = client.getLock(name);
      // The library never ends its wait if an UNSUBSCRIBE fails.
      const take = () => Promise.race([lock.tryLock(WAIT_MS, LEASE_MS), sleep(LEASE_MS, false)]);
      // To enter a second time renews the lease.
      const extend = async () => (await take()) && lock.unlock().then(() => true);
      return (await take()) && { extend, release: () => lock.unlock() };
    };
  },
};
const options = { host: "127.0.0.1", db: 2, commandTimeout: 2000, retryStrategy: () => 100 };
const takers = ports.map((port) => RECIPES[library]({ ...options, port: Number(port) }));

async function holdOnce() {
  const [name, plan] = [`${library}:${below(LOCKS_COUNT)}`, Math.random()];
  let leaseEnd = now() + LEASE_NS;
  const lock = await takers[below(takers.length)](name);
  if (!lock) return;
  const since = now();
  if (plan < 0.02) return say("held", name, since, leaseEnd, leaseEnd);
  try {
    await sleep(plan < 0.15 ? LEASE_MS / 2 : 20);
    const asked = now();
    // redlock releases a lock that it could not extend at once, and says so only after its retries.
    const giveUp = (error) => {
      if (asked < leaseEnd) leaseEnd = asked;
      throw error;
    };
    if (plan < 0.05 && (await lock.extend().catch(giveUp)) && now() < leaseEnd) {
      leaseEnd = asked + LEASE_NS;
      say("extended");
      await sleep(LEASE_MS * 0.75);
    }
  } finally {
    say("held", name, since, now(), leaseEnd);
  }
  await lock.release();
  say("released");
}

async function hold() {
  for (;;) {
    await holdOnce().catch(complain);
    await sleep(10 + below(90));
  }
}

process.on("unhandledRejection", complain);
for (let number = 0; number < HOLDERS_COUNT; number++) hold();
