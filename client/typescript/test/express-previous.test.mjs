// The switch from another store, one race at a time. tests/switching runs it under load.
import assert from "node:assert/strict";
import { test } from "node:test";
import { SessionNotFoundError, UsageError } from "sojourn-client";
import { sojournSession } from "sojourn-client/express";
import { urls } from "./cluster.mjs";
import { redisStore } from "./redis.mjs";
import { startRollout } from "./rollout.mjs";
import { Browser, browserWith, call, callStore, SECRET, startApp } from "./site.mjs";
import { connect, eu, fails, partitioned, uniqueName } from "./support.mjs";

const destroy = (request) => call(request, "destroy");

test("before the switch, old and new instances share the previous store", async (t) => {
  const { store, client, old, before } = await startRollout(t);
  const browser = await browserWith(before, { user: "ada" });
  await browser.write(old, { a: 1 });
  await browser.write(before, { b: 2 });
  const { __sojournLoginProof: _, ...fields } = await browser.read(old);
  assert.deepEqual(fields, { user: "ada", a: 1, b: 2 });
  const key = `sess:${browser.sessionId}`;
  await store.client.expire(key, 600);
  await browser.read(before);
  assert.ok((await store.client.ttl(key)) > 600);
  await fails(client.get(browser.sessionId), SessionNotFoundError);
  await browser.visit(before, destroy);
  assert.deepEqual(await browser.read(old), {});
});

test("parallel requests adopt a session once, also with the other region down", async (t) => {
  const { store, client, old, before, after } = await startRollout(t);
  const user = uniqueName();
  const browser = await browserWith(old, { user });
  const id = browser.sessionId;
  await partitioned(() => Promise.all([..."abcdef"].map((name) => browser.write(after, { [name]: 1 }))));
  assert.deepEqual(await browser.read(before), { user, a: 1, b: 1, c: 1, d: 1, e: 1, f: 1 });
  assert.deepEqual([browser.sessionId, await store.get(id), (await client.listSessions(user)).length], [id, null, 1]);
});

test("a request that loaded before the adoption loses neither its write nor its logout", async (t) => {
  const { old, before, after } = await startRollout(t);
  for (const [handler, expected] of [
    [({ session }) => void Object.assign(session, { late: 1 }), { user: "ada", early: 1, late: 1 }],
    [({ session }) => void delete session.user, {}],
    [destroy, {}],
  ]) {
    const browser = await browserWith(old, { user: "ada" });
    const resume = await browser.pause(before);
    await browser.write(after, { early: 1 });
    await resume(handler);
    assert.deepEqual(await browser.read(after), expected);
  }
});

test("a write or logout in the middle of an adoption is kept", async (t) => {
  const { store, old, before, after } = await startRollout(t);
  for (const [handler, expected] of [
    [({ session }) => void Object.assign(session, { late: 1 }), { user: "ada", late: 1 }],
    [destroy, {}],
  ]) {
    const browser = await browserWith(old, { user: "ada" });
    store.get = async (id, callback) => {
      delete store.get;
      const data = await store.get(id);
      await browser.visit(before, handler);
      callback(null, data);
    };
    assert.deepEqual([await browser.read(after), await browser.read(after)], [expected, expected]);
  }
});

test("a destroyed session is not adopted, even if the old code saves it again", async (t) => {
  const { old, before, after } = await startRollout(t);
  for (const url of [before, after]) {
    const browser = await browserWith(old, { user: "ada" });
    const finish = await browser.begin(old);
    await new Browser().visit(url, (request) => callStore(request, "destroy", browser.sessionId));
    await finish({ late: 1 });
    assert.deepEqual([(await browser.read(old)).user, await browser.read(after)], ["ada", {}]);
  }
});

