// The Express middleware: logins, cookies, expiry, streaming and failures.
import assert from "node:assert/strict";
import http from "node:http";
import { Readable } from "node:stream";
import { pipeline } from "node:stream/promises";
import { test } from "node:test";
import compression from "compression";
import express from "express";
import { Passport } from "passport";
import { SessionRevokedError, UsageError } from "sojourn-client";
import { sojournSession } from "sojourn-client/express";
import { apiKey, urls } from "./cluster.mjs";
import { dropConnection, startProxy } from "./proxy.mjs";
import { Browser, browserWith, call, fieldsOf, SECRET, startApp, startSite } from "./site.mjs";
import { connect, eu, fails, listen, partitioned, replicasAgree, uniqueName, us } from "./support.mjs";

const DAY_MS = 24 * 60 * 60 * 1000;

async function checkAtGateway(region, browser) {
  const headers = { "sojourn-api-key": apiKey, cookie: browser.cookieHeader };
  return fetch(`${urls[region]}/gateway/shop`, { headers });
}

test("listing a user's sessions and global logout are one call each", async (t) => {
  const site = await startSite(t);
  const user = uniqueName();
  const browsers = [await browserWith(site.eu, { user }), await browserWith(site.us, { user: { id: user } })];
  const bystander = await browserWith(site.us, { userId: 42 });
  await replicasAgree();
  const listed = (await eu.listSessions(user)).map(({ region, device }) => `${device} in ${region}`);
  t.diagnostic(`listSessions: ${listed.sort().join(", ")}`);
  assert.deepEqual(listed, ["test browser in eu", "test browser in us"]);
  assert.ok((await eu.endAllSessions(user, { wait: "all" })).complete);
  for (const browser of browsers) assert.deepEqual(await browser.read(site.us), {});
  assert.deepEqual(await bystander.read(site.us), { userId: 42 });
});

test("the gateway reads the cookie, and rejects it after a logout in another region", async (t) => {
  await us.setPolicy({ tokenClaims: ["plan"] });
  const site = await startSite(t);
  const browser = await browserWith(site.eu, { user: "ada", plan: "gold" });
  const admitted = await checkAtGateway("us", browser);
  const claims = Buffer.from(admitted.headers.get("sojourn-claims") ?? "", "base64url").toString();
  await browser.visit(site.eu, (request) => call(request, "destroy"));
  const rejected = await checkAtGateway("us", browser);
  const seen = [admitted.status, admitted.headers.get("sojourn-user"), claims, rejected.status];
  t.diagnostic(`status, user, claims, and status after the logout: ${seen.join(" ")}`);
  assert.deepEqual(seen, [200, "ada", '{"plan":"gold"}', 401]);
});

test("the gateway follows a session through regenerate", async (t) => {
  const site = await startSite(t);
  const browser = await browserWith(site.eu, { user: "ada" });
  for (const user of ["ada", "bob", null]) {
    const stolen = browser.clone();
    await browser.visit(site.eu, async (request) => {
      await call(request, "regenerate");
      request.session.user = user;
    });
    const { status, headers } = await checkAtGateway("us", browser);
    assert.deepEqual([status, headers.get("sojourn-user")], [user ? 200 : 401, user]);
    assert.equal((await checkAtGateway("us", stolen)).status, 401);
  }
});

test("Passport logs users in and out", async (t) => {
  const passport = new Passport();
  passport.serializeUser((user, done) => done(null, user.id));
  passport.deserializeUser((id, done) => done(null, { id }));
  const site = await startSite(t, {}, passport.session());
  const browser = await browserWith(site.eu, { theme: "dark" });
  const id = uniqueName();
  await browser.visit(site.eu, (request) => new Promise((resolve) => request.login({ id }, resolve)));
  assert.deepEqual(await browser.visit(site.us, (request) => request.user), { id });
  assert.equal((await eu.listSessions(id)).length, 1);
  await browser.visit(site.us, (request) => new Promise((resolve) => request.logout(resolve)));
  assert.equal(await browser.visit(site.eu, (request) => request.user), null);
});

test("a login keeps the ID, also with an explicit save and a custom user field", async (t) => {
  const site = await startSite(t, { user: (fields) => fields.account?.email });
  const browser = await browserWith(site.eu, { theme: "dark" });
  const anonymousId = browser.sessionId;
  await browser.visit(site.eu, async (request) => {
    request.session.account = { email: "ada@example.com" };
    await call(request, "save");
    request.session.afterSave = true;
  });
  assert.equal(browser.sessionId, anonymousId);
  assert.equal((await eu.get(browser.sessionId)).login.principal, "ada@example.com");
  const fields = { theme: "dark", account: { email: "ada@example.com" }, afterSave: true };
  assert.deepEqual(await browser.read(site.us), fields);
});

