// Lost responses, deadlines and idempotency keys.
import assert from "node:assert/strict";
import { test } from "node:test";
import {
  OutcomeUnknownError,
  PartialWriteError,
  SessionEndedError,
  SojournError,
  UnavailableError,
} from "sojourn-client";
import { urls } from "./cluster.mjs";
import { dropConnection, startProxy } from "./proxy.mjs";
import { connect, eu, fails, replicasAgree, uniqueName, us } from "./support.mjs";

const loseFirstResponse = { intercept: (_, number) => number === 1 && dropConnection };
const respondWith = (status) => ({ intercept: () => (response) => response.writeHead(status).end("proxy error") });
const MISSED_QUORUM = { code: "deadline_exceeded", reason: "CONSISTENCY_NOT_REACHED", message: "" };
const missQuorum = (response) => response.writeHead(504).end(JSON.stringify(MISSED_QUORUM));
const inTurn = (...faults) => ({ intercept: () => faults.shift() });

test("a write whose response is lost is retried with the same idempotency key", async (t) => {
  const proxy = await startProxy(t, urls.eu, loseFirstResponse);
  const { id } = await eu.create();
  const rotated = await connect(proxy.url).rotate(id, { graceMs: 0 });
  const [first, second] = proxy.requests.map(({ message }) => message.options.idempotencyKey);
  assert.equal(second, first);
  await eu.get(rotated.id);
});

test("a counter is never incremented twice when the response is lost", async (t) => {
  const proxy = await startProxy(t, urls.eu, loseFirstResponse);
  const { id } = await eu.create();
  const increment = { increment: { visits: 1 }, idempotencyKey: uniqueName() };
  await fails(connect([proxy.url, urls.us]).update(id, increment), OutcomeUnknownError, "OUTCOME_UNKNOWN");
  // The caller can repeat it at the same node with its own key.
  await eu.update(id, increment);
  await replicasAgree();
  assert.deepEqual((await us.get(id)).counters, { visits: 1 });
});

test("other non-idempotent writes are sent only once", async (t) => {
  const proxy = await startProxy(t, urls.eu, respondWith(502));
  const client = connect(proxy.url);
  const { id } = await eu.create();
  await fails(client.update(id, { set: { step: 1 }, expect: { step: undefined } }), OutcomeUnknownError);
  await fails(client.endAllSessions(uniqueName()), OutcomeUnknownError);
  await fails(client.erasePrincipal(uniqueName()), OutcomeUnknownError);
  await fails(client.login(uniqueName()), OutcomeUnknownError);
  assert.equal(proxy.requests.length, 4);
});

test("a write that misses its policy's level gets the rest of the timeout", async (t) => {
  const faults = [];
  const proxy = await startProxy(t, urls.eu, { intercept: () => faults.shift() });
  const client = connect([proxy.url, urls.us]);
  const { id } = await client.create();
  faults.push(missQuorum);
  await client.update(id, { set: { a: 1 }, timeoutMs: 30_000 });
  const [, first, second, ...more] = proxy.requests;
  const key = ({ message }) => atob(message.options.idempotencyKey);
  assert.match(key(first), /^sojourn-first:/);
  assert.equal(key(second), key(first).replace("first", "retry"));
  assert.ok(first.headers["connect-timeout-ms"] < 15_000 && second.headers["connect-timeout-ms"] > 15_000);
  assert.deepEqual(more, []);
});

test("a failed wait for the quorum still reports the applied write", async (t) => {
  for (const fault of [missQuorum, dropConnection]) {
    const proxy = await startProxy(t, urls.eu, inTurn(missQuorum, fault));
    await fails(connect([proxy.url, urls.us]).update((await eu.create()).id, { set: { a: 1 } }), PartialWriteError);
    assert.equal(proxy.requests.length, 2);
  }
});

test("no other write is repeated after a missed quorum", async (t) => {
  const proxy = await startProxy(t, urls.eu, { intercept: () => missQuorum });
  const client = connect(proxy.url);
  await fails(client.update((await eu.create()).id, { increment: { visits: 1 } }), PartialWriteError);
  await fails(client.create(), PartialWriteError);
  assert.equal(proxy.requests.length, 2);
});

test("all attempts share one deadline, and their number is limited", async (t) => {
  const proxy = await startProxy(t, urls.eu, respondWith(503));
  const { id } = await eu.create();
  const client = connect(proxy.url, { attemptsPerNodeMax: 3, attemptTimeoutMs: 60_000 });
  await fails(client.get(id, { timeoutMs: 50_000 }), UnavailableError, "BAD_RESPONSE");
  const [first, second, third, ...more] = proxy.requests.map(({ headers }) => Number(headers["connect-timeout-ms"]));
  assert.ok(first < 50_000 && second < first && third < second, `${[first, second, third]}`);
  assert.deepEqual(more, []);
  await fails(client.update(id, { set: { a: 1 } }), OutcomeUnknownError);
});

test("a proxy's 404 does not log the user out", async (t) => {
  const proxy = await startProxy(t, urls.eu, respondWith(404));
  const error = await fails(connect(proxy.url).get((await eu.create()).id), SojournError, "BAD_RESPONSE");
  assert.ok(!(error instanceof SessionEndedError));
});
