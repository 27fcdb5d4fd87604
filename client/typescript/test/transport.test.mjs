// Proxies, addresses and timers that misbehave.
import assert from "node:assert/strict";
import dns from "node:dns";
import { once } from "node:events";
import http from "node:http";
import net from "node:net";
import { test } from "node:test";
import { OutcomeUnknownError, RateLimitedError, UnavailableError } from "sojourn-client";
import { output, urls } from "./cluster.mjs";
import { connect, eu, fails, listen, uniqueName } from "./support.mjs";

const PORT = new URL(urls.eu).port;
const SILENT = "127.0.0.2";

/** `deliver` gets each of the node's responses with the client's response object. */
async function startRelay(t, deliver) {
  const sockets = new Set();
  const server = http.createServer((request, response) => {
    sockets.add(request.socket);
    if (request.method === "HEAD") return response.writeHead(200, { "content-length": 0 }).end();
    const { headers } = request;
    request.pipe(http.request(urls.eu + request.url, { method: "POST", headers }, (it) => deliver(it, response)));
  });
  return { client: connect(await listen(t, server)), sockets };
}

const relay = (served, response) => served.pipe(response.writeHead(served.statusCode, served.headers));

function swapFirstTwo() {
  const held = [];
  return (served, response) => {
    if (held.push({ served, response }) > 2) relay(served, response);
    if (held.length !== 2) return;
    relay(held[0].served, response);
    relay(served, held[0].response);
  };
}

async function startSilentServer(t) {
  const server = net.createServer((socket) => socket.resume());
  await once(server.listen(PORT, SILENT), "listening");
  t.after(() => server.close());
}

test("swapped reads fail, and their connections are closed", async (t) => {
  const { client, sockets } = await startRelay(t, swapFirstTwo());
  const sessions = [await eu.login(uniqueName()), await eu.login(uniqueName())];
  await Promise.all(sessions.map(({ id }) => fails(client.get(id), UnavailableError, "BAD_RESPONSE")));
  await client.get(sessions[0].id);
  assert.equal(sockets.size, 3);
});

test("another request's error neither logs out nor denies a write", async (t) => {
  const { client } = await startRelay(t, swapFirstTwo());
  const [live, ended] = [await eu.create(), await eu.create()];
  await eu.revoke(ended.id);
  await Promise.all([
    fails(client.update(live.id, { set: { a: 1 } }), OutcomeUnknownError),
    fails(client.get(ended.id), UnavailableError, "BAD_RESPONSE"),
  ]);
});

test("older and newer nodes can share a connection", async (t) => {
  let count = 0;
  const { client, sockets } = await startRelay(t, (served, response) => {
    count += 1;
    if (count === 2) delete served.headers["sojourn-request-id"];
    relay(served, response);
  });
  while (count < 3) await client.create();
  assert.equal(sockets.size, 1);
});

test("requests fail over past a proxy's 429 or 408", async (t) => {
  const rejecting = (status) => http.createServer((_, response) => response.writeHead(status).end("<html>"));
  const limited = await listen(t, rejecting(429));
  const { id } = await eu.create();
  await connect([limited, urls.eu]).update(id, { increment: { visits: 1 } });
  const { counters } = await connect([limited, await listen(t, rejecting(408)), urls.eu]).get(id);
  assert.deepEqual(counters, { visits: 1 });
  await fails(connect(limited, { attemptsPerNodeMax: 1 }).get(id), RateLimitedError);
});

test("overload exhausts the retry budget, except for logouts", async (t) => {
  let count = 0;
  const body = JSON.stringify({ code: "resource_exhausted", reason: "OVERLOADED", message: "busy" });
  const server = http.createServer((request, response) => {
    if (request.method === "POST") count += 1;
    request.resume().on("end", () => response.writeHead(429, { "content-type": "application/json" }).end(body));
  });
  const client = connect(await listen(t, server), { attemptsPerNodeMax: 2 });
  for (let call = 0; call < 15; call += 1) await fails(client.get("id"), UnavailableError, "OVERLOADED");
  assert.equal(count, 10 * 2 + 5);
  await fails(client.revoke("id"), UnavailableError, "OVERLOADED");
  assert.equal(count, 27);
});

test("a deadline below the attempt timeout reaches the second node", async (t) => {
  await startSilentServer(t);
  const { id } = await eu.create();
  const client = connect([`http://${SILENT}:${PORT}`, urls.eu], { timeoutMs: 2_000 });
  await Promise.all([client.get(id), client.update(id, { increment: { visits: 1 } })]);
});

test("a name's second address serves while the first one hangs", async (t) => {
  await startSilentServer(t);
  const addresses = [SILENT, "127.0.0.1"].map((address) => ({ address, family: 4 }));
  t.mock.method(dns, "lookup", (_host, _options, callback) => process.nextTick(callback, null, addresses));
  await connect(`http://localhost:${PORT}`, { attemptTimeoutMs: 200 }).login(uniqueName());
  // This deadline is below the attempt timeout.
  await connect(`http://localhost:${PORT}`, { timeoutMs: 2_000 }).login(uniqueName());
});

test("requests complete under fake timers, and after them", async () => {
  const script = `
    import { mock } from "node:test";
    mock.timers.enable();
    const { eu } = await import("./support.mjs");
    const { id } = await eu.create();
    await eu.get(id);
    mock.timers.reset();
    await eu.get(id);`;
  await output(process.execPath, "--input-type=module", "--eval", script);
});
