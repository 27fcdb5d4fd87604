// Every method of the client, and its typed errors.
import assert from "node:assert/strict";
import { createPublicKey, verify } from "node:crypto";
import { createRequire } from "node:module";
import { test } from "node:test";
import { inspect } from "node:util";
import * as sojourn from "sojourn-client";
import { apiKey, urls } from "./cluster.mjs";
import { startProxy } from "./proxy.mjs";
import { connect, eu, fails, nodeTls, uniqueName, us } from "./support.mjs";

test("require and import return the same classes", () => {
  assert.equal(createRequire(import.meta.url)("sojourn-client").SessionEndedError, sojourn.SessionEndedError);
});

test("attributes, counters and sets keep their values", async () => {
  const set = { text: "grüß 😀", nested: { list: [1, null] }, empty: null, bytes: Buffer.from([0, 255]) };
  Object.defineProperty(set, "__proto__", { value: { admin: true }, enumerable: true });
  const { id } = await eu.create({ set: { ...set, old: 1 }, increment: { visits: 2 }, addToSets: { cart: ["a"] } });
  const changes = { increment: { visits: -5 }, addToSets: { cart: ["b", Buffer.from([255])] }, remove: ["old"] };
  const { session } = await eu.update(id, { ...changes, removeFromSets: { cart: ["a"] }, returnSession: true });
  assert.deepEqual(session.attributes, set);
  assert.deepEqual(session.counters, { visits: -3 });
  assert.deepEqual(session.sets, { cart: ["b", Buffer.from([255])] });
  assert.deepEqual((await eu.get(id, { attributes: ["text"] })).attributes, { text: set.text });
});

test("touch changes the idle timeout", async () => {
  const created = await eu.create({ idleTimeoutMs: 600_000 });
  const { expiresAtMs } = await eu.touch(created.id, { idleTimeoutMs: 3_600_000 });
  assert.ok(expiresAtMs >= created.createdAtMs + 3_600_000);
  assert.equal((await eu.get(created.id)).idleTimeoutMs, 3_600_000);
});

test("login replaces the anonymous session, and rotation replaces the ID", async () => {
  const anonymous = await eu.create();
  await fails(eu.get(anonymous.id, { loginLevelMin: 1 }), sojourn.LoginNeededError);
  const principal = uniqueName();
  const session = await eu.login({ principal, level: 2, roles: ["admin"] }, { replaces: anonymous.id });
  await fails(eu.get(anonymous.id), sojourn.SessionRevokedError);
  const rotated = await eu.rotate(session.id, { graceMs: 0 });
  await fails(eu.get(session.id), sojourn.SessionRotatedError);
  const { login } = await eu.get(rotated.id, { loginLevelMin: 2 });
  assert.deepEqual([login.principal, login.roles], [principal, ["admin"]]);
});

test("a batch has a session or a typed error for each ID", async () => {
  const [live, revoked] = [await eu.create({ set: { a: 1 } }), await eu.create()];
  await eu.revoke(revoked.id);
  const results = await eu.batchGet([live.id, revoked.id, "x".repeat(43)]);
  assert.deepEqual(results[0].attributes, { a: 1 });
  assert.ok(results[1] instanceof sojourn.SessionRevokedError);
  assert.ok(results[2] instanceof sojourn.SessionNotFoundError);
  assert.equal(results[2].code, "not_found");
});

test("a revocation has a receipt", async () => {
  const { id } = await eu.create();
  const { receipt } = await eu.revoke(id, { reason: "stolen", wait: "all" });
  assert.ok(receipt.complete);
  const { regions } = await us.receipt(id, receipt.token, { wait: ["eu", "us"] });
  assert.deepEqual(
    regions.map(({ region, applied }) => `${region} ${applied}`),
    ["eu true", "us true"],
  );
  const error = await fails(us.get(id), sojourn.SessionRevokedError, "SESSION_REVOKED");
  assert.equal(error.metadata.revoke_reason, "stolen");
});

test("the directory lists and ends sessions", async () => {
  const client = connect(urls.eu, { namespace: uniqueName() });
  const sessions = {};
  for (const device of ["phone", "laptop", "tablet"])
    sessions[device] = await client.login({ principal: "ada", device });
  const listed = await client.listSessions("ada");
  assert.deepEqual(listed.map(({ device }) => device).sort(), ["laptop", "phone", "tablet"]);
  await client.endSession("ada", listed.find(({ device }) => device === "phone").ref);
  await fails(client.get(sessions.phone.id), sojourn.SessionRevokedError);
  const { token } = await client.endAllSessions("ada", { keep: sessions.tablet.id });
  assert.ok((await client.logoutReceipt(token, { wait: "all" })).complete);
  await fails(client.get(sessions.laptop.id), sojourn.SessionRevokedError);
  await client.get(sessions.tablet.id);
  await client.endNamespace();
  await fails(client.get(sessions.tablet.id), sojourn.SessionRevokedError);
});

test("a global logout counts the ended sessions", async () => {
  const user = uniqueName();
  const [kept] = await Promise.all([eu.login(user), eu.login(user), eu.login(user)]);
  for (const count of [2, 0]) assert.equal((await eu.endAllSessions(user, { keep: kept.id })).sessionsEnded, count);
});

