// connect-redis with the real Redis that tests/typescript starts.
import { RedisStore } from "connect-redis";
import session from "express-session";
import { createClient } from "redis";
import { SECRET } from "./site.mjs";

export async function redisStore(t) {
  const client = await createClient({ url: process.env.REDIS_URL }).connect();
  t.after(() => client.destroy());
  return new RedisStore({ client });
}

export function plainSession(store, options = {}) {
  return session({ store, secret: SECRET, resave: false, saveUninitialized: false, ...options });
}
