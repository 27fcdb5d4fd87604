// The store for @fastify/session, whose interface changed in version 11.2.
// In 11.1.3, the plugin's `regenerate` destroys the old session, and in 11.1.1 it does not.
import assert from "node:assert/strict";
import { AsyncResource } from "node:async_hooks";
import { test } from "node:test";
import { promisify } from "node:util";
import cookie from "@fastify/cookie";
import current from "@fastify/session";
import fastify from "fastify";
import earlier from "fastify-session-11.1";
import patched from "fastify-session-11.1.3";
import { InvalidRequestError } from "sojourn-client";
import { SojournStore } from "sojourn-client/fastify";
import { allowOneSession, LOGOUTS, shop } from "./logouts.mjs";
import { fastifyRedisStore } from "./redis.mjs";
import { Browser, browserWith, handlers } from "./site.mjs";
import { eu, partitioned, replicasAgree, uniqueName, us } from "./support.mjs";

/** Forwards copies of the sessions, and loses the async context in both directions, as a wrapper with a queue does. */
function wrap(inner, mapId = (id) => id) {
  const queue = new AsyncResource("queue");
  const later = (action) => queue.runInAsyncScope(setImmediate, null, action);
  const copy = (value) => (value?.cookie ? { ...value, redacted: undefined } : value);
  const wrapper = {};
  for (const method of ["get", "set", "compareAndSet", "destroy"]) {
    wrapper[method] = (id, ...args) => {
      const done = args.pop();
      const reply = (error, session) => later(() => done(error, session && { ...session }));
      later(() => inner[method](mapId(id), ...args.map(copy), reply));
    };
  }
  return wrapper;
}

