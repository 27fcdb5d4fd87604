// Discovery and routing against fake nodes, on a clock that the tests advance.
import assert from "node:assert/strict";
import dns from "node:dns";
import http from "node:http";
import https from "node:https";
import { test } from "node:test";
import { AuthenticationError, OutcomeUnknownError } from "sojourn-client";
import { output, waitUntil } from "./cluster.mjs";
import { partitionOf } from "./node_modules/sojourn-client/dist/routing/partition.js";
import { parseRoutes } from "./node_modules/sojourn-client/dist/routing/routes.js";
import { connect, fails, listen, nodeTls, uniqueName } from "./support.mjs";

const INCREMENT = { increment: { visits: 1 } };

/**
 * Its causal token names it, so that a result shows who served it. `seen` has its requests, other than probes.
 * A test can replace the handlers in `paths`, where `write` stands for all Connect methods.
 */
async function startNode(t, tls) {
  const node = { id: uniqueName(), epoch: 1, seen: [], token: Buffer.from(uniqueName()).toString("base64url") };
  node.paths = {
    "/openapi.json": (response) => response.writeHead(200, { "content-length": 0 }).end(),
    "/routes/node": respond(200, { id: node.id }),
    "/routes": respond(404, {}),
    write: (response) => {
      const headers = node.epoch ? { "sojourn-routes": node.epoch } : {};
      respond(200, { causalToken: node.token }, headers)(response);
    },
  };
  const serve = (request, response) => {
    const path = request.method === "POST" ? "write" : request.url;
    if (request.method !== "HEAD") node.seen.push({ path, headers: request.headers });
    request.resume().on("end", () => node.paths[path](response));
  };
  node.count = (path) => node.seen.filter((request) => request.path === path).length;
  node.url = await listen(t, tls ? https.createServer(tls, serve) : http.createServer(serve), tls ? "https" : "http");
  return node;
}

function respond(status, body, headers) {
  return (response) => response.writeHead(status, headers).end(JSON.stringify(body));
}

const reject = (status, code, reason, headers) => respond(status, { code, reason, message: "rejected" }, headers);

function list(entry, ...replicas) {
  const nodes = replicas.map(({ id, url }) => ({ id, url }));
  entry.paths["/routes"] = respond(200, { epoch: entry.epoch, nodes, partitions: [nodes.map((_, index) => index)] });
}

async function isServedBy(client, node) {
  return (await client.update("id", INCREMENT)).causalToken === node.token;
}

const reaches = (client, node) => waitUntil(() => isServedBy(client, node), "the expected node serves the session");

/** Stops the package's clock, and returns a function that advances it. */
function freezeClock(t) {
  let now = performance.now();
  t.mock.method(performance, "now", () => now);
  return (ms) => {
    now += ms;
  };
}

/** Each request is a round trip, during which background work that the previous one started gets ahead. */
async function staysAt(client, node) {
  for (let round = 0; round < 20; round += 1) assert.ok(await isServedBy(client, node));
}

/** Returns a client that has verified both replicas, and the node at its configured URL. */
async function startRouted(t) {
  const advance = freezeClock(t);
  const [entry, first, second] = [await startNode(t), await startNode(t), await startNode(t)];
  list(entry, first, second);
  const client = connect(entry.url);
  await reaches(client, first);
  await staysAt(client, first);
  return { advance, client, entry, first, second };
}

test("partitions match the nodes' test vectors", () => {
  for (const [namespace, id, ...expected] of [
    ["default", "abc", 44, 178, 22_832],
    ["shop", "abc", 58, 235, 30_149],
    ["shop", "Zm9vYmFyLXNlc3Npb24taWQ~AAAAAAAAAAAAAAAA", 56, 226, 28_940],
    ["shop", "x".repeat(256), 25, 100, 12_813],
    ["default", "edge-156564", 63, 255, 32_767],
  ]) {
    assert.deepEqual(
      [64, 256, 32_768].map((count) => partitionOf(namespace, id, count)),
      expected,
    );
  }
});

