// Races within the replication lag. The cluster for this file has latency between its regions.
import assert from "node:assert/strict";
import { test } from "node:test";
import { urls } from "./cluster.mjs";
import { aroundInvalidation, startRollout } from "./rollout.mjs";
import { Browser, browserWith, call, callStore, startSite } from "./site.mjs";
import { deferred, eu, partitioned, replicasAgree, us } from "./support.mjs";

const ADA = { user: "ada" };
const logIn = (request) => call(request, "regenerate").then(() => void Object.assign(request.session, ADA));
const readAll = (browsers, url) => Promise.all(browsers.map((browser) => browser.read(url)));

test("of two logins that both read before either writes, only those of one user succeed", async (t) => {
  const here = await startRollout(t);
  const there = await startRollout(t, { namespace: here.namespace, url: urls.us });
  const race = async (firstUrl, secondUrl, user) => {
    const browser = await browserWith(firstUrl, { cart: 1 });
    const finish = await browser.clone().begin(secondUrl);
    here.store.set = async (...args) => {
      delete here.store.set;
      await finish({ user });
      return here.store.set(...args);
    };
    await browser.write(firstUrl, ADA);
    await replicasAgree();
    return [(await browser.read(here.old)).user, (await browser.read(secondUrl)).user];
  };
  assert.deepEqual(await race(here.old, here.old, "bob"), ["ada", "ada"], "with connect-redis, bob becomes ada");
  for (const url of [here.before, there.before]) {
    assert.deepEqual(await race(here.before, url, "bob"), [undefined, undefined]);
    assert.deepEqual(await race(here.before, url, "ada"), ["ada", "ada"]);
  }
  for (const during of [(action) => action(), partitioned]) {
    const [contested, single] = [
      await browserWith(here.before, { cart: 1 }),
      await browserWith(here.before, { cart: 1 }),
    ];
    const logins = [await contested.begin(here.before), await contested.clone().begin(there.before)];
    await during(() => Promise.all([logins[0](ADA), logins[1]({ user: "bob" }), single.write(here.before, ADA)]));
    await replicasAgree();
    assert.deepEqual(await readAll([contested, single], here.before), [{}, { ...ADA, cart: 1 }]);
  }
});

test("a Revoke in another region ends a concurrent renewal before the switch, or reports it", async (t) => {
  const { client, namespace, before } = await startRollout(t);
  const escaped = [];
  for (const order of Array(4)
    .fill([
      ["us", "eu"],
      ["eu", "us"],
    ])
    .flat()) {
    const browser = await browserWith(before, ADA);
    const responses = {};
    const id = browser.sessionId;
    aroundInvalidation(client, async (invalidate) => {
      // After a recent lookup, neither node asks the other again before it writes.
      await Promise.allSettled([client.get(id), us.get(id, { namespace })]);
      const send = { eu: invalidate, us: () => us.revoke(id, { namespace }).catch((it) => it) };
      for (const region of order) responses[region] = send[region]();
      return responses.eu;
    });
    await browser.visit(before, logIn);
    const { reason } = await responses.us;
    const isReported = ["renewed", "SESSION_ROTATED"].includes(reason);
    if (!isReported && (await browser.read(before)).user) escaped.push(`${order[0]} first: ${reason}`);
  }
  assert.deepEqual(escaped, []);
});

test("a Revoke in another region ends both logins of a double click, or reports the renewal", async (t) => {
  const site = await startSite(t);
  for (const method of ["rotate", "create", "get", "listSessions"]) {
    const browser = await browserWith(site.eu, ADA);
    const browsers = [browser, browser.clone()];
    const oldId = browser.sessionId;
    await replicasAgree();
    const requests = await Promise.all(browsers.map((each) => each.pause(site.eu)));
    let revoking;
    eu[method] = (...args) => {
      delete eu[method];
      revoking = us.revoke(oldId).catch((error) => error);
      return eu[method](...args);
    };
    await Promise.all(requests.map((resume) => resume(logIn)));
    const expected = (await revoking).reason === "SESSION_ROTATED" ? ADA : {};
    await replicasAgree();
    assert.deepEqual(await readAll(browsers, site.eu), [expected, expected], method);
  }
});

test("destroying the old ID without a load prevents later siblings, but spares an earlier one", async (t) => {
  const site = await startSite(t);
  const browser = await browserWith(site.eu, ADA);
  const browsers = [browser, browser.clone(), browser.clone()];
  const oldId = browser.sessionId;
  const [first, second, third] = await Promise.all(browsers.map((each) => each.pause(site.eu)));
  await first(logIn);
  await second(logIn);
  await new Browser().visit(site.eu, (request) => callStore(request, "destroy", oldId));
  await third(logIn);
  assert.deepEqual(await readAll(browsers, site.eu), [{}, ADA, {}]);
});

test("simultaneous renewals before the switch all work, and a logout under the old ID ends them", async (t) => {
  const here = await startRollout(t);
  const there = await startRollout(t, { namespace: here.namespace, url: urls.us });
  for (const url of [here.before, there.before]) {
    const browser = await browserWith(here.before, ADA);
    const browsers = [browser, browser.clone()];
    const ending = await browser.clone().pause(url);
    const clicks = [await browsers[0].pause(here.before), await browsers[1].pause(url)];
    // Both requests write their renewal notes at the same time.
    const secondWrite = deferred();
    let writes = 0;
    for (const { store } of [here, there]) {
      store.set = async (id, ...rest) => {
        if (id.startsWith("sojourn-renewal-")) {
          writes += 1;
          if (writes === 2) secondWrite.resolve();
          await secondWrite.promise;
        }
        return Object.getPrototypeOf(store).set.call(store, id, ...rest);
      };
    }
    await Promise.all(clicks.map((resume) => resume(logIn)));
    assert.deepEqual(await readAll(browsers, url), [ADA, ADA]);
    await ending((request) => call(request, "destroy"));
    assert.deepEqual(await readAll(browsers, url), [{}, {}]);
  }
});
