// `regenerate` for a logged-in user, and the requests and logouts that race with it.
import assert from "node:assert/strict";
import { test } from "node:test";
import { promisify } from "node:util";
import { Passport } from "passport";
import { sojournSession } from "sojourn-client/express";
import { urls } from "./cluster.mjs";
import { allowOneSession, LOGOUTS, shop } from "./logouts.mjs";
import { startProxy } from "./proxy.mjs";
import { plainSession, redisStore } from "./redis.mjs";
import { Browser, call, fieldsOf, SECRET, startApp } from "./site.mjs";
import { connect, partitioned, replicasAgree, uniqueName } from "./support.mjs";

const passport = new Passport();
passport.serializeUser((user, done) => done(null, user));
passport.deserializeUser((user, done) => done(null, user));

async function startShop(t, options = {}) {
  const start = (client) => startApp(t, sojournSession({ client, secret: SECRET, ...options }), passport.session());
  return { eu: await start(shop.eu), us: await start(shop.us) };
}

async function loggedIn(site) {
  const user = uniqueName();
  const browser = new Browser();
  await browser.visit(site.eu, async (request) => {
    await regenerate(request);
    Object.assign(request.session, { passport: { user }, oidc_sid: user });
  });
  return { user, browser };
}

const connected = (action) => action();
const userOf = (browser, url) => browser.visit(url, (request) => request.user);
const regenerate = (request) => call(request, "regenerate");
const logIn = (request, user, options = {}) => promisify(request.login).call(request, user, options);
const logOut = (request) => promisify(request.logout).call(request);

async function copyFields(request) {
  const fields = fieldsOf(request);
  await regenerate(request);
  Object.assign(request.session, fields);
}

const RENEWALS = Object.entries({
  copyFields,
  passport: (request) => logIn(request, request.user),
  keepSessionInfo: (request) => logIn(request, request.user, { keepSessionInfo: true }),
  twice: (request) => regenerate(request).then(() => logIn(request, request.user)),
});

for (const [name, end] of LOGOUTS) {
  for (const [region, during] of Object.entries({ eu: connected, us: partitioned })) {
    test(`${name} ends a concurrent renewal (${during.name}), but not the next login`, async (t) => {
      const site = await startShop(t);
      const visitors = await Promise.all(RENEWALS.map(() => loggedIn(site)));
      await during(async () => {
        await allowOneSession(t);
        const requests = await Promise.all(visitors.map(({ browser }) => browser.pause(site[region])));
        await Promise.all(visitors.map(({ user, browser }) => end(user, browser.sessionId)));
        await Promise.all(RENEWALS.map(([, renew], index) => requests[index](renew)));
      });
      for (const [index, { user, browser }] of visitors.entries()) {
        assert.deepEqual(await browser.read(site[region]), {}, RENEWALS[index][0]);
        await browser.visit(site[region], (request) => logIn(request, user));
        assert.equal(await userOf(browser, site[region]), user);
      }
    });
  }

  test(`${name} between regenerate and the save ends the session`, async (t) => {
    await allowOneSession(t);
    const site = await startShop(t);
    const { user, browser } = await loggedIn(site);
    await browser.visit(site.eu, (request) => copyFields(request).then(() => end(user, request.sessionID)));
    assert.deepEqual(await browser.read(site.eu), {});
  });
}

for (const [name, end] of Object.entries({
  destroy: (request) => call(request, "destroy"),
  "destroy after a save": async (request) => {
    request.session.late = true;
    await call(request, "save");
    await call(request, "destroy");
  },
  unset: (request) => void delete request.session,
  "removing the user": (request) => void delete request.session.passport,
  "Passport's logout": logOut,
  regenerate,
})) {
  test(`${name} under the old ID ends the renewed session, in any order`, async (t) => {
    const site = await startShop(t, { unset: "destroy" });
    for (const [region, during, order] of [
      ["eu", connected, ["renew", "end"]],
      ["eu", connected, ["renew", "renewAgain", "end"]],
      ["eu", connected, ["end", "renew"]],
      ["us", partitioned, ["end", "renew"]],
    ]) {
      const { user, browser } = await loggedIn(site);
      await during(async () => {
        const [renewing, ending] = await Promise.all([browser.pause(site.eu), browser.clone().pause(site[region])]);
        const renewAgain = () => browser.visit(site.eu, copyFields);
        const steps = { renew: () => renewing(copyFields), renewAgain, end: () => ending(end) };
        for (const step of order) await steps[step]();
      });
      assert.deepEqual([await browser.read(site.eu), await shop.eu.listSessions(user)], [{}, []], order.join());
    }
  });
}

