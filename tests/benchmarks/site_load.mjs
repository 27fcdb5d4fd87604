// A site's requests through the Node.js package. The argument, the phases on stdin and the results on stdout are those of
// tests/stress/generator, without rates.

import { randomUUID } from "node:crypto";
import { uptime } from "node:os";
import { createInterface } from "node:readline";
import { Sojourn } from "sojourn-client";

const LIFETIME_MS = 24 * 3_600_000;
const target = JSON.parse(process.argv[2]);
// Three application servers, each with another node's URL. They find the other nodes by themselves.
const clients = target.Ports.slice(0, 3).map(
  (port) => new Sojourn({ url: `http://127.0.0.1:${port}`, apiKey: target.APIKey, namespace: "shop" }),
);
const set = { cart: "x".repeat(target.ValueBytes) };
const sessions = [];
// No request races with the logout of its session.
const leaving = [];
const choose = (items) => items[Math.floor(Math.random() * items.length)];

const operations = {
  read: ({ client, id } = choose(sessions)) => client.get(id, { touch: true }),
  update: ({ client, id } = choose(sessions)) => client.update(id, { set, touch: true }),
  logout: async ({ client, id } = leaving.pop()) => client.revoke(id),
  async login(client = choose(clients)) {
    const options = { set, idleTimeoutMs: LIFETIME_MS, absoluteTimeoutMs: LIFETIME_MS };
    const { id } = await client.login(randomUUID(), options);
    (sessions.length > leaving.length ? leaving : sessions).push({ client, id });
  },
};

async function run({ Seconds, Workers, Mix }) {
  const names = Object.entries(Mix).flatMap(([name, weight]) => Array(weight).fill(name));
  const result = { Outcomes: {}, Goodput: Array(Seconds).fill(0), LoggedOut: [], Unconfirmed: [] };
  // This is the only clock that slow_clock.c does not affect.
  const startedAt = uptime();
  let second = 0;
  const ticker = setInterval(() => {
    second = Math.floor(uptime() - startedAt);
  }, 5);
  async function work() {
    while (second < Seconds) {
      const name = choose(names);
      const outcome = await operations[name]().then(
        () => "ok",
        (error) => error.reason ?? error.name,
      );
      result.Outcomes[`${name} ${outcome}`] = (result.Outcomes[`${name} ${outcome}`] ?? 0) + 1;
      if (outcome === "ok" && second < Seconds) result.Goodput[second]++;
    }
  }
  await Promise.all(Array.from({ length: Workers }, work));
  clearInterval(ticker);
  return result;
}

for await (const line of createInterface({ input: process.stdin })) {
  console.log(JSON.stringify(await run(JSON.parse(line))));
}
