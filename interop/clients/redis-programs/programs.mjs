// Libraries for Redis with their default settings. The arguments are two ports of one store on this machine.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";

import KeyvRedis from "@keyv/redis";
import { createAdapter } from "@socket.io/redis-adapter";
import { RedisStore as SessionStore } from "connect-redis";
import express from "express";
import { rateLimit } from "express-rate-limit";
import session from "express-session";
import Redis from "ioredis";
import Keyv from "keyv";
import { RedisStore as LimitStore } from "rate-limit-redis";
import { RateLimiterRedis } from "rate-limiter-flexible";
import { createClient } from "redis";
import { createClient as createClient4 } from "redis4";
import { Server } from "socket.io";
import { io } from "socket.io-client";

const urls = process.argv.slice(2).map((port) => `redis://127.0.0.1:${port}`);
// Nothing expires during a run.
const DAY = 86_400;

const connect = (create = createClient) => Promise.all(urls.map((url) => create({ url }).connect()));

async function listen(server) {
  await once(server.listen(0, "127.0.0.1"), "listening");
  return `http://127.0.0.1:${server.address().port}`;
}

async function nodeRedis(create, name) {
  const [one, other] = await connect(create);
  await Promise.all(Array.from({ length: 100 }, (_, number) => one.set(`${name}:${number}`, "1", { EX: DAY })));
  assert.equal(new Set((await Array.fromAsync(other.scanIterator({ MATCH: `${name}:*` }))).flat()).size, 100);
  assert.deepEqual(await other.multi().incr(`${name}:1`).ping().get(`${name}:1`).exec(), [2, "PONG", "2"]);
  const { promise, resolve } = Promise.withResolvers();
  await other.subscribe(name, resolve);
  assert.equal(await one.publish(name, "hello"), 1);
  assert.equal(await promise, "hello");
}

const programs = {
  "node-redis": () => nodeRedis(createClient, "newest"),
  "node-redis 4": () => nodeRedis(createClient4, "four"),

  async ioredis() {
    const [one, other] = urls.map((url) => new Redis(url));
    assert.deepEqual(await one.multi().set("io", 1).incr("io").exec(), [[null, "OK"], [null, 2]]);
    other.defineCommand("twice", { numberOfKeys: 1, lua: "return 2 * redis.call('get', KEYS[1])" });
    assert.deepEqual(await other.pipeline().twice("io").twice("io").exec(), [[null, 4], [null, 4]]);
    assert.deepEqual((await other.scanStream({ match: "*io" }).toArray()).flat(), ["io"]);
  },

  async "connect-redis"() {
    const stores = (await connect()).map((client) => new SessionStore({ client }));
    let cookie;
    for (const [visits, store] of stores.entries()) {
      const app = express().use(session({ store, secret: "test", resave: false, saveUninitialized: false }));
      app.get("/", ({ session }, response) => response.json((session.visits = (session.visits ?? 0) + 1)));
      const response = await fetch(await listen(createServer(app)), { headers: { cookie: cookie ?? "" } });
      assert.equal(await response.json(), visits + 1);
      cookie ??= response.headers.get("set-cookie").split(";")[0];
    }
    assert.equal(await stores[0].length(), 1);
    await stores[0].clear();
    assert.equal(await stores[1].length(), 0);
  },

  async Keyv() {
    const [one, other] = urls.map((url) => new Keyv(new KeyvRedis(url), { namespace: "keyv" }));
    await one.set("user", { name: "Ada" }, DAY * 1000);
    await one.setMany([{ key: "visits", value: 1 }]);
    assert.deepEqual(await other.getMany(["user", "visits"]), [{ name: "Ada" }, 1]);
    await other.clear();
    assert.equal(await one.has("user"), false);
  },

  async "rate-limiter-flexible"() {
    const limiters = urls.map((url) => new RateLimiterRedis({ storeClient: new Redis(url), points: 5, duration: DAY }));
    const tries = await Promise.allSettled(Array.from({ length: 12 }, (_, turn) => limiters[turn % 2].consume("ada")));
    assert.equal(tries.filter(({ status }) => status === "fulfilled").length, 5);
    assert.equal((await limiters[0].get("ada")).consumedPoints, 12);
  },

  async "express-rate-limit"() {
    const statuses = [];
    for (const client of await connect()) {
      const store = new LimitStore({ sendCommand: (...words) => client.sendCommand(words) });
      const app = express().use(rateLimit({ store, limit: 3, windowMs: DAY * 1000 }));
      const address = await listen(createServer(app.get("/", (_, response) => response.end())));
      statuses.push((await fetch(address)).status, (await fetch(address)).status);
    }
    assert.deepEqual(statuses, [200, 200, 200, 429]);
  },

  async "socket.io"() {
    const [publishers, subscribers] = [await connect(), await connect()];
    const [one, other] = publishers.map(
      (publisher, node) => new Server(createServer(), { adapter: createAdapter(publisher, subscribers[node]) }),
    );
    // The adapter does not wait for its subscriptions.
    await Promise.all(subscribers.map((subscriber) => subscriber.ping()));
    const browser = io(await listen(other.httpServer));
    await once(browser, "connect");
    one.emit("news", "hello");
    assert.deepEqual(await once(browser, "news"), ["hello"]);
    assert.deepEqual((await one.fetchSockets()).map(({ id }) => id), [browser.id]);
  },
};

for (const [name, program] of Object.entries(programs)) {
  await program();
  console.log("  ok", name);
}
process.exit();
