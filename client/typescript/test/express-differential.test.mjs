// Random handler programs must have the same results as with connect-redis. SEEDS sets how many browsers run.
// docs/guides/express.md lists the intended differences. Comments here mark the two that sequential programs can show.
import assert from "node:assert/strict";
import { test } from "node:test";
import { sojournSession } from "sojourn-client/express";
import { seeded } from "./random.mjs";
import { plainSession, redisStore } from "./redis.mjs";
import { Browser, call, callStore, fieldsOf, SECRET, startApp } from "./site.mjs";
import { deferred, eu } from "./support.mjs";

const SEEDS = Number(process.env.SEEDS ?? 20);
const REQUESTS_PER_SEED = 6;
const VALUES = [0, "", "é😀", null, false, [1], { nested: { a: 1 } }];
const USERS = ["ada", "ada", "bob", { _id: "carol" }, 7, null];
const CONFIGURATIONS = [
  {},
  { cookie: { maxAge: 3_600_000, sameSite: "lax" } },
  { cookie: { maxAge: 3_600_000 }, rolling: true },
  { saveUninitialized: true, unset: "destroy" },
];

const CHANGES = {
  set: ({ session }, n) => Object.assign(session, { [`field${n % 3}`]: structuredClone(VALUES[n % VALUES.length]) }),
  push: ({ session }, n) => Object.assign(session, { list: session.list ?? [] }).list.push(n),
  delete: ({ session }, n) => delete session[`field${n % 3}`],
  setUser: ({ session }, n) => Object.assign(session, { user: USERS[n % USERS.length] }),
  deleteUser: ({ session }) => delete session.user,
  saveWithoutWaiting: ({ session }) => session.save(),
  unset: (request) => delete request.session,
};
const RESPONSES = {
  send: (response) => response.status(401).send("denied"),
  redirect: (response) => response.redirect("/home"),
  writeHead: (response) => response.writeHead(201, { "set-cookie": "other=1" }),
  write: (response) => response.write("part"),
  end: (response) => response.end(),
};
const ADDITIVE = ["set", "set", "push", "setUser", "setUser", "save", "saveWithoutWaiting", "regenerate"];
const ANY = [
  ...ADDITIVE,
  ...ADDITIVE,
  "delete",
  "delete",
  "deleteUser",
  "deleteUser",
  "reload",
  "reload",
  "destroy",
  "unset",
];

function generateProgram(random) {
  const steps = (count, names) => Array.from({ length: count }, () => [names[random(names.length)], random(1_000)]);
  // Difference: a streamed response also saves before its headers, so the stream cannot take those changes back.
  const streamed = () => [...steps(1, ["write", "writeHead"]), ...steps(random(3), [...ADDITIVE, "destroy"]), ["end"]];
  const response = random(4) === 0 ? streamed() : steps(1, ["send", "redirect", "end"]);
  return [
    ...steps(random(6), ANY),
    ...response,
    ...steps(random(3), [...ANY, "send", "send", "redirect", "writeHead"]),
  ];
}

/** Runs programs with one browser, and reports all that the handlers and the browser can observe. */
class Observer {
  browser = new Browser();
  ids = [];

  constructor(url) {
    this.url = url;
  }

  number(id) {
    if (!this.ids.includes(id)) this.ids.push(id);
    return this.ids.indexOf(id);
  }

  async handle(program, request, response) {
    const trace = [this.number(request.sessionID)];
    for (const [name, argument] of program) {
      try {
        // Only store operations yield, so a change can follow the response in the same tick.
        if (RESPONSES[name]) RESPONSES[name](response);
        else if (!request.session) continue;
        else if (CHANGES[name]) CHANGES[name](request, argument);
        else await call(request, name);
      } catch (error) {
        trace.push(error.code ?? error.message);
      }
      // Difference: a second `regenerate` before any save can keep the ID, so only IDs that get used are compared.
      if (RESPONSES[name] || name.startsWith("save")) trace.push(this.number(request.sessionID));
      trace.push([name, response.headersSent, request.session && structuredClone(fieldsOf(request))]);
    }
    // Both stores run a request's operations in order, so this waits for all earlier ones.
    await callStore(request, "get", request.sessionID);
    return trace;
  }

  async run(program) {
    const handled = deferred();
    const response = await this.browser.send(this.url, (...args) => {
      handled.resolve(this.handle(program, ...args));
      return handled.promise;
    });
    const body = await response.text();
    const trace = await handled.promise;
    const cookies = response.headers
      .getSetCookie()
      .filter((cookie) => !cookie.startsWith("connect.sid-causal="))
      .map((cookie) =>
        cookie.replace(/s%3A[^;]+/, () => this.number(this.browser.sessionId)).replace(/(Expires)=[^;]+/, "$1"),
      );
    const stored = await new Browser().visit(this.url, async (request) => {
      const sessions = await Promise.all(this.ids.slice(-3).map((id) => callStore(request, "get", id)));
      return sessions.map((session) => session && fieldsOf({ session }));
    });
    return { status: response.status, body, cookies, trace, stored };
  }
}

for (const [index, options] of CONFIGURATIONS.entries()) {
  test(`${SEEDS * REQUESTS_PER_SEED} programs match connect-redis with ${JSON.stringify(options)}`, async (t) => {
    const stores = [
      sojournSession({ client: eu, secret: SECRET, ...options }),
      plainSession(await redisStore(t), options),
    ];
    const urls = await Promise.all(stores.map((middleware) => startApp(t, middleware)));
    for (let seed = 0; seed < SEEDS; seed += 1) {
      const random = seeded(`${index}/${seed}`);
      const observers = urls.map((url) => new Observer(url));
      for (let count = 0; count < REQUESTS_PER_SEED; count += 1) {
        const program = generateProgram(random);
        const [actual, expected] = await Promise.all(observers.map((observer) => observer.run(program)));
        assert.deepEqual(
          actual,
          expected,
          `seed ${seed}: ${[program, actual, expected].map((it) => JSON.stringify(it)).join("\n")}`,
        );
      }
    }
  });
}