test("a policy can be set, read and listed, and it is enforced", async () => {
  const namespace = uniqueName();
  const client = connect(urls.eu, { namespace });
  const settings = { sessionsMax: 1, refuseBeyondSessionsMax: true, writeConsistency: "local-quorum" };
  const policy = await client.setPolicy({ ...settings, tokenClaims: ["plan"] }, { preset: "aal2" });
  assert.deepEqual(policy, { ...policy, ...settings, tokenClaims: ["plan"], idleTimeoutMs: 3_600_000 });
  assert.deepEqual(await client.getPolicy(), policy);
  const listed = new Map();
  for await (const entry of client.listPolicies()) listed.set(entry.namespace, entry.policy);
  assert.deepEqual(listed.get(namespace), policy);
  await client.login("ada");
  await fails(client.login("ada"), sojourn.LimitExceededError, "TOO_MANY_SESSIONS");
});

test("access tokens carry claims, verify with the keys, and end with their session", async () => {
  const client = connect(urls.eu, { namespace: uniqueName() });
  await client.setPolicy({ tokenClaims: ["plan"] });
  const { id } = await client.login("ada", { set: { plan: { seats: 3 } } });
  const { accessToken } = await client.mint(id, { audience: "api" });
  const { claims } = await client.introspect(accessToken);
  assert.deepEqual([claims.sub, claims.plan], ["ada", { seats: 3 }]);

  const [header, payload, signature] = accessToken.split(".");
  const { kid } = JSON.parse(Buffer.from(header, "base64url"));
  const key = createPublicKey({ key: (await client.getKeys()).keys.find((it) => it.kid === kid), format: "jwk" });
  assert.ok(verify(null, Buffer.from(`${header}.${payload}`), key, Buffer.from(signature, "base64url")));

  const refreshed = await client.refresh(id, { audience: "api" });
  assert.notEqual(refreshed.id, id);
  await client.revoke(refreshed.id);
  assert.deepEqual(await client.introspect(refreshed.accessToken), { active: false });
});

test("rejections are typed, change nothing, and reveal no secrets", async () => {
  const { id } = await eu.create({ set: { step: "secret-value" } });
  const stranger = connect(urls.eu, { apiKey: `${apiKey}x` });
  const large = { set: { step: "secret-value".repeat(30_000) } };
  const errors = [
    await fails(eu.update(id, { set: { step: 2 }, expect: { step: "secret-value-2" } }), sojourn.ConflictError),
    await fails(eu.update(id, large), sojourn.LimitExceededError, "LIMIT_EXCEEDED"),
    await fails(eu.update(id, { set: { step: "x".repeat(5 << 20) } }), sojourn.LimitExceededError),
    await fails(eu.create({ id }), sojourn.ConflictError, "SESSION_EXISTS"),
    await fails(eu.get(id, { namespace: "Upper Case" }), sojourn.InvalidRequestError, "INVALID_FIELD"),
    await fails(eu.get(id, { namespace: "other" }), sojourn.SessionNotFoundError),
    await fails(stranger.get(id), sojourn.AuthenticationError, "BAD_API_KEY"),
    await fails(stranger.revoke(id), sojourn.AuthenticationError, "BAD_API_KEY"),
  ];
  const printed = inspect([errors, eu], { depth: null });
  for (const secret of [id, apiKey, "secret-value"]) assert.ok(!printed.includes(secret));
  await eu.update(id, { set: { step: 2 }, expect: { step: "secret-value", absent: undefined } });
});

test("invalid usage is rejected before anything is sent", async (t) => {
  for (const url of ["http://sojourn.example:7301", "http://127.0.0.1.example", "https://a:b@localhost", "localhost"]) {
    assert.throws(() => connect(url), sojourn.UsageError);
  }
  for (const options of [
    { apiKey: "" },
    { apiKey: "a\nb" },
    { timeoutMs: 0 },
    { timeout: 5 },
    { proxy: "socks5://a:1" },
    { routing: "off" },
  ]) {
    assert.throws(() => connect(urls.eu, options), sojourn.UsageError);
  }
  const proxy = await startProxy(t, urls.eu);
  const client = connect(proxy.url);
  await fails(client.get("id", { loginLevel: 2 }), sojourn.UsageError);
  await fails(client.get("id", { loginAgeMsMax: Number.NaN }), sojourn.UsageError);
  await fails(client.get(undefined), sojourn.UsageError);
  await fails(client.create({ set: { big: 1n } }), sojourn.UsageError);
  await fails(client.update("id", { increment: { half: 0.5 } }), sojourn.UsageError);
  client.close();
  await fails(client.create(), sojourn.UsageError);
  assert.deepEqual(proxy.requests, []);
});

test("TLS needs the right CA", async (t) => {
  const { ca, cert, key } = nodeTls();
  const proxy = await startProxy(t, urls.eu, { tls: { cert, key } });
  await fails(connect(proxy.url, { attemptsPerNodeMax: 1 }).create(), sojourn.UnavailableError, "CONNECTION_FAILED");
  assert.deepEqual(proxy.requests, []);
  assert.equal((await connect(proxy.url, { ca }).create()).id.length, 43);
});
