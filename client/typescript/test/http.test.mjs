// How the client uses its connections, and what it makes of unusual responses.
import assert from "node:assert/strict";
import { once } from "node:events";
import http from "node:http";
import https from "node:https";
import { json } from "node:stream/consumers";
import { test } from "node:test";
import { OutcomeUnknownError, UnavailableError } from "sojourn-client";
import { connect, deferred, fails, listen, nodeTls } from "./support.mjs";

const OK = "HTTP/1.1 200 OK\r\n";
const UPDATED = '{"causalToken":"AAAA"}';
const INCREMENT = { increment: { visits: 1 } };

/** `respond` gets the requests that are not probes. `seen` lists each request's connection number and method. */
async function startServer(t, respond = (response) => response.end(UPDATED), options = {}) {
  const sockets = [];
  const seen = [];
  const server = http.createServer((request, response) => {
    if (!sockets.includes(request.socket)) sockets.push(request.socket);
    seen.push(`${sockets.indexOf(request.socket)} ${request.method}`);
    if (request.method === "HEAD") response.writeHead(200, { "content-length": 0 }).end();
    else request.resume().on("end", () => respond(response));
  });
  return { client: connect(await listen(t, server), { attemptsPerNodeMax: 1, ...options }), seen, sockets };
}

test("a write follows a probe on its connection, unless it is retryable and a response has just arrived", async (t) => {
  const { client, seen } = await startServer(t);
  const set = () => client.update("id", { set: { a: 1 } });
  await set();
  // The process may be descheduled for longer than a response counts as recent.
  const now = performance.now();
  const clock = t.mock.method(performance, "now", () => now);
  await set();
  await client.update("id", INCREMENT);
  await new Promise((resolve) => setImmediate(() => setImmediate(resolve)));
  await set();
  clock.mock.restore();
  assert.deepEqual(seen, ["0 HEAD", "0 POST", "0 POST", "0 HEAD", "0 POST", "0 HEAD", "0 POST"]);
});

test("a write whose connection breaks is not sent again", async (t) => {
  for (const interrupt of [
    (socket) => socket.end(),
    (socket) => socket.resetAndDestroy(),
    (socket) => socket.end(OK),
  ]) {
    const { client, seen } = await startServer(t, (response) => interrupt(response.socket));
    await fails(client.update("id", INCREMENT), OutcomeUnknownError);
    assert.deepEqual(seen, ["0 HEAD", "0 POST"]);
  }
});

test("a write never moves to a connection that was not probed", async (t) => {
  const { client, seen, sockets } = await startServer(t);
  await client.update("id", { set: { a: 1 } });
  // The client learns of this only after it has chosen the connection.
  sockets[0].resetAndDestroy();
  await client.update("id", { set: { a: 2 } });
  assert.deepEqual(seen.slice(2), ["1 HEAD", "1 POST"]);
});

test("malformed, ambiguous and oversized responses are rejected", async (t) => {
  for (const text of [
    "SSH-2.0-OpenSSH\r\n",
    `${OK}content-length: -1\r\n\r\n`,
    `${OK}content-length: 1\r\ntransfer-encoding: chunked\r\n\r\n`,
    `${OK}x: ${"x".repeat(20_000)}\r\n\r\n`,
  ]) {
    const { client } = await startServer(t, (response) => response.socket.write(text));
    await fails(client.get("id"), UnavailableError, "BAD_RESPONSE");
  }
});

test("a surplus response closes the connection, and reaches no other request", async (t) => {
  const keys = (name) => `${OK}content-length: 16\r\n\r\n{"jwks":"\\"${name}\\""}`;
  const { client, seen } = await startServer(t, (response) => response.socket.write(keys("a") + keys("b")));
  assert.deepEqual([await client.getKeys(), await client.getKeys()], ["a", "a"]);
  assert.deepEqual(seen, ["0 POST", "1 POST"]);
});

test("close fails the requests that are in flight or waiting", async (t) => {
  const received = deferred();
  const { client, seen, sockets } = await startServer(t, received.resolve, { connectionsMax: 1 });
  const sent = fails(client.update("id", INCREMENT), OutcomeUnknownError);
  const waiting = fails(client.update("id", INCREMENT), UnavailableError);
  await received.promise;
  client.close();
  await Promise.all([sent, waiting, once(sockets[0], "close")]);
  assert.deepEqual(seen, ["0 HEAD", "0 POST"]);
});

test("requests share a limited number of TLS connections, and each gets its own response", async (t) => {
  const { ca, cert, key } = nodeTls();
  const sockets = new Set();
  const server = https.createServer({ cert, key }, async (request, response) => {
    const { accessToken } = await json(request);
    if (accessToken === "hang") return;
    sockets.add(request.socket);
    response.write(JSON.stringify({ active: true, claims: JSON.stringify(accessToken) }));
    response.end();
  });
  const client = connect(await listen(t, server, "https"), { ca, connectionsMax: 2 });
  const hanging = [200, 200, 50].map((timeoutMs) => fails(client.introspect("hang", { timeoutMs }), UnavailableError));
  const tokens = Array.from({ length: 20 }, (_, index) => `é${index}`.repeat(1 + index * 2_000));
  const results = await Promise.all(tokens.map((token) => client.introspect(token)));
  await Promise.all(hanging);
  assert.ok(results.every(({ claims }, index) => claims === tokens[index]));
  assert.equal(sockets.size, 2);
});