test("destroying the old ID is a logout, except in the renewing request", async (t) => {
  const site = await startShop(t);
  const { user, browser } = await loggedIn(site);
  const oldId = browser.sessionId;
  const destroy = ({ sessionStore }) => promisify(sessionStore.destroy).call(sessionStore, oldId);
  await browser.visit(site.eu, (request) => copyFields(request).then(() => destroy(request)));
  assert.equal(await userOf(browser, site.eu), user);
  await new Browser().visit(site.eu, destroy);
  assert.equal(await userOf(browser, site.eu), null);
});

/** Returns a logged-in browser and a copy of it, each with a request that has loaded the session. */
async function doubleClick(site, region = "eu") {
  const { user, browser } = await loggedIn(site);
  const copy = browser.clone();
  const [first, second] = await Promise.all([browser.pause(site.eu), copy.pause(site[region])]);
  return { user, browser, copy, first, second };
}

for (const [region, during] of [
  ["eu", connected],
  ["us", connected],
  ["us", partitioned],
]) {
  test(`a double click gives two different cookies that both work (${region}, ${during.name})`, async (t) => {
    const site = await startShop(t);
    // After an earlier namespace logout, an instance needs a proof, which it gets at any login.
    await new Browser().visit(site[region], regenerate);
    const clicks = await Promise.all(RENEWALS.map(() => doubleClick(site, region)));
    const stolen = clicks.map(({ browser }) => browser.clone());
    const renew = ({ first, second }, index) => [first, second].map((resume) => resume(RENEWALS[index][1]));
    await during(() => Promise.all(clicks.flatMap(renew)));
    await replicasAgree();
    for (const [index, { user, browser, copy }] of clicks.entries()) {
      const users = await Promise.all([browser, copy, stolen[index]].map((each) => userOf(each, site.eu)));
      assert.deepEqual(users, [user, user, null], RENEWALS[index][0]);
      assert.notEqual(browser.sessionId, copy.sessionId);
    }
  });
}

test("a double click that cannot rule out a logout leaves the user able to log in", async (t) => {
  const site = await startShop(t);
  const { user, browser, copy, first, second } = await doubleClick(site);
  await partitioned(async () => {
    await first(copyFields);
    await second(copyFields);
    assert.deepEqual([await userOf(browser, site.eu), await userOf(copy, site.eu)], [user, null]);
    await copy.visit(site.eu, (request) => logIn(request, user));
    assert.equal(await userOf(copy, site.eu), user);
  });
});

test("a double click evicts no session", async (t) => {
  await allowOneSession(t);
  const site = await startShop(t);
  const { user, browser } = await loggedIn(site);
  for (const resume of await Promise.all([browser.pause(site.eu), browser.pause(site.eu)])) await resume(copyFields);
  assert.deepEqual([await userOf(browser, site.eu), (await shop.eu.listSessions(user)).length], [user, 1]);
});

test("a logout between the requests of a double click ends the second one's login", async (t) => {
  const site = await startShop(t);
  const keepFirst = ["keep", (user, keep) => shop.eu.endAllSessions(user, { keep })];
  for (const [name, end] of [keepFirst, ...LOGOUTS]) {
    if (name === "eviction") await allowOneSession(t);
    const { user, browser, copy, first, second } = await doubleClick(site);
    await first(copyFields);
    await end(user, browser.sessionId);
    await second(copyFields);
    assert.deepEqual(await copy.read(site.eu), {}, name);
  }
});

