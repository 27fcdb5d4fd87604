// Causal tokens and consistency levels across regions.
import assert from "node:assert/strict";
import { test } from "node:test";
import { inspect } from "node:util";
import { InvalidRequestError, NotYetError, PartialWriteError } from "sojourn-client";
import { urls } from "./cluster.mjs";
import { dropConnection, startProxy } from "./proxy.mjs";
import { connect, eu, fails, partitioned, us } from "./support.mjs";

test("a malformed causal token is an error, unless stale reads are allowed", async () => {
  const { id } = await eu.create();
  await fails(eu.get(id, { causalToken: "garbage" }), InvalidRequestError, "MALFORMED_TOKEN");
  await assert.rejects(eu.get(id, { causalToken: "%3D" }), { name: "UsageError" });
  for (const causalToken of ["garbage", "", "A", "AA==", "%3D"]) {
    let isReported = false;
    await eu.get(id, { causalToken, allowStale: true, onStale: () => (isReported = true) });
    await eu.update(id, { set: { causalToken }, causalToken, allowStale: true });
    assert.ok(isReported);
  }
});

test("the client remembers the tokens of a limited number of sessions", async (t) => {
  const proxy = await startProxy(t, urls.eu);
  const client = connect(proxy.url, { causalSessionsMax: 1 });
  const [older, newer] = [await client.create(), await client.create()];
  await client.get(newer.id);
  await client.get(older.id);
  assert.deepEqual(
    proxy.requests.slice(2).map(({ message }) => "causalToken" in message.options),
    [true, false],
  );
});

test("during a network partition, a region never returns less than the token covers", async (t) => {
  const { id } = await eu.create({ set: { step: 1 } });
  const failsAfterOneRequest = await startProxy(t, urls.eu, { intercept: (_, number) => number > 1 && dropConnection });
  const roaming = connect([failsAfterOneRequest.url, urls.us]);
  const waiting = await partitioned(async () => {
    const { causalToken } = await roaming.update(id, { set: { step: 2 } });
    // Both reads wait in us until the partition heals. The first fails over there, with the token that it remembers.
    const reads = [roaming.get(id), us.get(id, { causalToken })];
    assert.deepEqual((await us.get(id)).attributes, { step: 1 });
    const impatient = connect(urls.us, { attemptTimeoutMs: 1_000 });
    assert.deepEqual((await impatient.get(id, { causalToken, allowStale: true })).attributes, { step: 1 });

    const unreplicated = await fails(eu.create({ consistency: "each-quorum" }), PartialWriteError);
    await eu.get(unreplicated.sessionId, { causalToken: unreplicated.causalToken });
    assert.ok(!inspect(unreplicated).includes(unreplicated.sessionId));
    await fails(connect(urls.us, { attemptsPerNodeMax: 1 }).get(unreplicated.sessionId), NotYetError);
    return reads;
  });
  for (const { attributes } of await Promise.all(waiting)) assert.deepEqual(attributes, { step: 2 });
});
