// Logouts of sessions that are still in the previous store. tests/admission covers every kind of ending.
import assert from "node:assert/strict";
import { test } from "node:test";
import session from "express-session";
import { InvalidRequestError, NotYetError, SessionNotFoundError, UsageError } from "sojourn-client";
import * as express from "sojourn-client/express";
import { LOGOUTS } from "./logouts.mjs";
import { plainSession } from "./redis.mjs";
import { aroundInvalidation, startRollout } from "./rollout.mjs";
import { browserWith, call, startApp } from "./site.mjs";
import { deferred, fails, partitioned, uniqueName, us } from "./support.mjs";

const ADA = { user: "ada" };
const destroy = (request) => call(request, "destroy");
const regenerate = (request) => call(request, "regenerate");
const logIn = (user) => (request) => regenerate(request).then(() => void Object.assign(request.session, { user }));
const readAll = (browsers, url) => Promise.all(browsers.map((browser) => browser.read(url)));

for (const [name, logOut] of Object.entries({
  "a global logout": (client) => client.endAllSessions("ada"),
  "an erasure": (client) => client.erasePrincipal("ada"),
  "a namespace logout": (client) => client.endNamespace(),
})) {
  test(`${name} ends earlier logins in every phase and after a rollback, but no later ones`, async (t) => {
    const { client, namespace, old, before } = await startRollout(t);
    const earlier = await Promise.all([old, before, old, before].map((url) => browserWith(url, ADA)));
    await logOut(client);
    const later = [await browserWith(before, ADA), await browserWith(before, { cart: 1 })];
    await later[1].write(before, { ...ADA, cart: undefined });
    // Saves by either code keep the proof.
    await later[0].write(old, { step: 1 });
    await later[0].write(before, { step: undefined });
    const { after } = await startRollout(t, { namespace });
    assert.deepEqual(await readAll([...earlier.slice(2), ...later], before), [{}, {}, ADA, ADA]);
    assert.deepEqual(await readAll([...earlier, ...later], after), [{}, {}, {}, {}, ADA, ADA]);
    assert.deepEqual(await readAll(earlier, old), [{}, {}, {}, {}]);
    assert.deepEqual(Object.keys((await client.get(later[0].sessionId)).attributes).sort(), ["sojourn:cookie", "user"]);
  });
}

test("a second logout of the other devices keeps its caller, and ends the first one's", async (t) => {
  const { client, old, before, after } = await startRollout(t);
  const first = await browserWith(old, ADA);
  await client.endAllSessions("ada", { keep: first.sessionId });
  const second = await browserWith(before, ADA);
  await client.endAllSessions("ada", { keep: second.sessionId });
  assert.deepEqual([await second.read(before), await second.read(after), await first.read(after)], [ADA, ADA, {}]);
});

test("a kept session can log out at an old instance", async (t) => {
  const { client, old, after } = await startRollout(t);
  const browser = await browserWith(old, ADA);
  await client.endAllSessions("ada", { keep: browser.sessionId });
  await browser.visit(old, destroy);
  assert.deepEqual(await browser.read(after), {});
});

test("a global logout ends a session whose ID cannot be adopted", async (t) => {
  const { store, client, before } = await startRollout(t);
  const browser = await browserWith(await startApp(t, plainSession(store, { genid: () => "short" })), ADA);
  assert.deepEqual(await browser.read(before), ADA);
  await client.endAllSessions("ada");
  assert.deepEqual(await browser.read(before), {});
});

test("no stale save or renewal carries a login past a logout", async (t) => {
  const { client, old, before, after } = await startRollout(t);
  const write = (fields) => (request) => void Object.assign(request.session, fields);
  for (const logOut of [
    () => client.endAllSessions("ada"),
    (browser) => browser.visit(old, destroy),
    (browser) => browser.visit(before, regenerate),
    (browser) => browser.write(before, { user: undefined }),
  ]) {
    for (const handler of [write({ late: 1 }), write({ oidc_sid: "new" }), write({ user: "bob" }), logIn("ada")]) {
      const browser = await browserWith(before, ADA);
      const resume = await browser.pause(before);
      await logOut(browser.clone());
      await resume(handler);
      assert.deepEqual([await browser.read(before), await browser.read(after)], [{}, {}], String(logOut));
    }
  }
});

test("a double click gives two logins, and a logout under the old ID ends both", async (t) => {
  const { client, old, before } = await startRollout(t);
  for (const user of ["ada", "bob"]) {
    const browser = await browserWith(before, ADA);
    await client.endAllSessions("ada", { keep: browser.sessionId });
    const browsers = [browser, browser.clone(), browser.clone()];
    const [first, second, ending] = await Promise.all(browsers.map((each) => each.pause(before)));
    await first(logIn(user));
    await second(logIn(user));
    assert.deepEqual(await readAll(browsers, before), [{ user }, { user }, {}]);
    await ending(destroy);
    if (user === "ada") assert.deepEqual(await readAll(browsers, old), [{}, {}, {}]);
  }
});