test("a logout under the old ID ends both logins of a double click", async (t) => {
  const site = await startShop(t);
  for (const [region, during] of Object.entries({ eu: connected, us: partitioned })) {
    const { user, browser, copy, first, second } = await doubleClick(site);
    const ending = await browser.clone().pause(site[region]);
    await during(async () => {
      await first(copyFields);
      await second(copyFields);
      await ending(logOut);
    });
    assert.deepEqual(
      [await browser.read(site.eu), await copy.read(site.eu), await shop.eu.listSessions(user)],
      [{}, {}, []],
    );
  }
});

test("a logout with one cookie of a double click ends at least what it does with connect-redis", async (t) => {
  const control = { eu: await startApp(t, plainSession(await redisStore(t)), passport.session()) };
  const ours = await startShop(t);
  for (const [site, region, during] of [
    [control, "eu", connected],
    [ours, "eu", connected],
    [ours, "us", partitioned],
  ]) {
    for (const order of [(both) => both, (both) => both.reverse()]) {
      const { user, browser, copy, first, second } = await doubleClick(site, region);
      await during(() => first(copyFields).then(() => second(copyFields)));
      const [leaving, other] = order([browser, copy]);
      await leaving.clone().visit(site.eu, logOut);
      assert.equal(await userOf(leaving, site.eu), null);
      if (site === control) assert.equal(await userOf(other, site.eu), user);
    }
  }
});

test("a copied cookie that renews concurrently does not survive a logout of the other devices", async (t) => {
  const site = await startShop(t);
  for (const [region, during] of Object.entries({ eu: connected, us: partitioned })) {
    const { user, browser, copy, first, second } = await doubleClick(site, region);
    await during(async () => {
      await first(copyFields);
      await second(copyFields);
      await shop.eu.endAllSessions(user, { keep: browser.sessionId });
    });
    assert.deepEqual([await userOf(browser, site[region]), await userOf(copy, site[region])], [user, null]);
  }
});

test("a global logout can keep the ID before the user is set again", async (t) => {
  const site = await startShop(t);
  const { user, browser } = await loggedIn(site);
  await browser.visit(site.eu, async (request) => {
    await regenerate(request);
    await shop.eu.endAllSessions(user, { keep: request.sessionID });
    request.session.passport = { user };
  });
  assert.equal(await userOf(browser, site.eu), user);
});

test("concurrent logins of different users never share a session", async (t) => {
  const site = await startShop(t);
  for (const [region, during] of Object.entries({ eu: connected, us: partitioned })) {
    for (const order of [(logins) => logins, (logins) => logins.reverse()]) {
      const { user, browser, copy, first, second } = await doubleClick(site, region);
      await during(async () => {
        for (const [name, resume] of order([
          [user, first],
          ["bob", second],
        ]))
          await resume((request) => logIn(request, name));
        browser.cookies.delete("connect.sid-causal");
        assert.equal(await userOf(browser, site[region]), null);
      });
      assert.deepEqual([await userOf(browser, site.eu), await userOf(copy, site.eu)], [null, "bob"]);
    }
  }
});

test("regenerate drops the fields, roles and cookie age, and only the same user keeps the record", async (t) => {
  const site = await startShop(t);
  for (const fields of [{ user: "ada" }, { user: "bob" }, { flash: "bye" }, {}]) {
    const browser = new Browser();
    await browser.visit(site.eu, ({ session }) => {
      Object.assign(session, { user: "ada", mfaPassed: true }).cookie.maxAge = 86_400_000;
    });
    const [early, late] = await Promise.all([browser.begin(site.eu), browser.begin(site.eu)]);
    const resume = await browser.pause(site.eu);
    await early({ early: true });
    await shop.eu.update(browser.sessionId, { login: { principal: "ada", roles: ["admin"] } });
    const before = await shop.eu.get(browser.sessionId);
    const ids = await resume(async (request) => {
      await regenerate(request);
      await assert.rejects(call(request, "reload"));
      Object.assign(request.session, fields);
      // Until then, the same user may still follow.
      if (!fields.user) await call(request, "save");
      return [request.sessionID, request.session.id];
    });
    await late({ mfaPassed: "again" });
    assert.deepEqual(ids, [browser.sessionId, browser.sessionId]);
    assert.deepEqual(await browser.read(site.us), fields);
    const { login, idleTimeoutMs, feedKey } = await shop.eu.get(browser.sessionId);
    assert.equal(feedKey === before.feedKey, fields.user === "ada");
    assert.deepEqual([login?.principal || undefined, login?.roles ?? [], idleTimeoutMs], [fields.user, [], 1_800_000]);
  }
});