test("malformed routes and unsafe URLs are ignored", () => {
  const source = new URL("https://sojourn.example");
  const parse = (node) => parseRoutes({ epoch: 1, nodes: [node], partitions: [[0]] }, source).nodes[0];
  assert.equal(parse({ id: "a", url: "https://a.example:1" }).url.port, "1");
  for (const url of ["http://a.example", "https://localhost", "https://u:p@a.example", "https://a.example/b", "", 1]) {
    assert.equal(parse({ id: "a", url }), undefined, url);
  }
  for (const node of [null, 1, {}, { id: "a\r\nb: c", url: "https://a.example" }]) assert.equal(parse(node), undefined);
  const plain = { epoch: 1, nodes: [{ id: "a", url: "http://127.0.0.1" }], partitions: [] };
  assert.deepEqual(parseRoutes(plain, new URL("https://localhost")).nodes, [undefined]);
  for (const body of [undefined, {}, { ...plain, nodes: {} }, { ...plain, partitions: [null] }]) {
    assert.equal(parseRoutes(body, source), undefined);
  }
});

test("a node gets the API key only after it has shown the listed ID", async (t) => {
  const [entry, impostor, replica] = [await startNode(t), await startNode(t), await startNode(t)];
  list(entry, { id: "another", url: impostor.url }, replica);
  await reaches(connect(entry.url), replica);
  assert.ok(impostor.seen.length > 0);
  assert.ok(impostor.seen.every(({ path, headers }) => path === "/routes/node" && !headers.authorization));
  assert.equal(replica.seen.at(-1).headers["sojourn-node"], replica.id);
});

test("there is no discovery if routing is off, or the nodes do not offer it", async (t) => {
  const [entry, old] = [await startNode(t), Object.assign(await startNode(t), { epoch: undefined })];
  await staysAt(connect(old.url), old);
  await staysAt(connect(entry.url, { routing: false }), entry);
  process.env.SOJOURN_ROUTING = "off";
  const client = connect(entry.url);
  delete process.env.SOJOURN_ROUTING;
  await staysAt(client, entry);
  assert.equal(old.count("/routes") + entry.count("/routes"), 0);
});

for (const [name, rejection] of Object.entries({
  "another node at the URL": reject(421, "unimplemented", "UNSUPPORTED_REQUEST"),
  "a node without the key": reject(401, "unauthenticated", "BAD_API_KEY"),
  "another server at the URL": respond(404, "no such page"),
  "a node that is not ready": reject(503, "unavailable", "NOT_READY"),
})) {
  test(`a write passes ${name}, which only a check brings back`, async (t) => {
    const { advance, client, first, second } = await startRouted(t);
    const { write } = first.paths;
    first.paths.write = rejection;
    assert.ok(await isServedBy(client, second));
    first.paths.write = write;
    await staysAt(client, second);
    advance(1_001);
    await reaches(client, first);
    assert.equal(first.count("/routes/node"), 2);
  });
}

test("an overloaded replica stays in use", async (t) => {
  const { client, first, second } = await startRouted(t);
  const { write } = first.paths;
  first.paths.write = reject(429, "resource_exhausted", "OVERLOADED");
  assert.ok(await isServedBy(client, second));
  first.paths.write = write;
  assert.ok(await isServedBy(client, first));
});

test("a write that a replica may have applied goes to no other node", async (t) => {
  const { client, first, second } = await startRouted(t);
  first.paths.write = reject(401, "unauthenticated", "BAD_API_KEY", { "sojourn-routes": 1 });
  await fails(client.update("id", INCREMENT), AuthenticationError);
  first.paths.write = (response) => response.destroy();
  await fails(client.update("id", INCREMENT), OutcomeUnknownError);
  assert.equal(second.count("write"), 0);
});

