// Two browsers that share a copied cookie take random steps in two regions, before, during and after a partition.
// After each step, every cookie that was ever issued is tried in both regions: it must show only its own user, and stay
// logged out. Until the partition, the results must also match connect-redis. FIRST_SEED and SEEDS select the plans.
import assert from "node:assert/strict";
import { test } from "node:test";
import { seeded } from "./random.mjs";
import { plainSession, redisStore } from "./redis.mjs";
import { Browser, call, startApp, startSite } from "./site.mjs";
import { eu, partitioned, replicasAgree, uniqueName, us } from "./support.mjs";

const FIRST_SEED = Number(process.env.FIRST_SEED ?? 0);
const SEEDS = Number(process.env.SEEDS ?? 10);
const REGIONS = ["eu", "us"];
const REGENERATIONS = ["renew", "renew", "renew", "first", "first", "second", "second", "nobody"];
const ACTIONS = [...REGENERATIONS, "write", "destroy", "logOutAll", "logOutOthers", "logOutOthers"];

/** One seed's browsers on one store, and what the guarantees allow their cookies to show. */
class Trial {
  users = { first: uniqueName(), second: uniqueName() };
  browsers = [new Browser(), new Browser()];
  /** By session ID. A renewal's grant has a `parent`, and shares its `login`. */
  grants = new Map();
  history = [];

  constructor(seed, site, logOutUser) {
    Object.assign(this, { seed, site, logOutUser, random: seeded(`regions/${seed}`) });
  }

  async shareCookie() {
    await this.act(0, "eu", "first");
    this.browsers[1] = this.browsers[0].clone();
  }

  step() {
    const index = this.random(2);
    // Each browser mostly stays in its own region, which makes concurrent renewals likely.
    const region = REGIONS[this.random(5) === 0 ? 1 - index : index];
    return this.act(index, region, ACTIONS[this.random(ACTIONS.length)]);
  }

  async act(index, region, action) {
    this.history.push(`${index}:${region}:${action}`);
    const browser = this.browsers[index];
    const { id, loaded, user } = await browser.visit(this.site[region], (request) =>
      this.handle(request, region, action),
    );
    // A causal token would only add a wait during the partition.
    browser.cookies.delete("connect.sid-causal");
    const held = loaded && this.grants.get(id);
    if (held && user !== loaded) held.login.endedIn.add(region);
    if (held && action.startsWith("logOut")) {
      const isKept = (grant) => action === "logOutOthers" && grant && (grant === held || isKept(grant.parent));
      for (const grant of this.grants.values()) if (grant.user === loaded && !isKept(grant)) grant.endedIn.add(region);
    }
    if (!REGENERATIONS.includes(action)) return;
    // Difference: just after a renewal, a request with the old ID replaces the cookie only with a login.
    if (!user && !loaded && this.grants.has(browser.sessionId)) return;
    this.verify(!this.grants.has(browser.sessionId), "regenerate repeated an ID");
    const parent = held && user === loaded ? held : undefined;
    const login = parent?.login ?? { endedIn: new Set() };
    // A logout that had not seen this renewal covers it too.
    const grant = { user, parent, login, endedIn: new Set(parent?.endedIn), browser: browser.clone() };
    this.grants.set(browser.sessionId, grant);
    if (held) held.replacedIn = region;
    this.verify((await browser.read(this.site[region])).user === user, "the login failed");
  }

  async handle(request, region, action) {
    const id = request.sessionID;
    const loaded = request.session.user;
    if (REGENERATIONS.includes(action)) {
      await call(request, "regenerate");
      request.session.user = action === "renew" ? loaded : this.users[action];
    } else if (action === "destroy") await call(request, "destroy");
    else if (loaded && action === "write") request.session.author = loaded;
    else if (loaded) await this.logOutUser(region, loaded, action === "logOutOthers" ? id : undefined);
    return { id, loaded, user: request.session?.user };
  }

  /** Returns which cookies are logged in. */
  async check(isConnected) {
    const cookies = [...this.grants.values()].flatMap((grant, number) =>
      REGIONS.map((region) => ({ grant, number, region })),
    );
    const sessions = await Promise.all(
      cookies.map(({ grant, region }) => grant.browser.clone().read(this.site[region])),
    );
    return cookies.flatMap(({ grant, number, region }, index) => {
      const { user, author = user } = sessions[index];
      const where = `cookie ${number} in ${region}`;
      this.verify(author === user && (!user || user === grant.user), `${where} shows another user or their field`);
      const endedIn = [...grant.endedIn, ...grant.login.endedIn, grant.replacedIn].filter(Boolean);
      this.verify(!user || !(isConnected ? endedIn.length : endedIn.includes(region)), `${where} outlived its end`);
      if (!user && isConnected) grant.endedIn.add(region);
      return grant.user ? [Boolean(user)] : [];
    });
  }

  verify(condition, problem) {
    assert.ok(condition, `seed ${this.seed}: ${problem}: ${this.history.join(" ")}`);
  }
}

test(`${SEEDS} pairs of browsers never mix users or undo a logout`, async (t) => {
  const site = await startSite(t);
  const store = Object.assign(await redisStore(t), { prefix: uniqueName() });
  const url = await startApp(t, plainSession(store));
  const logOutInSojourn = (region, user, keep) => ({ eu, us })[region].endAllSessions(user, { keep });
  const logOutInRedis = async (_, user, keep) => {
    for (const found of await store.all()) if (found.user === user && found.id !== keep) await store.destroy(found.id);
  };
  const seeds = Array.from({ length: SEEDS }, (_, index) => FIRST_SEED + index);
  const trials = seeds.map((seed) => new Trial(seed, site, logOutInSojourn));
  const controls = seeds.map((seed) => new Trial(seed, { eu: url, us: url }, logOutInRedis));
  const all = (group, method, ...args) => Promise.all(group.map((trial) => trial[method](...args)));

  for (const method of ["shareCookie", "step", "step", "shareCookie"]) {
    await all([...trials, ...controls], method);
    await replicasAgree();
    assert.deepEqual(await all(trials, "check", true), await all(controls, "check", true));
  }
  await partitioned(async () => {
    for (let count = 0; count < 4; count += 1) {
      await all(trials, "step");
      await all(trials, "check", false);
    }
  });
  await all(trials, "check", true);
  for (let count = 0; count < 2; count += 1) {
    await all(trials, "step");
    await replicasAgree();
    await all(trials, "check", true);
  }
});