test("a logout between the requests of a double click ends the second one's login", async (t) => {
  const { client, before } = await startRollout(t);
  for (const logOut of [destroy, (request) => client.endAllSessions("ada", { keep: request.sessionID })]) {
    const browser = await browserWith(before, ADA);
    const copy = browser.clone();
    const second = await copy.pause(before);
    await browser.visit(before, logIn("ada"));
    await browser.visit(before, logOut);
    await second(logIn("ada"));
    assert.deepEqual(await copy.read(before), {});
  }
});

test("a revocation in a partitioned region also ends the renewed ID", async (t) => {
  const { namespace, old, before } = await startRollout(t);
  const browsers = [await browserWith(before, ADA), await browserWith(before, ADA)];
  const copy = browsers[1].clone();
  await partitioned(async () => {
    await us.revoke(browsers[0].sessionId, { namespace });
    for (const browser of browsers) await browser.visit(before, logIn("ada"));
    assert.deepEqual(await readAll(browsers, before), [ADA, ADA]);
  });
  assert.deepEqual([await readAll(browsers, before), await copy.read(old)], [[{}, ADA], {}]);
});

test("the sweep lists the store or takes IDs, and deletes what a rollback must not serve", async (t) => {
  const { client } = await startRollout(t);
  const store = new session.MemoryStore();
  const old = await startApp(t, plainSession(store));
  const sweep = (options) =>
    express.sweepPreviousStore({ client, previous: { store, switchAt: new Date() }, ...options });
  const browsers = await Promise.all(["ada", "bob", "cat"].map((user) => browserWith(old, { user })));
  await client.endAllSessions("bob");
  await client.create({ id: browsers[2].sessionId, switchedAtMs: Date.now() });
  assert.deepEqual(await sweep(), { kept: 1, ended: 1, adopted: 1 });
  assert.deepEqual([await readAll(browsers, old), await client.listSessions("ada")], [[ADA, {}, {}], []]);
  for (const all of [undefined, (done) => done(null, [ADA])]) {
    store.all = all;
    await fails(sweep(), UsageError);
  }
  assert.deepEqual(await sweep({ ids: browsers.map((it) => it.sessionId) }), { kept: 1, ended: 0, adopted: 0 });
  await partitioned(async () => fails(sweep({ ids: [(await browserWith(old, ADA)).sessionId] }), NotYetError));
});

test("with nodes that cannot check sessions, the switch works with one warning, and the sweep fails", async (t) => {
  const { store, client, before, after } = await startRollout(t);
  const warn = t.mock.method(process, "emitWarning", () => {});
  const unknown = new InvalidRequestError({ code: "unimplemented", reason: "", message: "" });
  for (const method of ["issueLoginProof", "checkPreviousSession"]) client[method] = () => Promise.reject(unknown);
  const browsers = [await browserWith(before, ADA), await browserWith(before, ADA)];
  await client.endAllSessions("ada", { keep: browsers[0].sessionId });
  await client.get(browsers[0].sessionId);
  assert.deepEqual([await readAll(browsers, after), warn.mock.callCount()], [[ADA, {}], 1]);
  await fails(express.sweepPreviousStore({ client, previous: { store, switchAt: new Date() } }), UsageError);
});

test("concurrent logins of different users end the session", async (t) => {
  const { old, before } = await startRollout(t);
  const becomeBob = ({ session }) => void Object.assign(session, { user: "bob" });
  for (const url of [before, old]) {
    for (const [fields, handler] of [
      [ADA, logIn("ada")],
      [ADA, becomeBob],
      [{ cart: 1 }, becomeBob],
    ]) {
      const browser = await browserWith(before, fields);
      const copy = browser.clone();
      const resume = await browser.pause(before);
      await copy.write(url, { user: "eve" });
      await resume(handler);
      for (const reader of [old, before]) assert.deepEqual(await readAll([browser, copy], reader), [{}, {}]);
    }
  }
});

test("a stale save by the old code does not bring back a removed or replaced user", async (t) => {
  const { store, client, old, before, after } = await startRollout(t);
  for (const user of [null, "bob"]) {
    const browser = await browserWith(before, { ...ADA, cart: 1 });
    const finish = await browser.clone().begin(old);
    await browser.write(before, { user });
    assert.notEqual((await browser.read(old)).user, "ada");
    await finish({ late: 1 });
    for (const url of [before, after]) assert.deepEqual(await browser.read(url), { user, cart: 1 });
    await express.sweepPreviousStore({ client, previous: { store, switchAt: new Date() }, ids: [browser.sessionId] });
    assert.deepEqual(await browser.read(old), {});
  }
});

test("removing the user ends a session that cannot be adopted", async (t) => {
  const { old, before } = await startRollout(t);
  t.mock.method(process, "emitWarning", () => {});
  const browser = await browserWith(before, { ...ADA, large: "x".repeat(300_000) });
  const finish = await browser.clone().begin(old);
  await browser.write(before, { user: undefined });
  await finish({ large: 1 });
  assert.deepEqual(await browser.read(before), {});
});

