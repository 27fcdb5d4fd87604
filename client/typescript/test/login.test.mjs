// A login that replaces a session of the same user.
import assert from "node:assert/strict";
import { test } from "node:test";
import * as sojourn from "sojourn-client";
import { allowOneSession, LOGOUTS, shop } from "./logouts.mjs";
import { fails, partitioned, uniqueName } from "./support.mjs";

const { eu, us } = shop;

/** Runs `action` between the client's next read and the request that follows it. */
function afterNextRead(t, client, action) {
  const get = client.get.bind(client);
  t.mock.method(client, "get", (...args) => get(...args).finally(action), { times: 1 });
}

for (const [name, logOut] of LOGOUTS) {
  test(`${name} across a partition ends the renewed session, but not the next login`, async (t) => {
    const user = uniqueName();
    const set = { oidc_sid: user };
    const { id } = await eu.login(user, { set });
    const renewed = await partitioned(async () => {
      await allowOneSession(t);
      await logOut(user, id);
      return us.login(user, { replaces: id, set });
    });
    for (const client of [eu, us]) await fails(client.get(renewed.id), sojourn.SessionRevokedError);
    await us.get((await us.login(user, { replaces: renewed.id, set })).id);
  });
}

test("a logout during the login fails it", async (t) => {
  const { id } = await eu.login("ada");
  afterNextRead(t, eu, () => eu.revoke(id));
  await fails(eu.login("ada", { replaces: id }), sojourn.SessionRevokedError);
});

test("another user's login ends a session that is being renewed", async (t) => {
  const user = uniqueName();
  const { id } = await eu.login(user);
  afterNextRead(t, eu, () => eu.login(user, { replaces: id }));
  await eu.login("bob", { replaces: id });
  assert.deepEqual(await eu.listSessions(user), []);
});

test("the renewed session has only the new login and content", async () => {
  const content = { set: { a: 1 }, increment: { b: 2, c: 3 }, addToSets: { d: ["x", "y"] } };
  const old = await eu.login({ principal: "ada", roles: ["admin"] }, content);
  const given = { set: { e: 1 }, increment: { c: 1 }, addToSets: { d: ["y", "z"] }, idleTimeoutMs: 60_000 };
  const renewed = await eu.login({ principal: "ada", level: 2 }, { replaces: old.id, ...given });
  assert.deepEqual([renewed.attributes, renewed.counters, renewed.sets], [{ e: 1 }, { b: 0, c: 1 }, { d: ["y", "z"] }]);
  assert.deepEqual([renewed.login.level, renewed.login.roles, renewed.idleTimeoutMs], [2, [], 60_000]);
  assert.equal(renewed.absoluteDeadlineMs, old.absoluteDeadlineMs);
  await fails(eu.get(old.id), sojourn.SessionRotatedError);
  for (const other of ["bob", "ada"]) assert.notEqual((await eu.login(other, { replaces: old.id })).id, renewed.id);
});

test("each repetition of a login gets its own ID, and every result works", async () => {
  const user = uniqueName();
  const { id } = await eu.login(user);
  const logIn = (client) => client.login(user, { replaces: id });
  const results = await partitioned(async () => [...(await Promise.all([eu, eu, us].map(logIn))), await logIn(eu)]);
  for (const result of results) await us.get(result.id);
  assert.equal(new Set(results.map((result) => result.id)).size, results.length);
});

test("an adopted ID or an earlier deadline needs a new session", async () => {
  for (const options of [{ id: uniqueName() }, { absoluteTimeoutMs: 3_600_000 }]) {
    const { id } = await eu.login("ada");
    await eu.login("ada", { replaces: id, ...options });
    await fails(eu.get(id), sojourn.SessionRevokedError);
  }
});

test("a partial write reports the new ID, and a rejected one leaves no session", async () => {
  const user = uniqueName();
  const { id } = await eu.login(user);
  const logIn = () => eu.login(user, { replaces: id, set: { a: 1 }, consistency: "all" });
  const { sessionId } = await partitioned(() => fails(logIn(), sojourn.PartialWriteError));
  assert.deepEqual((await eu.get(sessionId)).attributes, { a: 1 });
  await fails(eu.login(user, { replaces: sessionId, set: { a: "x".repeat(300_000) } }), sojourn.LimitExceededError);
  assert.deepEqual(await eu.listSessions(user), []);
});

test("a malformed ID does not block a login", async () => {
  for (const replaces of ["", "a b", "é", "A".repeat(999)]) await eu.get((await eu.login("ada", { replaces })).id);
});

test("a login replaces a session that only an unreachable region has", async () => {
  const [stranded, created] = await partitioned(async () => {
    const { id } = await us.login("ada");
    return [id, (await eu.login("ada", { replaces: id, timeoutMs: 10_000 })).id];
  });
  await us.get(created);
  await fails(us.get(stranded), sojourn.SessionRevokedError);
});