test("a forged causal cookie does not break the request", async (t) => {
  const site = await startSite(t);
  const browser = await browserWith(site.eu, { step: 1 });
  const foreign = (await browserWith(site.eu, { other: true })).cookies.get("connect.sid-causal");
  for (const forged of ["", "%%%", "AAAA", "_".repeat(2_000), "A".repeat(5_000), foreign]) {
    browser.cookies.set("connect.sid-causal", forged);
    assert.deepEqual(await browser.read(site.us), { step: 1 });
  }
});

test("across a network partition, a request waits for its own writes, and nobody is logged out", async (t) => {
  const site = await startSite(t);
  const client = connect(urls.us, { attemptTimeoutMs: 1_000, attemptsPerNodeMax: 3 });
  const impatient = await startApp(t, sojournSession({ client, secret: SECRET }));
  const known = await browserWith(site.eu, { step: 1 });
  const [unknown, patientRead] = await partitioned(async () => {
    await known.write(site.eu, { step: 2 });
    const read = known.read(site.us);
    const browser = await browserWith(site.eu, { user: "ada" });
    const [fields, response] = await Promise.all([known.read(impatient), browser.send(impatient, fieldsOf)]);
    assert.deepEqual(fields, { step: 1 });
    assert.deepEqual([response.status, await response.json()], [200, {}]);
    return [browser, read];
  });
  assert.deepEqual(await patientRead, { step: 2 });
  assert.deepEqual(await unknown.read(site.us), { user: "ada" });
});

test("the idle timeout follows the cookie's age, within the namespace's limits", async (t) => {
  const timeoutsWith = async (options) => {
    const browser = await browserWith((await startSite(t, options)).eu, { a: 1 });
    const { idleTimeoutMs, absoluteDeadlineMs, createdAtMs } = await eu.get(browser.sessionId);
    return [idleTimeoutMs, absoluteDeadlineMs - createdAtMs].map((ms) => Math.round(ms / 60_000) * 60_000);
  };
  assert.deepEqual(await timeoutsWith({}), [30 * 60_000, 90 * DAY_MS]);
  assert.deepEqual(await timeoutsWith({ cookie: { maxAge: 365 * DAY_MS } }), [90 * DAY_MS, 90 * DAY_MS]);
  const limited = { cookie: { maxAge: DAY_MS }, absoluteTimeoutMs: 7 * DAY_MS };
  assert.deepEqual(await timeoutsWith(limited), [DAY_MS, 7 * DAY_MS]);

  const site = await startSite(t, { cookie: { maxAge: DAY_MS } });
  const browser = await browserWith(site.eu, { a: 1 });
  await browser.visit(site.eu, ({ session }) => {
    session.cookie.maxAge = 30 * DAY_MS;
  });
  assert.equal(Math.round((await eu.get(browser.sessionId)).idleTimeoutMs / DAY_MS), 30);
});

test("a request that changes nothing needs one read, and none without a cookie", async (t) => {
  const proxy = await startProxy(t, urls.eu);
  const url = await startApp(t, sojournSession({ client: connect(proxy.url), secret: SECRET }));
  const browser = new Browser();
  await browser.read(url);
  assert.equal(browser.cookieHeader, "");
  await browser.write(url, { a: { b: 1 } });
  await browser.read(url);
  const sent = proxy.requests.map(({ method, message }) => [method, message.options.touch]);
  assert.deepEqual(sent, [
    ["Create", undefined],
    ["Get", true],
  ]);
});

test("a request that changes a field needs one read, and one write of only that field", async (t) => {
  const proxy = await startProxy(t, urls.eu);
  const url = await startApp(t, sojournSession({ client: connect(proxy.url), secret: SECRET }));
  const browser = await browserWith(url, { user: uniqueName(), views: 0 });
  await browser.write(url, { views: 1 });
  assert.deepEqual(
    proxy.requests.map(({ method }) => method),
    ["Create", "Get", "Update"],
  );
  assert.deepEqual(proxy.requests[2].message.changes, { setAttributes: { views: { json: "1" } } });
});

