// What servers in Node.js share through Redis: locks, limits, rooms of Socket.IO and caches. Each case has two processes' worth of clients.
const { once } = require("node:events");
const { createServer } = require("node:http");
const { createKeyv } = require("@keyv/redis");
const channels = require("@socket.io/redis-adapter");
const { Emitter } = require("@socket.io/redis-emitter");
const streams = require("@socket.io/redis-streams-adapter");
const Bottleneck = require("bottleneck");
const { createCache } = require("cache-manager");
const express = require("express");
const { rateLimit } = require("express-rate-limit");
const fastify = require("fastify");
const Redis = require("ioredis");
const { RedisStore } = require("rate-limit-redis");
const Redlock = require("redlock");
const { Server } = require("socket.io");
const { io } = require("socket.io-client");
const { app, worker, test, run, same, becomes, closing, range, sleep } = require("./cases.js");

const HOUR_MS = 3_600_000;
const connect = (place) => closing(new Redis(place), (client) => client.disconnect());
const keyv = (place, namespace) => closing(createKeyv(`redis://${place.host}:${place.port}`, { namespace }), (store) => store.disconnect());

async function listen(server) {
  await once(server.listen(0, "127.0.0.1"), "listening");
  closing(server, () => server.close().closeAllConnections());
  return `http://127.0.0.1:${server.address().port}`;
}

// Counts to 12 by reading and writing, which loses counts unless `alone` lets one task run at a time.
async function countsUnder(name, alone) {
  const client = connect(app);
  const step = async () => {
    const count = Number(await client.get(name));
    await sleep(2);
    await client.set(name, count + 1);
  };
  await Promise.all(range(12).map((number) => alone(number % 2, step)));
  same(await client.get(name), "12");
}

test("Redlock lets one in at a time", async () => {
  const locks = [app, worker].map((place) => new Redlock([connect(place)], { retryCount: -1, retryDelay: 10, retryJitter: 5 }));
  await countsUnder("redlock:count", async (side, step) => {
    const lock = await locks[side].lock("redlock:one", HOUR_MS);
    await step();
    await lock.unlock();
  });
});

test("Redlock takes and extends several resources", async () => {
  const client = connect(app);
  const [locks, names] = [new Redlock([client], { retryCount: 0 }), range(4).map((number) => `redlock:${number}`)];
  const lock = await (await locks.lock(names, HOUR_MS)).extend(3 * HOUR_MS);
  same(await locks.lock([names[3], "redlock:free"], HOUR_MS).catch((error) => error.name), "LockError");
  same((await client.pttl(names[2])) > 2 * HOUR_MS, true);
  await lock.unlock();
  same(await client.exists(names), 0);
});

test("Bottleneck shares its concurrency and its reservoir", async () => {
  const limiters = [];
  for (const clientOptions of [app, worker]) {
    const limiter = new Bottleneck({ id: "shared", datastore: "ioredis", Redis, clientOptions, maxConcurrent: 1, reservoir: 20 });
    await closing(limiter, () => limiter.disconnect(false)).ready();
    limiters.push(limiter);
  }
  await countsUnder("bottleneck:count", (side, step) => limiters[side].schedule(step));
  same(await limiters[0].currentReservoir(), 8);
});

test("rate-limit-redis admits three requests to two servers of Express", async () => {
  const [urls, statuses] = [[], []];
  for (const client of [app, worker].map(connect)) {
    const store = new RedisStore({ sendCommand: (...words) => client.call(...words) });
    const limit = rateLimit({ windowMs: HOUR_MS, limit: 3, store, passOnStoreError: true });
    urls.push(await listen(createServer(express().use(limit, (_, response) => response.end()))));
  }
  for (const number of range(5)) statuses.push((await fetch(urls[number % 2])).status);
  same(statuses, [200, 200, 200, 429, 429]);
});

test("@fastify/rate-limit admits three requests to two servers", async () => {
  const [servers, statuses] = [[], []];
  for (const redis of [app, worker].map(connect)) {
    const server = fastify();
    await server.register(require("@fastify/rate-limit"), { redis, max: 3, timeWindow: HOUR_MS, skipOnError: true });
    servers.push(server.get("/", async () => "here"));
  }
  for (const number of range(5)) statuses.push((await servers[number % 2].inject("/")).statusCode);
  same(statuses, [200, 200, 200, 429, 429]);
});

// Two servers with an adapter each, and a browser in a room of the second, once the servers hear each other.
async function room(adapter, rest) {
  const [servers, urls, heard] = [[], [], []];
  for (const place of [app, worker]) {
    const http = createServer();
    servers.push(closing(new Server(http, { adapter: adapter(place), ...rest })).on("connection", (socket) => socket.join("room")));
    urls.push(await listen(http));
  }
  const browser = closing(io(urls[1], { transports: ["websocket"], reconnection: false }));
  browser.on("news", (number) => heard.push(number));
  let linked = false;
  browser.on("probe", () => {
    linked = true;
  });
  await becomes(() => servers[0].to("room").emit("probe") && linked, true);
  return { servers, browser, heard };
}

const overChannels = (place) => channels.createAdapter(connect(place), connect(place));
const overStreams = (place) => streams.createAdapter(connect(place));

for (const [name, adapter] of Object.entries({ channels: overChannels, streams: overStreams })) {
  test(`Socket.IO reaches the room of another server by ${name}`, async () => {
    const { servers, heard } = await room(adapter);
    for (const number of range(30)) servers[0].to("room").emit("news", number);
    await becomes(() => heard, range(30));
  });
}

test("Socket.IO's emitter reaches a room", async () => {
  const { heard } = await room(overChannels);
  new Emitter(connect(app)).to("room").emit("news", 7);
  await becomes(() => heard, [7]);
});

test("Socket.IO gives a browser what it missed, from the stream", async () => {
  const { servers, browser, heard } = await room(overStreams, { connectionStateRecovery: {} });
  const client = connect(app);
  browser.io.engine.close();
  await becomes(async () => (await client.keys("sio:session:*")).length, 1);
  for (const number of range(3)) servers[0].to("room").emit("news", number);
  await becomes(async () => JSON.stringify(await client.xrevrange("socket.io", "+", "-")).includes('news\\",2'), true);
  await once(browser.connect(), "connect");
  same(browser.recovered, true);
  await becomes(() => [...new Set(heard)], range(3));
});

test("Keyv keeps values, and clears one namespace", async () => {
  const [one, two, other] = [keyv(app, "one"), keyv(worker, "one"), keyv(app, "other")];
  await one.setMany(range(5).map((number) => ({ key: `k${number}`, value: { number }, ttl: HOUR_MS })));
  await other.set("k1", "stays");
  same(await two.getMany(["k1", "k4", "k9"]), [{ number: 1 }, { number: 4 }, undefined]);
  await two.clear();
  same([await one.get("k1"), await other.get("k1")], [undefined, "stays"]);
});

test("cache-manager computes a value once", async () => {
  const [one, two] = [app, worker].map((place) => createCache({ stores: [keyv(place, "managed")] }));
  same([await one.wrap("page", () => "first", HOUR_MS), await two.wrap("page", () => "second", HOUR_MS)], ["first", "first"]);
  await two.del("page");
  same(await one.wrap("page", () => "third"), "third");
});

run();