function start(t, { plugin, isWrapped }, client, options = {}) {
  const store = new SojournStore({ client });
  const app = fastify({ forceCloseConnections: true }).register(cookie);
  app.register(plugin, {
    store: isWrapped ? wrap(new Proxy(store, {})) : store,
    secret: "s".repeat(32),
    cookie: { secure: false, maxAge: 3_600_000 },
    ...options,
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

const connected = (action) => action();
const idOf = ({ session }) => session.sessionStoreId ?? session.sessionId;
const userOf = async (browser, url) => (await read(browser, url)).user;
const keepFields = ({ session }) => session.regenerate(["user", "oidc_sid"]);

/** Returns how many of a double click's two cookies are logged in, for each way to regenerate. */
async function doubleClick(urls, during) {
  const user = uniqueName();
  const clicks = [];
  for (const [fields, handler] of [
    [{ user }, logIn(user)],
    [{ user }, keepFields],
    [{ cart: 1 }, logIn(user)],
  ]) {
    const browser = await browserWith(urls[0], fields);
    const browsers = [browser, browser.clone()];
    clicks.push({ browsers, handler, requests: await Promise.all(browsers.map((it, index) => it.pause(urls[index]))) });
  }
  await during(() => Promise.allSettled(clicks.flatMap(({ requests, handler }) => requests.map((it) => it(handler)))));
  await replicasAgree();
  const count = async ({ browsers }) =>
    (await Promise.all(browsers.map((it) => userOf(it, urls[0])))).filter(Boolean).length;
  return Promise.all(clicks.map(count));
}

const PLUGINS = Object.entries({ "11.1.1": earlier, "11.1.3": patched, 11.2: current });
const SETUPS = PLUGINS.flatMap(([version, plugin]) => [
  [version, { plugin }],
  [`${version}, wrapped`, { plugin, isWrapped: true }],
]);

for (const [version, setup] of SETUPS) {
  test(`${version}: logins, parallel writes and global logout`, async (t) => {
    const url = await start(t, setup, eu);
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
    const url = await start(t, setup, eu);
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

  test(`${version}: both cookies of a double click work`, async (t) => {
    const control = await start(t, setup, eu, { store: await fastifyRedisStore(t) });
    assert.deepEqual(await doubleClick([control, control], connected), Array(3).fill(setup.plugin === current ? 1 : 2));
    const [here, there] = [await start(t, setup, eu), await start(t, setup, us)];
    const counts = [];
    for (const [url, during] of [
      [here, connected],
      [there, connected],
      [there, partitioned],
    ]) {
      counts.push(await doubleClick([here, url], during));
    }
    assert.equal(counts.join(" "), "2,2,2 2,2,2 2,2,2");
  });

  test(`${version}: a request that overlaps a regenerate leaves the new cookie`, async (t) => {
    const url = await start(t, setup, eu);
    const browser = await browserWith(url, { cart: 1 });
    for (const fields of [{}, {}, { late: 1 }]) {
      const finish = await browser.begin(url);
      await browser.visit(url, logIn("ada"));
      await finish(fields);
      assert.deepEqual(await read(browser, url), { user: "ada", cart: 1 });
    }
    await browser.read(url);
    const late = browser.clone();
    await browser.visit(url, logIn("ada"));
    assert.deepEqual((await late.send(url, () => {})).headers.getSetCookie(), []);
    await late.visit(url, logIn("bob"));
    assert.equal(await userOf(late, url), "bob");
  });

  test(`${version}: logouts find the user where @fastify/passport stores it`, async (t) => {
    const url = await start(t, setup, eu);
    const user = uniqueName();
    for (const passport of [user, { id: user }, { user }]) {
      const browser = await browserWith(url, { passport });
      await eu.endAllSessions(user);
      assert.deepEqual(await read(browser, url), {});
    }
  });

  test(`${version}: at the session limit, a double click leaves the first cookie`, async (t) => {
    await allowOneSession(t);
    const url = await start(t, setup, shop.eu);
    const user = uniqueName();
    const browser = await browserWith(url, { user });
    for (const resume of [await browser.pause(url), await browser.pause(url)]) await resume(logIn(user));
    assert.equal(await userOf(browser, url), user);
  });

  test(`${version}: no renewal escapes a concurrent logout`, async (t) => {
    const escaped = [];
    for (const [region, during] of Object.entries({ eu: connected, us: partitioned })) {
      const url = await start(t, setup, shop[region]);
      const races = [];
      // These two would also end the other cases' sessions.
      for (const [name, end] of LOGOUTS.filter(([name]) => !["namespace logout", "eviction"].includes(name))) {
        for (const isMidway of [false, true]) {
          const user = uniqueName();
          const browser = await browserWith(url, { user, oidc_sid: user });
          let id;
          const resume = await browser.pause(url, async (request) => {
            if (isMidway) await request.session.regenerate();
            id = idOf(request);
          });
          const finish = isMidway ? ({ session }) => session.set("user", user) : logIn(user);
          races.push({ name, browser, run: () => end(user, id).then(() => resume(finish)) });
        }
      }
      await during(() => Promise.all(races.map(({ run }) => run())));
      for (const { name, browser } of races) if (await userOf(browser, url)) escaped.push(`${name} (${region})`);
    }
    assert.equal(escaped.join(), "");
  });

  test(`${version}: a logout under the old ID ends both logins of a double click`, async (t) => {
    const url = await start(t, setup, eu);
    for (const logOut of [
      (it) => it.session.destroy(),
      (it) => void delete it.session.user,
      (it) => it.session.regenerate(),
    ]) {
      const user = uniqueName();
      const browser = await browserWith(url, { user });
      const [first, second, ending] = await Promise.all([1, 2, 3].map(() => browser.clone().pause(url)));
      await first(logIn(user));
      await second(logIn(user));
      await ending(logOut);
      assert.deepEqual(await eu.listSessions(user), [], String(logOut));
    }
  });

  test(`${version}: the other devices are logged out even if the caller cannot be kept`, async (t) => {
    const url = await start(t, setup, eu);
    const user = uniqueName();
    for (const interfere of [logIn(user), (it) => it.session.destroy(), (it) => void delete it.session.user]) {
      const [browser, device] = [await browserWith(url, { user }), await browserWith(url, { user })];
      const copy = browser.clone();
      const resume = await browser.pause(url);
      await copy.visit(url, interfere);
      await resume((request) => eu.endAllSessions(user, { keep: idOf(request) }));
      assert.deepEqual([await read(copy, url), await read(device, url)], [{}, {}]);
    }
    const [browser, device] = [await browserWith(url, { user }), await browserWith(url, { user })];
    const resume = await browser.pause(url);
    await browser.clone().visit(url, ({ session }) => session.destroy());
    await resume((request) => keepFields(request).then(() => eu.endAllSessions(user, { keep: idOf(request) })));
    assert.deepEqual([await read(browser, url), await read(device, url)], [{}, {}]);
  });

  test(`${version}: a request can combine regenerate with its other calls`, async (t) => {
    const url = await start(t, setup, eu, { saveUninitialized: false, rolling: false });
    const steps = {
      regenerate: ({ session }) => new Promise((resolve) => session.regenerate(resolve)).then(assert.ifError),
      keepFields,
      same: ({ session }, user) => session.set("user", user),
      other: ({ session }) => session.set("user", "bob"),
      save: ({ session }) => session.save(),
      reload: ({ session }) => session.reload(),
      destroy: ({ session }) => session.destroy(),
      destroyOld: ({ sessionStore }, _, id) => new Promise((resolve) => sessionStore.destroy(id, resolve)),
      copyFields: async (request) => {
        const { cookie: _, __fastifySessionMetadata: __, ...fields } = request.session;
        await request.session.regenerate();
        Object.assign(request.session, fields);
      },
      endAll: (_, user) => eu.endAllSessions(user),
      keep: (request, user) => eu.endAllSessions(user, { keep: idOf(request) }),
      keepOld: (_, user, keep) => eu.endAllSessions(user, { keep }),
    };
    for (const [plan, outcome] of Object.entries({
      regenerate: "nobody",
      "regenerate other": "other",
      "regenerate same destroy": "nobody",
      "regenerate same keep": "same",
      "regenerate keep same": "same",
      "keepFields keepOld": "same",
      "keepFields endAll": "nobody",
      "endAll regenerate same": "same",
      "regenerate endAll same": "same",
      "regenerate regenerate same": "same",
      "regenerate same save regenerate same": "same",
      "other save regenerate other": "other",
      "reload endAll regenerate same": "same",
      "reload other save regenerate other": "other",
      "regenerate reload same": "same",
      "keepFields reload keepFields keep": "same",
      "reload regenerate same destroyOld": "same",
      "regenerate same destroyOld": "same",
      "destroyOld regenerate same": "same",
      "copyFields regenerate same": "same",
      copyFields: "same",
      "copyFields destroy": "nobody",
    })) {
      const user = uniqueName();
      const browser = await browserWith(url, { user });
      const copy = browser.clone();
      await browser.visit(url, async (request) => {
        const id = idOf(request);
        for (const step of plan.split(" ")) await steps[step](request, user, id);
      });
      await browser.write(url, { next: 1 });
      assert.deepEqual(
        [plan, await userOf(browser, url), await userOf(copy, url), (await eu.listSessions(user)).length],
        [plan, { same: user, other: "bob" }[outcome], undefined, Number(outcome === "same")],
      );
    }
  });

  test(`${version}: a copy that regenerates across a partition gains no login, and escapes no logout`, async (t) => {
    const site = { eu: await start(t, setup, eu), us: await start(t, setup, us) };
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

for (const [version, plugin] of PLUGINS) {
  test(`${version}: a wrapper sees and can change every write of a renewal`, async (t) => {
    const [inner, mirror] = [wrap(new SojournStore({ client: eu })), new plugin.MemoryStore()];
    const store = { get: inner.get };
    for (const method of ["set", "compareAndSet", "destroy"]) {
      store[method] = (...args) => {
        const done = args.pop();
        const serialized = JSON.parse(JSON.stringify(args));
        mirror[method](...serialized, () => inner[method](...serialized, done));
      };
    }
    const urls = await Promise.all([{ store }, {}, { store: mirror }].map((it) => start(t, { plugin }, eu, it)));
    const browser = await browserWith(urls[0], { cart: 1 });
    for (const handler of [logIn("ada"), logIn("ada"), ({ session }) => session.regenerate(["user", "redacted"])]) {
      const copy = browser.clone();
      await browser.visit(urls[0], (request) => {
        request.session.redacted = 1;
        return handler(request);
      });
      assert.equal((await read(browser, urls[1])).redacted, undefined);
      for (const url of urls) assert.deepEqual([await userOf(browser, url), await read(copy, url)], ["ada", {}]);
    }
  });

  test(`${version}: a wrapper may repeat or fail a renewal's writes, and cannot lose a logout`, async (t) => {
    const inner = wrap(new SojournStore({ client: eu }));
    let rejects = () => false;
    const set = (id, session, done) => {
      if (rejects(session)) return done(new Error("the wrapper failed"));
      const attempts = Array.from({ length: session.user === "bob" ? 2 : 1 }, () => promisify(inner.set)(id, session));
      Promise.all(attempts).then(() => done(), done);
    };
    const url = await start(t, { plugin }, eu, { store: { ...inner, set, destroy: (_, done) => done() } });
    const user = uniqueName();
    const [browser, failing] = [await browserWith(url, { user }), await browserWith(url, { user })];
    rejects = (session) => !session.user;
    for (const name of [user, "bob"]) {
      await browser.visit(url, logIn(name));
      assert.equal(await userOf(browser, url), name);
    }
    await browser.clone().visit(url, ({ session }) => session.destroy());
    assert.deepEqual(await read(browser, await start(t, { plugin }, eu)), {});
    rejects = () => true;
    await assert.rejects(failing.visit(url, logIn(user)));
    assert.deepEqual(await eu.listSessions(user), []);
  });

  test(`${version}: at nodes without login proofs, a renewal follows only its request's own logout`, async (t) => {
    const unknown = new InvalidRequestError({ code: "unimplemented", reason: "", message: "" });
    t.mock.method(eu, "issueLoginProof", () => Promise.reject(unknown));
    const url = await start(t, { plugin }, eu);
    const user = uniqueName();
    const browser = await browserWith(url, { user });
    await browser.visit(url, (request) => eu.endAllSessions(user).then(() => logIn(user)(request)));
    assert.equal(await userOf(browser, url), user);
    const resume = await browser.pause(url, ({ session }) => session.regenerate());
    await eu.endAllSessions(user);
    await resume(async ({ session }) => {
      session.set("user", user);
      if (plugin === current) await assert.rejects(session.save(), { code: "ENOENT" });
    });
    assert.equal(await userOf(browser, url), undefined);
  });
}

test("behind a wrapper that changes IDs, regenerate is a new login, and warns once", async (t) => {
  const warn = t.mock.method(process, "emitWarning", () => {});
  const store = wrap(new SojournStore({ client: eu }), (id) => `tenant-${id}`);
  const url = await start(t, { plugin: patched }, eu, { store });
  const browser = await browserWith(url, { cart: 1 });
  for (const user of ["ada", "ada"]) await browser.visit(url, logIn(user));
  assert.deepEqual(await read(browser, url), { user: "ada", cart: 1 });
  assert.equal(warn.mock.calls.map((it) => it.arguments[1]).join(), "SojournWarning");
});

for (const [version, setup] of SETUPS.filter(([, { plugin }]) => plugin === current)) {
  test(`${version}: during a partition, an unknown cookie can log in and out, and gains no login`, async (t) => {
    const site = { eu: await start(t, setup, eu), us: await start(t, setup, us) };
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
}