test("a write with a pinned key stays at the configured URL", async (t) => {
  const { client, entry } = await startRouted(t);
  const before = entry.count("write");
  const idempotencyKey = `sojourn-pinned:${uniqueName()}`;
  await client.update("id", { ...INCREMENT, idempotencyKey });
  await client.rotate("id", { idempotencyKey: Buffer.from(idempotencyKey) });
  await client.refresh("id", { audience: "api", idempotencyKey });
  await client.update("id", { ...INCREMENT, idempotencyKey: uniqueName() });
  assert.equal(entry.count("write"), before + 3);
});

test("checks of a failing node back off", async (t) => {
  const { advance, client, first, second } = await startRouted(t);
  first.paths.write = first.paths["/routes/node"] = reject(503, "unavailable", "NOT_READY");
  const checks = [];
  for (let elapsed = 0; elapsed < 8; elapsed += 1) {
    await staysAt(client, second);
    checks.push(first.count("/routes/node") - 1);
    advance(1_001);
  }
  assert.deepEqual(checks, [0, 1, 1, 2, 2, 2, 2, 3]);
});

test("the routes follow a new epoch, outlast an outage, and end with a rollback", async (t) => {
  const { advance, client, entry, first, second } = await startRouted(t);
  entry.epoch = first.epoch = 2;
  list(entry, second);
  await staysAt(client, first);
  advance(1_001);
  await reaches(client, second);
  assert.equal(second.count("/routes/node"), 1);

  entry.paths["/routes"] = respond(503, "no node");
  advance(10_001);
  await staysAt(client, second);
  assert.equal(entry.count("/routes"), 3);

  entry.paths["/routes"] = respond(404, {});
  advance(10_001);
  await reaches(client, entry);
  assert.equal(first.count("/routes") + second.count("/routes"), 0);
});

test("the first configured URL that responds decides the region", async (t) => {
  const advance = freezeClock(t);
  const [home, homeReplica, remote, remoteReplica] = await Promise.all([1, 2, 3, 4].map(() => startNode(t)));
  home.paths["/routes"] = respond(503, "no node");
  list(remote, remoteReplica);
  const client = connect([home.url, remote.url]);
  await reaches(client, remoteReplica);
  list(home, homeReplica);
  advance(10_001);
  await reaches(client, homeReplica);
});

test("a node's certificate must name its own host or the configured one", async (t) => {
  const { ca, ...tls } = nodeTls();
  const [entry, replica] = [await startNode(t, tls), await startNode(t, tls)];
  // The certificate names localhost, but not this spelling of it.
  const url = replica.url.replace("127.0.0.1", "[::ffff:127.0.0.1]");
  list(entry, { id: replica.id, url });
  await reaches(connect(entry.url.replace("127.0.0.1", "localhost"), { ca }), replica);
});

test("a slow DNS lookup delays neither requests nor, by its repetition, other lookups", async (t) => {
  const advance = freezeClock(t);
  const entry = await startNode(t);
  list(entry, { id: "a", url: "http://localhost:1" }, { id: "b", url: "http://localhost:2" });
  const lookup = t.mock.method(dns, "lookup", () => {});
  t.mock.timers.enable({ apis: ["setTimeout"] });
  const client = connect(entry.url);
  for (let round = 0; round < 3; round += 1) {
    await staysAt(client, entry);
    advance(2_000);
    t.mock.timers.tick(2_000);
  }
  assert.equal(lookup.mock.callCount(), 1);
});

test("a fetch that hangs does not keep the process alive", async (t) => {
  const entry = await startNode(t);
  entry.paths["/routes"] = () => {};
  const script = `
    import { connect } from "./support.mjs";
    const client = connect("${entry.url}", { attemptTimeoutMs: 60_000 });
    for (let round = 0; round < 20; round += 1) await client.touch("id");`;
  await output(process.execPath, "--input-type=module", "--eval", script);
  assert.equal(entry.count("/routes"), 1);
});
