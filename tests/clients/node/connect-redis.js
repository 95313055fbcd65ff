// Sessions of express-session in a server on this port, by connect-redis.
'use strict';
const { createClient } = require('redis');
// The package exports only for `import`, which ignores NODE_PATH.
const { RedisStore } = require(`${process.env.NODE_PATH}/connect-redis/dist/connect-redis.js`);
const session = require('express-session');
const cases = [];
const test = (name, body) => cases.push([name, body]);
const same = (got, wanted) => { if (JSON.stringify(got) !== JSON.stringify(wanted)) throw new Error(`${JSON.stringify(got)} is not ${JSON.stringify(wanted)}`); };
const cookie = (seconds) => ({ cookie: { expires: new Date(Date.now() + seconds * 1000), maxAge: seconds * 1000 } });

test('a session is kept', async (store) => {
  await store.set('one', { ...cookie(60), name: 'bo' });
  same((await store.get('one')).name, 'bo');
  same(await store.get('nobody'), null);
});
test('it ends with its cookie', async (store, client) => {
  same(await client.ttl('sess:one') > 55, true);
  await store.touch('one', cookie(600));
  same(await client.ttl('sess:one') > 590, true);
  await store.set('short', cookie(1));
  await new Promise((resolve) => setTimeout(resolve, 1200));
  same(await store.get('short'), null);
});
test('all sessions', async (store) => {
  for (let i = 0; i < 250; i += 1) await store.set('s' + i, { ...cookie(60), i });
  same([await store.length(), (await store.ids()).length, (await store.all()).length], [251, 251, 251]);
});
test('a session is destroyed, and all are cleared', async (store) => {
  await store.destroy('one');
  same([await store.get('one'), await store.length()], [null, 250]);
  await store.clear();
  same(await store.length(), 0);
});
test('behind a web server', async (store) => {
  // The middleware alone, between a request and an answer that are made here.
  const http = require('http');
  const middleware = session({ store, secret: 'secret', resave: false, saveUninitialized: false });
  const server = http.createServer((request, answer) => middleware(request, answer, () => {
    request.session.visits = (request.session.visits || 0) + 1;
    answer.end(String(request.session.visits));
  }));
  await new Promise((resolve) => server.listen(0, '127.0.0.1', resolve));
  const address = `http://127.0.0.1:${server.address().port}/`;
  const first = await fetch(address);
  const headers = { cookie: first.headers.get('set-cookie').split(';')[0] };
  same([await first.text(), await (await fetch(address, { headers })).text()], ['1', '2']);
  server.close();
});

(async () => {
  const client = await createClient({ socket: { host: '127.0.0.1', port: Number(process.argv[2]), reconnectStrategy: false } }).connect();
  client.on('error', (error) => console.error(error));
  await client.flushAll();
  const store = new RedisStore({ client });
  for (const [name, body] of cases) {
    try { await body(store, client); console.log('ok ' + name); } catch (error) { console.log('not ok ' + name); console.error(name, error); }
  }
  process.exit(0);
})();