test("the previous user's concurrent write does not reach the next user", async (t) => {
  const site = await startShop(t);
  const { browser } = await loggedIn(site);
  const ada = browser.clone();
  await partitioned(async () => {
    await browser.visit(site.eu, (request) => logIn(request, "bob"));
    await ada.write(site.us, { mfaPassed: true });
  });
  assert.deepEqual([await browser.read(site.us), await ada.read(site.us)], [{ passport: { user: "bob" } }, {}]);
});

test("after a global logout, the same request can log in another user, or log out and in", async (t) => {
  const site = await startShop(t);
  for (const isSameUser of [false, true]) {
    const { user, browser } = await loggedIn(site);
    const next = isSameUser ? user : "bob";
    await browser.visit(site.eu, async (request) => {
      await shop.eu.endAllSessions(user);
      if (isSameUser) await logOut(request);
      await logIn(request, next);
    });
    assert.equal(await userOf(browser, site.eu), next);
  }
});

test("a request with the old ID replaces the new cookie only with a login", async (t) => {
  const site = await startShop(t, { saveUninitialized: true });
  const { user, browser } = await loggedIn(site);
  await browser.clone().visit(site.eu, copyFields);
  assert.deepEqual((await browser.send(site.eu, fieldsOf)).headers.getSetCookie(), []);
  await browser.visit(site.eu, (request) => logIn(request, user));
  assert.equal(await userOf(browser, site.eu), user);
});

test("a browser that missed the new cookie can start an anonymous session later", async (t) => {
  const metadata = { rotated_at_ms: "0", answered_at_ms: "5000" };
  const error = JSON.stringify({ code: "failed_precondition", message: "", reason: "SESSION_ROTATED", metadata });
  const reject = (response) => response.writeHead(400, { "content-type": "application/json" }).end(error);
  const rejections = [reject];
  const proxy = await startProxy(t, urls.eu, { intercept: ({ method }) => method === "Get" && rejections.pop() });
  const site = await startShop(t, { client: connect(proxy.url) });
  const { browser } = await loggedIn(site);
  await browser.write(site.eu, { cart: 1 });
  assert.deepEqual(await browser.read(site.eu), { cart: 1 });
});

test("at a node that does not keep users apart, regenerate creates a new session", async (t) => {
  const site = await startShop(t);
  const { user, browser } = await loggedIn(site);
  const get = shop.eu.get.bind(shop.eu);
  t.mock.method(shop.eu, "get", async (...args) => ({ ...(await get(...args)), userGeneration: undefined }));
  await browser.visit(site.eu, copyFields);
  assert.deepEqual([await userOf(browser, site.eu), browser.sessionId.includes("~")], [user, false]);
});

test("a regenerated session that is never saved does not stay logged in", async (t) => {
  const site = await startShop(t);
  const overfill = (request) => void Object.assign(request.session, { large: "x".repeat(300_000) });
  for (const steps of [[overfill], [overfill, (it) => call(it, "save")], [(it) => delete it.session]]) {
    const { user, browser } = await loggedIn(site);
    await browser.send(site.eu, async (request) => {
      for (const step of [copyFields, ...steps]) await step(request);
    });
    assert.deepEqual(await shop.eu.listSessions(user), []);
  }
});
