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

/** Adds the method that @fastify/session 11.2 requires. */
export async function fastifyRedisStore(t) {
  const store = await redisStore(t);
  const script = `local old = redis.call("GET", KEYS[1])
    if not old or cjson.decode(old).__fastifySessionMetadata.generation ~= ARGV[1] then return 0 end
    return redis.call("SET", KEYS[1], ARGV[2])`;
  store.compareAndSet = async (id, generation, data, done) => {
    const isSet = await store.client.eval(script, {
      keys: [`sess:${id}`],
      arguments: [generation, JSON.stringify(data)],
    });
    done(isSet ? null : Object.assign(new Error("stale"), { code: "ENOENT" }));
  };
  return store;
}

export function plainSession(store, options = {}) {
  return session({ store, secret: SECRET, resave: false, saveUninitialized: false, ...options });
}
