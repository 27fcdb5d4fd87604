// Logs out once per session, as express-session does, and prints the errors.
import { RedisStore } from "connect-redis";
import { createClient } from "redis";

const [port, ...ids] = process.argv.slice(2);
const client = await createClient({ url: `redis://127.0.0.1:${port}` }).connect();
const store = new RedisStore({ client });
const outcomes = await Promise.allSettled(ids.map((id) => store.destroy(id)));
console.log(outcomes.map((outcome) => outcome.reason?.message ?? "OK").join("\n"));
await client.close();
