// Concurrent calls share a request, and stay independent.
import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { SessionEndedError, UsageError } from "sojourn-client";
import { urls } from "./cluster.mjs";
import { dropConnection, startProxy } from "./proxy.mjs";
import { connect, deferred, eu, fails, partitioned, us } from "./support.mjs";

const isBatch = (request) => request.messages.length > 1;

/** Returns a client that has learned which methods the node accepts in batches. */
async function setUp(t, sessionCount, intercept) {
  const proxy = await startProxy(t, urls.eu, { intercept });
  const client = connect(proxy.url);
  const ids = [];
  for (let number = 0; number < sessionCount; number += 1) {
    ids.push((await client.create({ set: { number, text: "ü\n€".repeat(number) } })).id);
  }
  await client.get(ids[0]);
  await client.update(ids[0], { set: { number: 0 } });
  proxy.requests.length = 0;
  const readAll = () => Promise.all(ids.map(async (id) => (await client.get(id)).attributes.number));
  return { client, ids, readAll, requests: proxy.requests };
}

test("each call gets its own result, in batches of up to 64", async (t) => {
  const { client, ids, readAll, requests } = await setUp(t, 70);
  assert.deepEqual(await readAll(), [...ids.keys()]);
  assert.deepEqual(requests.map(({ messages }) => messages.length).sort(), [6, 64]);
  await eu.revoke(ids[0]);
  const [, session] = await Promise.all([fails(client.get(ids[0]), SessionEndedError), client.get(ids[9])]);
  assert.equal(session.attributes.text, "ü\n€".repeat(9));
  assert.ok(isBatch(requests.at(-1)));
});

test("results that span several chunks are complete", async (t) => {
  const { client, ids, requests } = await setUp(t, 8);
  const text = (id) => id + "€".repeat(10_000);
  for (const id of ids) await client.update(id, { set: { text: text(id) } });
  const sessions = await Promise.all(ids.map((id) => client.get(id)));
  assert.deepEqual(
    sessions.map(({ attributes }) => attributes.text),
    ids.map(text),
  );
  assert.ok(isBatch(requests.at(-1)));
});

test("a call that waits does not delay the rest of its batch", async (t) => {
  const { client, ids, requests } = await setUp(t, 2);
  let waiting;
  await partitioned(async () => {
    const { causalToken } = await us.update(ids[0], { set: { number: "remote" } });
    waiting = client.get(ids[0], { causalToken });
    assert.equal((await client.get(ids[1])).attributes.number, 1);
  });
  assert.equal((await waiting).attributes.number, "remote");
  assert.ok(isBatch(requests[0]));
});

/** Sets up a client with one request that hangs, after a response that reports whether the node is saturated. */
async function setUpWithHangingRequest(t, isSaturated) {
  let shouldHold = false;
  const held = deferred();
  const release = deferred();
  const setup = await setUp(t, 2, (_request, _number, served) => {
    delete served.headers["sojourn-saturated"];
    if (isSaturated) served.headers["sojourn-saturated"] = "1";
    if (!shouldHold) return undefined;
    shouldHold = false;
    held.resolve();
    return (response) => release.promise.then(() => dropConnection(response));
  });
  shouldHold = true;
  const hanging = setup.client.get(setup.ids[0]);
  await held.promise;
  setup.requests.length = 0;
  const finish = () => {
    release.resolve();
    return hanging;
  };
  return { ...setup, finish };
}

for (const isSaturated of [false, true]) {
  test(`calls of different turns share a request only if the node is saturated (${isSaturated})`, async (t) => {
    const { client, ids, requests, finish } = await setUpWithHangingRequest(t, isSaturated);
    t.mock.timers.enable({ apis: ["setTimeout"] });
    const first = client.get(ids[0]);
    for (let turn = 0; turn < 5; turn += 1) await setImmediate();
    const second = client.get(ids[1]);
    t.mock.timers.tick(32);
    // The request that hangs does not hold them up.
    assert.deepEqual([(await first).attributes.number, (await second).attributes.number], [0, 1]);
    assert.deepEqual(requests.map(isBatch), isSaturated ? [true] : [false, false]);
    t.mock.timers.reset();
    await finish();
  });
}

test("calls without a result are retried, and do not undo later writes", async (t) => {
  let shouldDrop = false;
  const { client, ids, readAll, requests } = await setUp(t, 3, (request) => {
    if (!shouldDrop || !isBatch(request)) return undefined;
    shouldDrop = false;
    return async (response) => {
      await eu.update(ids[1], { set: { number: "later" } });
      dropConnection(response);
    };
  });
  shouldDrop = true;
  await Promise.all(ids.map((id) => client.update(id, { set: { number: "saved" } })));
  const marks = requests.map(({ messages }) => messages.map((it) => atob(it.options.idempotencyKey).slice(8, 13)));
  assert.deepEqual(marks, [Array(3).fill("first"), Array(3).fill("retry")]);
  assert.deepEqual(await readAll(), ["saved", "later", "saved"]);
});

test("after a proxy has rejected a batch, calls are sent alone", async (t) => {
  const reject = (response) => response.writeHead(415).end();
  const { readAll, requests } = await setUp(t, 3, (request) => isBatch(request) && reject);
  assert.deepEqual([await readAll(), await readAll()].flat(), [0, 1, 2, 0, 1, 2]);
  assert.equal(requests.filter(isBatch).length, 1);
});

test("calls that must not be repeated, or that have a trace context, are sent alone", async (t) => {
  const { client, ids, requests } = await setUp(t, 2);
  const traceparent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
  await Promise.all(ids.map((id) => client.update(id, { increment: { visits: 1 } })));
  await Promise.all(ids.map((id) => client.get(id, { traceparent })));
  assert.deepEqual(requests.map(isBatch), [false, false, false, false]);
});

test("closing the client fails the calls that wait for their batch", async (t) => {
  const { client, readAll, requests } = await setUp(t, 2);
  const reading = readAll();
  client.close();
  await fails(reading, UsageError);
  assert.deepEqual(requests, []);
});
