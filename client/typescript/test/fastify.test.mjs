// The store for @fastify/session, whose interface changed in version 11.2.
import assert from "node:assert/strict";
import { test } from "node:test";
import cookie from "@fastify/cookie";
import current from "@fastify/session";
import fastify from "fastify";
import earlier from "fastify-session-11.1";
import { SojournStore } from "sojourn-client/fastify";
import { Browser, browserWith, handlers } from "./site.mjs";
import { eu, partitioned, uniqueName, us } from "./support.mjs";

function start(t, plugin, client) {
  const app = fastify({ forceCloseConnections: true }).register(cookie);
  app.register(plugin, {
    store: new SojournStore({ client }),
    secret: "s".repeat(32),
    cookie: { secure: false, maxAge: 3_600_000 },
  });
  app.get("/:handler", async (request) => JSON.stringify((await handlers[request.params.handler](request)) ?? null));
  t.after(() => app.close());
  return app.listen({ host: "127.0.0.1", port: 0 });
}

async function read(browser, url) {
  const { __fastifySessionMetadata: _, ...fields } = await browser.clone().read(url);
  return fields;
}

const logIn = (user) => async (request) => {
  await request.session.regenerate(["cart"]);
  request.session.user = user;
};

for (const [version, plugin] of Object.entries({ 11.1: earlier, 11.2: current })) {
  test(`${version}: logins, parallel writes and global logout`, async (t) => {
    const url = await start(t, plugin, eu);
    const user = uniqueName();
    const browser = await browserWith(url, { cart: 1, dropped: 1 });
    const fixed = browser.clone();
    await browser.visit(url, logIn("previous"));
    await browser.visit(url, logIn(user));
    const requests = await Promise.all([browser.begin(url), browser.begin(url)]);
    await Promise.all([requests[0]({ id: 1 }), requests[1]({ b: 2 })]);
    assert.deepEqual(await read(browser, url), { user, cart: 1, id: 1, b: 2 });
    assert.equal((await read(fixed, url)).user, undefined);
    await eu.endAllSessions(user);
    assert.deepEqual(await read(browser, url), {});
  });

  test(`${version}: a stale save undoes no logout, and does not reach the next user`, async (t) => {
    const url = await start(t, plugin, eu);
    for (const [handler, expected] of [
      [({ session }) => session.destroy(), {}],
      [({ session }) => void delete session.user, {}],
      [logIn("bob"), { user: "bob" }],
    ]) {
      const browser = await browserWith(url, { user: "ada" });
      const finish = await browser.clone().begin(url);
      await browser.visit(url, handler);
      await finish({ mfa: true });
      assert.deepEqual(await read(browser, url), expected);
    }
  });

  test(`${version}: a copy that regenerates across a partition gains no login, and escapes no logout`, async (t) => {
    const site = { eu: await start(t, plugin, eu), us: await start(t, plugin, us) };
    const keepUser =
      () =>
      ({ session }) =>
        session.regenerate(["user"]);
    const cases = [
      [logIn, logIn],
      [keepUser, keepUser],
      [keepUser, logIn],
      [logIn, keepUser],
      [() => logIn("bob"), logIn],
    ];
    const users = cases.map(uniqueName);
    const owners = await Promise.all(users.map((user) => browserWith(site.eu, { user })));
    const copies = owners.map((owner) => owner.clone());
    await partitioned(async () => {
      for (const [index, [ownerRenewal, copyRenewal]] of cases.entries()) {
        const user = users[index];
        await owners[index].visit(site.eu, ownerRenewal(user));
        await copies[index].visit(site.us, copyRenewal(user));
        assert.notEqual((await read(copies[index], site.eu)).user, "bob");
        await owners[index].visit(site.eu, ({ session }) => {
          const keep = session.sessionStoreId ?? session.sessionId;
          return eu.endAllSessions(user, session.user === user ? { keep } : {});
        });
      }
    });
    assert.deepEqual(
      await Promise.all(copies.map((copy) => read(copy, site.us))),
      cases.map(() => ({})),
    );
  });
}

test("during a partition, an unknown cookie can log in and out, and a regenerate gains no login", async (t) => {
  const site = { eu: await start(t, current, eu), us: await start(t, current, us) };
  const browser = await browserWith(site.eu, { cart: 1 });
  const copy = browser.clone();
  const ended = [];
  await partitioned(async () => {
    await browser.visit(site.eu, logIn("ada"));
    await copy.visit(site.us, ({ session }) => session.regenerate());
    const stranger = new Browser();
    await stranger.visit(site.us, logIn("bob"));
    const leaving = await browserWith(site.us, { user: "dora" });
    ended.push(stranger.clone(), leaving.clone());
    await leaving.visit(site.eu, ({ session }) => session.destroy());
    await stranger.visit(site.eu, logIn("carol"));
    assert.deepEqual(await read(stranger, site.eu), { user: "carol" });
  });
  for (const each of [copy, ...ended]) assert.deepEqual(await read(each, site.us), {});
});
