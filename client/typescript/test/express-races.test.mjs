// Concurrent requests on one Express session, in two regions.
import assert from "node:assert/strict";
import { test } from "node:test";
import { browserWith, call, startMemorySite, startSite } from "./site.mjs";
import { eu, partitioned, replicasAgree, uniqueName, us } from "./support.mjs";

const PARALLEL_REQUESTS = 120;
const WITH_MAX_AGE = { cookie: { maxAge: 3_600_000 } };
const logOut = (request) => call(request, "destroy");

/** All requests load the session before any of them saves. Returns how many fields each region then has. */
async function countSurvivingFields(site) {
  const browser = await browserWith(site.eu, { user: uniqueName() });
  const regions = Array.from({ length: PARALLEL_REQUESTS }, (_, index) => (index % 2 ? site.eu : site.us));
  const requests = await Promise.all(regions.map((url) => browser.begin(url)));
  await Promise.all(requests.map((finish, index) => finish({ [`field${index}`]: index })));
  await replicasAgree();
  const count = (fields) => regions.filter((_, index) => fields[`field${index}`] === index).length;
  return [count(await browser.read(site.eu)), count(await browser.read(site.us))];
}

test("120 parallel requests that each set their own field lose none", async (t) => {
  const kept = await countSurvivingFields(await startSite(t));
  const control = await countSurvivingFields(await startMemorySite(t));
  t.diagnostic(`fields kept: ${kept[0]} in eu, ${kept[1]} in us; ${control[0]} with MemoryStore`);
  assert.deepEqual(kept, [PARALLEL_REQUESTS, PARALLEL_REQUESTS]);
  assert.deepEqual(control, [1, 1]);
});

test("a request writes only what it changed or removed, including nested changes", async (t) => {
  const site = await startSite(t);
  const browser = await browserWith(site.eu, { cart: { items: [] }, flash: "hello", theme: "light" });
  const finish = await browser.begin(site.us);
  await browser.visit(site.eu, ({ session }) => {
    session.cart.items.push("apple");
    delete session.flash;
  });
  await finish({ theme: "dark" });
  await replicasAgree();
  assert.deepEqual(await browser.read(site.eu), { cart: { items: ["apple"] }, theme: "dark" });
});

/** Ada's second factor and Bob's login race on one session. Returns what each request's cookie then gives. */
async function raceLoginWithMfa(site, during, order) {
  const ada = await browserWith(site.eu, { user: "ada", mfaPassed: false });
  const bob = ada.clone();
  await during(async () => {
    const [passMfa, logIn] = await Promise.all([ada.begin(site.eu), bob.begin(site.us)]);
    const steps = { mfa: () => passMfa({ mfaPassed: true }), login: () => logIn({ user: "bob", mfaPassed: false }) };
    for (const step of order) await steps[step]();
  });
  await replicasAgree();
  const states = [];
  for (const browser of [ada, bob]) states.push(await browser.read(site.eu), await browser.read(site.us));
  return states;
}

test("the mfaPassed race gives a state that some request wrote", async (t) => {
  const site = await startSite(t);
  const bob = { user: "bob", mfaPassed: false };
  for (const [name, during, order] of [
    ["mfa first", (action) => action(), ["mfa", "login"]],
    ["login first", (action) => action(), ["login", "mfa"]],
    ["partitioned", partitioned, ["login", "mfa"]],
  ]) {
    const states = await raceLoginWithMfa(site, during, order);
    t.diagnostic(`${name}: ${JSON.stringify(states[0])}`);
    assert.deepEqual(states, [bob, bob, bob, bob]);
  }
});

test("control: merging the same two writes field by field mixes the users", async () => {
  const { id } = await eu.create({ set: { user: "ada", mfaPassed: false } });
  await Promise.all([eu.update(id, { set: { mfaPassed: true } }), us.update(id, { set: { user: "bob" } })]);
  assert.deepEqual((await eu.get(id, { consistency: "all" })).attributes, { user: "bob", mfaPassed: true });
});

/** A request in us loads the session, `logout` runs, and the request then saves. Returns what the cookies give. */
async function saveAfterLogout(site, logout, { during = (action) => action(), fields = { late: true } } = {}) {
  const user = uniqueName();
  const browser = await browserWith(site.eu, { user });
  const slow = browser.clone();
  await during(async () => {
    const finish = await slow.begin(site.us);
    await logout(browser, user);
    await finish(fields);
  });
  await replicasAgree();
  return [await slow.read(site.eu), await slow.read(site.us)];
}

test("a stale save never undoes a logout", async (t) => {
  const site = await startSite(t, WITH_MAX_AGE);
  const destroy = (browser) => browser.visit(site.eu, logOut);
  const removeUser = (browser) => browser.write(site.eu, { user: undefined });
  const regenerate = (browser) => browser.visit(site.eu, (request) => call(request, "regenerate"));
  const globalLogout = (_, user) => eu.endAllSessions(user, { wait: "all" });
  for (const logout of [destroy, removeUser, regenerate, globalLogout]) {
    assert.deepEqual(await saveAfterLogout(site, logout), [{}, {}], logout.name);
  }
  assert.deepEqual(await saveAfterLogout(site, destroy, { during: partitioned }), [{}, {}]);
  assert.deepEqual(await saveAfterLogout(site, globalLogout, { fields: { user: "impersonated" } }), [{}, {}]);

  const control = await startMemorySite(t);
  const [resurrected] = await saveAfterLogout(control, (browser) => browser.visit(control.eu, logOut));
  assert.ok(resurrected.user, "MemoryStore resurrects the session");
});

test("a late response does not reset the browser to a revoked cookie", async (t) => {
  for (const [options, fields] of [
    [WITH_MAX_AGE, { late: true }],
    [{ ...WITH_MAX_AGE, rolling: true }, {}],
  ]) {
    const site = await startSite(t, options);
    const browser = await browserWith(site.eu, { theme: "dark" });
    const finish = await browser.begin(site.eu);
    await browser.visit(site.eu, async (request) => {
      await call(request, "regenerate");
      request.session.user = "bob";
    });
    await finish(fields);
    assert.deepEqual(await browser.read(site.eu), { user: "bob" });
  }
});
