// Routing in a region of six nodes, where each node stores half of the sessions.
import assert from "node:assert/strict";
import { once } from "node:events";
import http from "node:http";
import net from "node:net";
import { test } from "node:test";
import { OutcomeUnknownError, Sojourn } from "sojourn-client";
import { apiKey, urls, waitUntil } from "./cluster.mjs";
import { cli, listen, replicasAgree, uniqueName } from "./support.mjs";

const SESSION_COUNT = 60;
const connect = (url, options) => new Sojourn({ url, apiKey, timeoutMs: 60_000, ...options });

async function forwardedSoFar() {
  let total = 0;
  for (const port of process.env.OPERATIONS_PORTS.split(",")) {
    const metrics = await (await fetch(`http://127.0.0.1:${port}/metrics`)).text();
    total += Number(metrics.match(/^sojourn_forwarded_requests_total (\S+)/m)[1]);
  }
  return total;
}

/** Returns the share of the requests that the nodes forward, over the lives of some sessions. */
async function forwardedShare(client) {
  const before = await forwardedSoFar();
  for (let index = 0; index < SESSION_COUNT; index += 1) {
    const { id } = await client.create(index % 2 ? { id: uniqueName() } : {});
    await client.update(id, { set: { a: 1 } });
    const rotated = await client.rotate(id);
    await client.get(rotated.id, { touch: true });
    await client.revoke(rotated.id);
  }
  return ((await forwardedSoFar()) - before) / (5 * SESSION_COUNT);
}

const becomesRouted = (client) => waitUntil(async () => (await forwardedShare(client)) === 0, "nothing is forwarded");

/** Counts in many sessions while `action` runs. It gets a function that waits for a round of writes to all of them. */
async function underLoad(client, action) {
  const create = async () => ({ id: (await client.login(uniqueName())).id, acknowledged: 0, unknown: 0 });
  const sessions = await Promise.all(Array.from({ length: 12 }, create));
  let isRunning = true;
  const load = Promise.all(
    sessions.map(async (session) => {
      while (isRunning) {
        try {
          await client.update(session.id, { increment: { visits: 1 }, consistency: "local-quorum", timeoutMs: 10_000 });
          session.acknowledged += 1;
        } catch (error) {
          if (!(error instanceof OutcomeUnknownError)) throw error;
          session.unknown += 1;
        }
        await client.get(session.id);
      }
    }),
  );
  const progress = () => {
    const goals = sessions.map(({ acknowledged }) => acknowledged + 10);
    return waitUntil(() => sessions.every(({ acknowledged }, index) => acknowledged >= goals[index]), "writes succeed");
  };
  try {
    await Promise.race([load, progress().then(() => action(progress))]);
  } finally {
    isRunning = false;
  }
  await load;
  await replicasAgree();
  for (const { id, acknowledged, unknown } of sessions) {
    const { visits } = (await client.get(id)).counters;
    assert.ok(visits >= acknowledged && visits <= acknowledged + unknown, `${[visits, acknowledged, unknown]}`);
  }
  return sessions.reduce((sum, { unknown }) => sum + unknown, 0);
}

test("nothing is forwarded with routing, and much without", async (t) => {
  await becomesRouted(connect(urls.eu));
  const share = await forwardedShare(connect(urls.eu, { routing: false }));
  t.diagnostic(`without routing, ${Math.round(100 * share)}% of the requests are forwarded`);
  assert.ok(share > 0.1);
});

test("a new login is listed immediately, unless its node has stopped waiting for a replica", async () => {
  const listingWaitMs = 50;
  const client = connect(urls.eu);
  await becomesRouted(client);
  let checked = 0;
  while (checked < SESSION_COUNT) {
    const user = uniqueName();
    const startedAt = performance.now();
    await client.login(user);
    if (performance.now() - startedAt >= listingWaitMs) continue;
    assert.equal((await client.listSessions(user)).length, 1);
    checked += 1;
  }
});

test("behind one URL, requests do not wait for nodes that are unreachable", async (t) => {
  const silent = net.createServer((socket) => socket.resume().unref());
  await once(silent.listen(0, "127.0.0.1"), "listening");
  t.after(() => silent.close());
  let checks = 0;
  silent.on("connection", () => {
    checks += 1;
  });
  const balancer = http.createServer(async (request, response) => {
    const { method, headers } = request;
    if (request.url !== "/routes") {
      const relay = (served) => served.pipe(response.writeHead(served.statusCode, served.headers));
      return request.pipe(http.request(urls.eu + request.url, { method, headers }, relay));
    }
    const routes = await (
      await fetch(`${urls.eu}/routes`, { headers: { authorization: headers.authorization } })
    ).json();
    const ports = [silent.address().port, process.env.APP_PORT];
    for (const [index, node] of routes.nodes.entries()) node.url = `http://127.0.0.1:${ports[index % 2]}`;
    response.end(JSON.stringify(routes));
  });
  // A request that tried a silent node would outlast the test.
  const client = connect(await listen(t, balancer), { attemptTimeoutMs: 60_000, attemptsPerNodeMax: 1 });
  await waitUntil(async () => (await forwardedShare(client)) > 0.1 && checks >= 3, "all nodes were checked");
});

test("a killed node costs no write, and is used again after its restart", async (t) => {
  const client = connect(urls.eu);
  await becomesRouted(client);
  const unknown = await underLoad(client, async (progress) => {
    await cli("node", "kill", "eu-3");
    await progress();
    await cli("node", "restart", "eu-3");
  });
  t.diagnostic(`${unknown} writes had an unknown outcome`);
  await becomesRouted(client);
});

test("a frozen node applies no write twice", async (t) => {
  const client = connect(urls.eu);
  await becomesRouted(client);
  const { pid } = JSON.parse(await cli("--json", "node", "list")).find(({ name }) => name === "eu-4");
  const unknown = await underLoad(client, async (progress) => {
    process.kill(pid, "SIGSTOP");
    await progress().finally(() => process.kill(pid, "SIGCONT"));
  });
  t.diagnostic(`${unknown} writes had an unknown outcome`);
  await becomesRouted(client);
});

test("the routes follow a drain and its undoing", async () => {
  const client = connect(urls.eu);
  await becomesRouted(client);
  const unknown = await underLoad(client, async () => {
    await cli("node", "drain", "eu-5", "--yes");
    await becomesRouted(client);
    await cli("node", "drain", "eu-5", "--undo", "--yes");
  });
  assert.equal(unknown, 0);
  await becomesRouted(client);
});
