// The instances of a site that is switching from connect-redis.
import { sojournSession } from "sojourn-client/express";
import { urls } from "./cluster.mjs";
import { plainSession, redisStore } from "./redis.mjs";
import { SECRET, startApp } from "./site.mjs";
import { connect, uniqueName } from "./support.mjs";

const HOUR_MS = 3_600_000;
const cookie = { maxAge: HOUR_MS };

/** Starts an instance with the old code, and two whose clocks are before and after the switch. */
export async function startRollout(t, { timeoutMs = 30_000, namespace = uniqueName(), url = urls.eu } = {}) {
  const store = await redisStore(t);
  const client = connect(url, { namespace });
  const start = (offsetMs, own) => {
    const previous = { store, switchAt: new Date(Date.now() + offsetMs), timeoutMs };
    return startApp(t, sojournSession({ client: own, secret: SECRET, cookie, previous }));
  };
  const old = await startApp(t, plainSession(store, { cookie }));
  const after = await start(0, connect(url, { namespace }));
  return { store, client, namespace, old, before: await start(HOUR_MS, client), after };
}

/** Lets `around` send the client's next request that invalidates an ID. */
export function aroundInvalidation(client, around) {
  for (const method of ["rotate", "revoke"]) {
    client[method] = (...args) => {
      delete client.rotate;
      delete client.revoke;
      return around(() => client[method](...args));
    };
  }
}
