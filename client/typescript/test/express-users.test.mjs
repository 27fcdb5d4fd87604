// Changes of user without `regenerate`, which keep the session ID.
import assert from "node:assert/strict";
import http from "node:http";
import { test } from "node:test";
import { Server } from "socket.io";
import { io } from "socket.io-client";
import { sojournSession } from "sojourn-client/express";
import { Browser, browserWith, call, callStore, SECRET, startSite } from "./site.mjs";
import { eu, listen, partitioned, uniqueName } from "./support.mjs";

const principalOf = async (browser) => (await eu.get(browser.sessionId)).login?.principal || undefined;

test("destroying the ID that a login's handler saw logs the user out", async (t) => {
  const site = await startSite(t);
  const browser = await browserWith(site.eu, { cart: 1 });
  const id = await browser.visit(site.eu, ({ session }) => Object.assign(session, { user: "ada" }).id);
  await new Browser().visit(site.eu, (request) => callStore(request, "destroy", id));
  assert.deepEqual(await browser.read(site.eu), {});
});

test("a socket.io login keeps the session", async (t) => {
  const site = await startSite(t);
  const server = http.createServer();
  const sockets = new Server(server);
  t.after(() => sockets.close());
  sockets.engine.use(sojournSession({ client: eu, secret: SECRET, rolling: true }));
  sockets.on("connection", (socket) => {
    socket.on("login", (done) => Object.assign(socket.request.session, { user: "ada" }).save(done));
  });
  const url = await listen(t, server);
  for (const transport of ["polling", "websocket"]) {
    const browser = await browserWith(site.eu, { cart: 1 });
    const socket = io(url, { transports: [transport], extraHeaders: { cookie: browser.cookieHeader }, forceNew: true });
    assert.equal(await socket.emitWithAck("login").finally(() => socket.close()), null);
    assert.deepEqual([await browser.read(site.eu), await principalOf(browser)], [{ cart: 1, user: "ada" }, "ada"]);
  }
});

test("profiles are keyed by their usual ID fields", async (t) => {
  const site = await startSite(t);
  for (const key of ["id", "_id", "sub", "nameID", "email"]) {
    const browser = await browserWith(site.eu, { passport: { user: { email: "a@example.com", [key]: `by ${key}` } } });
    assert.equal(await principalOf(browser), `by ${key}`);
  }
});

test("a stale request never writes under another user, or brings a user back", async (t) => {
  const site = await startSite(t);
  // The user that it loads, the users that other requests then set, what it writes, and the result.
  for (const [loaded, meanwhile, write, expected] of [
    [undefined, ["ada"], { cart: 1 }, { user: "ada", cart: 1 }],
    [undefined, ["ada"], { user: null }, { user: "ada" }],
    [undefined, ["ada"], { user: "ada", cart: 1 }, { user: "ada", cart: 1 }],
    [undefined, ["ada"], { user: "bob" }, {}],
    [undefined, ["ada", "bob"], { cart: 1 }, { user: "bob" }],
    ["ada", ["bob"], { mfa: true }, { user: "bob" }],
    ["ada", ["bob"], { user: undefined }, { user: "bob" }],
    ["ada", ["bob"], { user: "carol" }, {}],
    ["ada", [undefined], { user: { id: "ada", seen: 1 } }, {}],
    ["ada", [undefined], { user: "bob" }, {}],
    ["ada", [undefined, "ada"], { mfa: true }, { user: "ada" }],
    ["ada", [undefined, "ada"], { user: undefined }, {}],
  ]) {
    const browser = await browserWith(site.eu, { user: loaded, theme: 1 });
    const resume = await browser.pause(site.eu);
    for (const user of meanwhile) await browser.write(site.eu, { user });
    await resume(async (request) => {
      // Reading the session again must not make the stale object current.
      await callStore(request, "get", request.sessionID);
      Object.assign(request.session, write);
      await call(request, "save");
    });
    const { theme, ...fields } = await browser.read(site.eu);
    assert.deepEqual(fields, expected, JSON.stringify([loaded, meanwhile, write]));
    if (theme) assert.equal(await principalOf(browser), expected.user);
  }
});

test("fields that the previous user wrote concurrently are dropped, in either region", async (t) => {
  const site = await startSite(t);
  const users = ["bob", null];
  const browsers = await Promise.all(users.map(() => browserWith(site.eu, { user: "ada" })));
  await partitioned(async () => {
    for (const [index, browser] of browsers.entries()) {
      const remote = browser.clone();
      const finish = await browser.begin(site.eu);
      await browser.write(site.eu, { admin: true });
      await finish({ user: users[index] });
      await remote.write(site.us, { mfa: true, user: { id: "ada" } });
    }
  });
  for (const [index, user] of users.entries()) assert.deepEqual(await browsers[index].read(site.us), { user });
});

test("global logout follows the session's current user", async (t) => {
  const site = await startSite(t);
  const [first, second] = [uniqueName(), uniqueName()];
  const browser = await browserWith(site.eu, { user: first });
  await eu.endAllSessions(second);
  await browser.write(site.eu, { user: second });
  assert.deepEqual(await eu.listSessions(first), []);
  await eu.endAllSessions(first);
  assert.deepEqual(await browser.read(site.eu), { user: second });
  await eu.endAllSessions(second);
  assert.deepEqual(await browser.read(site.eu), {});
});

test("a logout works with an oversized session, and by expiring the cookie", async (t) => {
  const site = await startSite(t);
  for (const logOut of [
    ({ session }) => void Object.assign(session, { user: null, large: "x".repeat(300_000) }),
    ({ session }) => void Object.assign(session.cookie, { maxAge: 0 }),
  ]) {
    const browser = await browserWith(site.eu, { user: "ada" });
    await browser.clone().send(site.eu, logOut);
    assert.deepEqual(await browser.read(site.eu), {});
  }
});
