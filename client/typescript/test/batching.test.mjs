// Concurrent calls share a request, and stay independent.
import assert from "node:assert/strict";
import { test } from "node:test";
import { SessionEndedError, UsageError } from "sojourn-client";
import { urls, waitUntil } from "./cluster.mjs";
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

test("many requests that hang do not hold up a later call", async (t) => {
  let heldCount = -Infinity;
  const release = deferred();
  const { client, ids } = await setUp(t, 2, () => {
    if (heldCount < 0 || heldCount >= 12) return undefined;
    heldCount += 1;
    return (response) => release.promise.then(() => dropConnection(response));
  });
  heldCount = 0;
  const hanging = [];
  while (hanging.length < 12) {
    hanging.push(client.get(ids[0]));
    await waitUntil(() => heldCount === hanging.length, "the proxy holds the response");
  }
  assert.equal((await client.get(ids[1])).attributes.number, 1);
  release.resolve();
  await Promise.all(hanging);
});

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
