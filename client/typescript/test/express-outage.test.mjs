// Browsers whose cookies only an unreachable region could resolve.
import assert from "node:assert/strict";
import { test } from "node:test";
import { sojournSession } from "sojourn-client/express";
import { urls, waitUntil } from "./cluster.mjs";
import { startProxy } from "./proxy.mjs";
import { browserWith, call, SECRET, startApp, startMemorySite, startSite } from "./site.mjs";
import { connect, eu, partitioned } from "./support.mjs";

const destroy = (request) => call(request, "destroy");
const logIn = (request) => void Object.assign(request.session, { user: "bob" });
const regenerateAndLogIn = (request) => call(request, "regenerate").then(() => logIn(request));

/** Starts an application in eu with the default wait for causal tokens. */
function startSurvivor(t, options = {}, url = urls.eu) {
  return startApp(t, sojournSession({ client: connect(url, { attemptTimeoutMs: 1_000 }), secret: SECRET, ...options }));
}

test("with the other region down, a browser with any cookie can use a login form and log out", async (t) => {
  const { us } = await startSite(t);
  const survivor = await startSurvivor(t);
  const fromOtherStore = async (options) => browserWith((await startMemorySite(t, options)).eu, { user: "ada" });
  // Each gets a browser whose session has replicated.
  const cookies = {
    unknown: () => browserWith(us, { user: "ada" }),
    foreign: () => fromOtherStore({}),
    "wrongly signed": () => fromOtherStore({ secret: "another" }),
    malformed: () => fromOtherStore({ genid: () => "not~an ID é" }),
    rotated: (browser) => browser.visit(us, regenerateAndLogIn).then(() => browser),
    "stranded token": (browser) => browser.write(us, { step: 2 }).then(() => browser),
    "idle-expired": async (browser) => {
      const { expiresAtMs } = await eu.touch(browser.sessionId, { idleTimeoutMs: 1_000, exactDeadline: true });
      browser.cookies.delete("connect.sid-causal");
      await waitUntil(() => Date.now() > expiresAtMs, "the session is idle");
      return browser;
    },
  };
  const cases = Object.keys(cookies).flatMap((name) => [logIn, regenerateAndLogIn].map((login) => [name, login]));
  const replicated = await Promise.all(cases.map(() => browserWith(us, { user: "ada" })));
  const check = async ([name, login], index) => {
    const browser = await cookies[name](replicated[index]);
    assert.deepEqual(await browser.read(survivor), name === "stranded token" ? { user: "ada" } : {}, name);
    await browser.write(survivor, { csrf: name });
    assert.equal((await browser.read(survivor)).csrf, name);
    await browser.visit(survivor, login);
    assert.equal((await eu.get(browser.sessionId)).login.principal, "bob", name);
    assert.deepEqual([(await browser.read(survivor)).user, browser.cookies.has("connect.sid-interim")], ["bob", false]);
    await browser.visit(survivor, destroy);
    assert.deepEqual(await browser.read(survivor), {}, name);
  };
  await partitioned(() => Promise.all(cases.map(check)));
  t.diagnostic(`${cases.length} logins and logouts: ${Object.keys(cookies).join(", ")}`);
});

test("browsing keeps the session in the lost region, and waits for its token only once", async (t) => {
  const { us } = await startSite(t);
  const proxy = await startProxy(t, urls.eu);
  const survivor = await startSurvivor(t, { saveUninitialized: true, rolling: true }, proxy.url);
  const browser = await partitioned(async () => {
    const [ada, other] = await Promise.all([browserWith(us, { user: "ada" }), browserWith(us, { user: "eve" })]);
    await Promise.all([ada.write(survivor, { csrf: 1 }), other.read(survivor)]);
    proxy.requests.length = 0;
    assert.deepEqual(await ada.read(survivor), { csrf: 1 });
    const lookups = proxy.requests.filter(({ message }) => message.sessionId === ada.sessionId);
    assert.deepEqual(
      lookups.map(({ message }) => message.options.causalToken),
      [undefined],
    );
    other.cookies.set("connect.sid-interim", ada.cookies.get("connect.sid-interim"));
    assert.deepEqual(await other.read(survivor), {});
    return ada;
  });
  assert.deepEqual(
    [await browser.read(survivor), browser.cookies.has("connect.sid-interim")],
    [{ user: "ada" }, false],
  );
});

test("a logout or login ends the session in the lost region", async (t) => {
  const { us } = await startSite(t);
  const survivor = await startSurvivor(t, { unset: "destroy" });
  const endings = Object.entries({
    destroy,
    logIn,
    regenerateAndLogIn,
    unset: (request) => void delete request.session,
    deleteUser: ({ session }) => void delete session.user,
    clearUser: ({ session }) => void Object.assign(session, { user: null }),
  });
  const end = async ([name, handler], hasInterim) => {
    const browser = await browserWith(us, { user: "ada" });
    const copy = browser.clone();
    if (hasInterim) await browser.write(survivor, { csrf: 1 });
    await browser.visit(survivor, handler);
    return [name, copy];
  };
  const copies = await partitioned(() => Promise.all(endings.flatMap((it) => [end(it, false), end(it, true)])));
  for (const [name, copy] of copies) assert.deepEqual(await copy.read(us), {}, name);
});

test("removing the user ends a login that is stranded in the lost region", async (t) => {
  const { us } = await startSite(t);
  const survivor = await startSurvivor(t);
  const browser = await browserWith(us, { cart: 1 });
  await partitioned(async () => {
    await browser.visit(us, logIn);
    await browser.visit(survivor, ({ session }) => void delete session.user);
  });
  assert.deepEqual(await browser.read(us), {});
});

test("copies of a cookie get separate interim sessions, and gain no login from them", async (t) => {
  const { us } = await startSite(t);
  const survivor = await startSurvivor(t);
  await partitioned(async () => {
    const browser = await browserWith(us, { user: "ada" });
    browser.cookies.delete("connect.sid-causal");
    const early = browser.clone();
    await Promise.all([browser.write(survivor, { csrf: 1 }), early.write(survivor, { csrf: 2 })]);
    const late = browser.clone();
    await browser.visit(survivor, regenerateAndLogIn);
    assert.deepEqual([await early.read(survivor), await late.read(survivor)], [{ csrf: 2 }, {}]);
  });
});
