// Saves a logged-in session, as express-session does, and prints the outcome.
import { RedisStore } from "connect-redis";
import { createClient } from "redis";

const [port, id, user, padding] = process.argv.slice(2);
const client = await createClient({ url: `redis://127.0.0.1:${port}` }).connect();
const session = { cookie: {}, passport: { user }, padding: "x".repeat(Number(padding)) };
const [outcome] = await Promise.allSettled([new RedisStore({ client }).set(id, session)]);
console.log(outcome.reason?.message ?? "OK");
await client.close();
