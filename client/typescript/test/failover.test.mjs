// Nodes that hang, die and restart.
import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import { readFile } from "node:fs/promises";
import { test } from "node:test";
import { UnavailableError } from "sojourn-client";
import { data, urls } from "./cluster.mjs";
import { cli, connect, eu, fails, replicasAgree, us } from "./support.mjs";

const BOTH = [urls.eu, urls.us];

/** Returns a client that prefers eu-1, and has an open connection to it. */
async function connected(id, options) {
  const client = connect(BOTH, options);
  await client.get(id);
  return client;
}

test("requests fail over past a hanging node, which applies none of them later", async () => {
  const { id } = await eu.create({ consistency: "all" });
  const [reader, writer, counter] = await Promise.all([1, 2, 3].map(() => connected(id, { attemptTimeoutMs: 1_000 })));
  const { pid } = JSON.parse(await cli("--json", "node", "list")).find(({ name }) => name === "eu-1");
  process.kill(pid, "SIGSTOP");
  // The other threads run until the main one has handled the signal.
  while (!(await readFile(`/proc/${pid}/stat`, "utf8")).includes(") T "));
  try {
    await Promise.all([
      reader.get(id),
      writer.update(id, { set: { step: 1 } }),
      counter.update(id, { increment: { visits: 1 } }),
      fails(eu.get(id, { timeoutMs: 300 }), UnavailableError, "TIMED_OUT"),
      fails(eu.update(id, { set: { step: 0 }, timeoutMs: 300 }), UnavailableError, "TIMED_OUT"),
    ]);
    await us.update(id, { set: { step: 2 } });
  } finally {
    process.kill(pid, "SIGCONT");
  }
  await replicasAgree();
  const { attributes, counters } = await eu.get(id);
  assert.deepEqual({ ...attributes, ...counters }, { step: 2, visits: 1 });
});

test("requests fail over past a dead node", async () => {
  const { id } = await eu.create({ consistency: "all" });
  const client = await connected(id);
  await cli("node", "kill", "eu-1");
  try {
    await client.update(id, { increment: { visits: 1 } });
    assert.deepEqual((await client.get(id)).counters, { visits: 1 });
    await fails(connect(urls.eu, { attemptsPerNodeMax: 2 }).get(id), UnavailableError, "CONNECTION_FAILED");
  } finally {
    await cli("node", "restart", "eu-1");
    await replicasAgree();
  }
});

test("connections that a restart has closed cause no error and use up no attempt", async () => {
  const { id } = await eu.create({ consistency: "all", durability: "synced" });
  const client = connect(urls.eu, { attemptsPerNodeMax: 1 });
  await Promise.all([1, 2, 3, 4].map(() => client.get(id)));
  // Blocking the event loop keeps Node.js from noticing that its idle connections were closed.
  execFileSync("sojourn", ["--data", data, "node", "restart", "eu-1"]);
  const deadline = Date.now() + 60_000;
  while (spawnSync("sojourn", ["--data", data, "status", "--digests"]).status !== 0) assert.ok(Date.now() < deadline);
  await Promise.all([client.update(id, { increment: { visits: 1 } }), client.get(id)]);
  assert.deepEqual((await client.get(id)).counters, { visits: 1 });
});