test("removing the user in the middle of a renewal ends the new ID", async (t) => {
  const { store, client, before } = await startRollout(t);
  for (const [target, method] of [
    [store, "set"],
    [client, "rotate"],
  ]) {
    const browser = await browserWith(before, ADA);
    target[method] = async (...args) => {
      delete target[method];
      await browser.clone().write(before, { user: undefined });
      return target[method](...args);
    };
    await browser.visit(before, logIn("ada"));
    assert.deepEqual(await browser.read(before), {}, method);
  }
});

test("a partition that begins during a renewal does not hide a Revoke", async (t) => {
  const { client, namespace, before } = await startRollout(t);
  const browser = await browserWith(before, ADA);
  const [reached, resumed] = [deferred(), deferred()];
  aroundInvalidation(client, (invalidate) => {
    reached.resolve();
    return resumed.promise.then(invalidate);
  });
  const renewing = browser.visit(before, logIn("ada"));
  await reached.promise;
  await partitioned(() =>
    us
      .revoke(browser.sessionId, { namespace })
      .then(resumed.resolve)
      .then(() => renewing),
  );
  assert.deepEqual(await browser.read(before), {});
});

test("a partition that heals during a renewal does not hide a later Revoke", async (t) => {
  const { client, namespace, old, before } = await startRollout(t);
  const browser = await browserWith(before, ADA);
  let revoked;
  aroundInvalidation(client, (invalidate) =>
    partitioned(async () => {
      const outcome = invalidate();
      await Promise.allSettled([outcome]);
      revoked = await us.revoke(browser.sessionId, { namespace, reason: "stolen" });
      return outcome;
    }),
  );
  await browser.visit(before, logIn("ada"));
  assert.deepEqual([revoked.reason, await browser.read(old), await browser.read(before)], ["stolen", {}, {}]);
});

test("a partition that begins during a renewal keeps the login", async (t) => {
  const { client, before } = await startRollout(t);
  const browser = await browserWith(before, ADA);
  const [reached, resumed] = [deferred(), deferred()];
  aroundInvalidation(client, (invalidate) => {
    reached.resolve();
    return resumed.promise.then(invalidate);
  });
  const renewing = browser.visit(before, logIn("ada"));
  await reached.promise;
  await partitioned(() => {
    resumed.resolve();
    return renewing;
  });
  assert.deepEqual(await browser.read(before), ADA);
});

test("a second click or a logout at each write of a renewal", async (t) => {
  const { client, old, before } = await startRollout(t);
  const removeUser = ({ session }) => void delete session.user;
  const steps = ["create", "rotate", "revoke", "end"];
  for (const [handler, user] of [[logIn("ada"), "ada"], [destroy], [removeUser]]) {
    for (const loadsAt of ["create", "rotate"]) {
      for (const runsAt of steps.slice(steps.indexOf(loadsAt))) {
        const browser = await browserWith(before, ADA);
        const copy = browser.clone();
        let resume;
        for (const method of new Set([loadsAt, runsAt].filter((step) => step !== "end"))) {
          client[method] = async (...args) => {
            delete client[method];
            resume ??= await copy.pause(before);
            if (method === runsAt) await resume(handler);
            return client[method](...args);
          };
        }
        await browser.visit(before, logIn("ada"));
        await resume(handler);
        for (const url of [old, before]) {
          const users = (await readAll([browser, copy], url)).map((fields) => fields.user);
          assert.deepEqual(users, [user, user], `${loadsAt}, ${runsAt}: ${handler}`);
        }
      }
    }
  }
});

test("a lookup that misses an adoption logs nobody out", async (t) => {
  const { client, old, before, after } = await startRollout(t);
  const browser = await browserWith(old, ADA);
  await browser.read(after);
  const get = client.get.bind(client);
  const cached = new SessionNotFoundError({ code: "not_found", reason: "SESSION_NOT_FOUND", message: "" });
  let hasFetched = false;
  client.get = async (id, options) => {
    if (!hasFetched && options.consistency !== "all") throw cached;
    const found = await get(id, options);
    hasFetched = true;
    return found;
  };
  const id = browser.sessionId;
  await partitioned(() => browser.write(before, { csrf: 1 }));
  assert.deepEqual([browser.sessionId, await browser.read(before)], [id, ADA]);
});

test("a write of other claims does not undo an OIDC logout", async (t) => {
  const { old, before } = await startRollout(t, { namespace: "shop" });
  const [, logOut] = LOGOUTS.find(([name]) => name.includes("OIDC"));
  for (const renews of [false, true]) {
    const user = uniqueName();
    const browser = await browserWith(before, { user, oidc_sid: user });
    const resume = await browser.pause(before, (request) => renews && regenerate(request));
    await logOut(user);
    await resume(({ session }) => void Object.assign(session, { user, oidc_sid: "other" }));
    assert.deepEqual([await browser.read(old), await browser.read(before)], [{}, {}]);
  }
});