test("a global logout covers sessions that are not adopted yet, except the one to keep", async (t) => {
  const { client, old, after } = await startRollout(t);
  const user = uniqueName();
  const [kept, other] = await Promise.all([1, 2].map(() => browserWith(old, { user })));
  await client.endAllSessions(user, { keep: kept.sessionId });
  assert.deepEqual([await kept.read(after), await other.read(after)], [{ user }, {}]);
});

test("a previous store that fails or hangs blocks no login or logout, and costs no cookie", async (t) => {
  const healthy = await startRollout(t);
  for (const fault of [(...args) => args.at(-1)(new Error("down")), () => {}]) {
    const { store, before, after } = await startRollout(t, { timeoutMs: 20, namespace: healthy.namespace });
    Object.assign(store, { get: fault, set: fault, destroy: fault });
    for (const url of [before, after]) {
      const [browsing, entering, leaving] = await Promise.all(
        [1, 2, 3].map(() => browserWith(healthy.old, { user: "ada" })),
      );
      await browsing.write(url, { csrf: 1 });
      assert.deepEqual([await browsing.read(url), await browsing.read(healthy.after)], [{ csrf: 1 }, { user: "ada" }]);
      await entering.write(url, { user: "bob" });
      assert.deepEqual(await entering.read(url), { user: "bob" });
      // Before the switch, instances with the old code would still serve the session, so the failure is reported.
      assert.equal((await leaving.send(url, destroy)).status, url === before ? 503 : 200);
      assert.deepEqual(await leaving.read(healthy.after), {});
    }
  }
});

test("a session that cannot be adopted stays in the previous store, with a warning", async (t) => {
  const { old, after } = await startRollout(t);
  const warn = t.mock.method(process, "emitWarning", () => {});
  const browser = await browserWith(old, { user: { name: "no ID" } });
  assert.deepEqual([await browser.read(after), await browser.read(old)], [{}, { user: { name: "no ID" } }]);
  assert.match(warn.mock.calls[0].arguments[0], /set the user option/);
});

test("the switch needs a store and an unambiguous time", async (t) => {
  const store = await redisStore(t);
  for (const previous of [
    { store },
    { switchAt: new Date() },
    { store, switchAt: "2030-01-01T12:00" },
    { store, switchAt: new Date("x") },
  ]) {
    assert.throws(() => sojournSession({ client: eu, secret: SECRET, previous }), UsageError);
  }
});

test("a request that spans the switch keeps its write, and cannot renew a session past a global logout", async (t) => {
  const store = await redisStore(t);
  const previous = { store, switchAt: new Date(), timeoutMs: 30_000 };
  const url = await startApp(t, sojournSession({ client: connect(urls.eu), secret: SECRET, previous }));
  const clock = t.mock.method(Date, "now", () => previous.switchAt - 1);
  const user = uniqueName();
  const [writing, renewing] = await Promise.all([browserWith(url, { user: "ada" }), browserWith(url, { user })]);
  const [finish, resume] = await Promise.all([writing.begin(url), renewing.pause(url)]);
  clock.mock.restore();
  await eu.endAllSessions(user);
  await finish({ late: 1 });
  await resume(async (request) => {
    await call(request, "regenerate");
    request.session.user = user;
  });
  assert.deepEqual([await writing.read(url), await renewing.read(url)], [{ user: "ada", late: 1 }, {}]);
});

test("before the switch, a renewal follows a session that has moved or ended in Sojourn", async (t) => {
  const { client, old, before, after } = await startRollout(t);
  for (const [interfere, survives] of [
    [(browser) => browser.clone().visit(after, destroy), false],
    [(browser) => browser.clone().visit(after, ({ session }) => void delete session.user), false],
    [(browser, user) => client.endAllSessions(user, { keep: browser.sessionId }), true],
  ]) {
    const user = uniqueName();
    const browser = await browserWith(old, { user });
    const resume = await browser.pause(before);
    await interfere(browser, user);
    await resume((request) => call(request, "regenerate").then(() => void Object.assign(request.session, { user })));
    assert.deepEqual(await browser.read(after), survives ? { user } : {});
  }
});