test("reload, saveUninitialized and unset work as in express-session", async (t) => {
  const site = await startSite(t, { saveUninitialized: true, unset: "destroy" });
  const browser = new Browser();
  await browser.read(site.eu);
  const reloaded = await browser.visit(site.eu, async (request) => {
    await eu.update(browser.sessionId, { set: { external: true } });
    await call(request, "reload");
    return fieldsOf(request);
  });
  assert.deepEqual(reloaded, { external: true });
  await browser.visit(site.eu, (request) => {
    request.session = null;
  });
  await fails(eu.get(browser.sessionId), SessionRevokedError);
});

test("redirects and streamed responses are saved, with compression before or after the middleware", async (t) => {
  const middleware = sojournSession({ client: eu, secret: SECRET });
  const chunks = Array.from({ length: 64 }, (_, index) => `${index}`.repeat(16_384));
  for (const stack of [[middleware], [compression(), middleware], [middleware, compression()]]) {
    const url = await startApp(t, ...stack);
    const browser = new Browser();
    const redirect = await browser.send(url, (request, response) => {
      request.session.user = "ada";
      response.redirect("/home");
    });
    assert.deepEqual([redirect.status, redirect.headers.get("location")], [302, "/home"]);
    const streamed = await browser.send(url, async (request, response) => {
      request.session.before = true;
      await pipeline(Readable.from(chunks), response.type("text"), { end: false });
      request.session.after = true;
      response.end();
    });
    assert.ok((await streamed.text()) === chunks.join(""));
    assert.deepEqual(await browser.read(url), { user: "ada", before: true, after: true });
  }
});

test("a WebSocket server can load the session with a stub response", async (t) => {
  const browser = await browserWith((await startSite(t)).eu, { user: "ada" });
  const request = { url: "/", headers: { cookie: browser.cookieHeader } };
  const stub = { writeHead() {}, getHeader() {}, setHeader() {} };
  await new Promise((resolve) => sojournSession({ client: eu, secret: SECRET, rolling: true })(request, stub, resolve));
  stub.writeHead();
  assert.equal(request.session.user, "ada");
});

test("a failed save reaches the error handler instead of looking like a success", async (t) => {
  const site = await startSite(t);
  const browser = await browserWith(site.eu, { a: 1 });
  for (const [fields, error] of [
    [{ large: "x".repeat(300_000) }, "LimitExceededError"],
    [{ big: 1n }, "UsageError"],
    [{ "sojourn:cookie": 1 }, "UsageError"],
    [{ user: { name: "no ID" } }, "UsageError"],
  ]) {
    const response = await browser.send(site.eu, (request) => void Object.assign(request.session, fields));
    assert.deepEqual([response.status, await response.json()], [500, error]);
  }
  assert.deepEqual(await browser.read(site.eu), { a: 1 });

  const proxy = await startProxy(t, urls.eu, { intercept: () => dropConnection });
  const url = await startApp(t, sojournSession({ client: connect(proxy.url), secret: SECRET }));
  const response = await new Browser().send(url, (request, response) => {
    request.session.user = "ada";
    response.redirect("/home");
  });
  const seen = [response.status, response.headers.get("location"), response.headers.getSetCookie()];
  assert.deepEqual(seen, [500, null, []]);
});

test("unsupported options are rejected at startup", () => {
  for (const options of [{ resave: true }, { store: {} }, { user: "user" }]) {
    assert.throws(() => sojournSession({ client: eu, secret: SECRET, ...options }), UsageError);
  }
});

test("a handler that responds twice delivers its first response, although Express closes the socket", async (t) => {
  const app = express()
    .set("env", "test")
    .use(sojournSession({ client: eu, secret: SECRET }));
  app.use((request, response) => {
    request.session.flash = "wrong password";
    response.status(401).send("denied");
    request.session.user = "ada";
    response.status(200).send("welcome");
  });
  const browser = new Browser();
  const response = await browser.send(await listen(t, http.createServer(app)));
  assert.deepEqual([response.status, await response.text()], [401, "denied"]);
  assert.deepEqual(await browser.read((await startSite(t)).eu), { flash: "wrong password" });
});

test("a save whose response is lost is retried", async (t) => {
  const proxy = await startProxy(t, urls.eu, { intercept: (_, number) => number === 3 && dropConnection });
  const url = await startApp(t, sojournSession({ client: connect(proxy.url), secret: SECRET }));
  const browser = await browserWith(url, { user: "ada" });
  await browser.write(url, { step: 1 });
  assert.deepEqual(
    proxy.requests.map(({ method }) => method),
    ["Create", "Get", "Update", "Update"],
  );
});
