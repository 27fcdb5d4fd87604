// The node-redis and ioredis client of this suite, with default settings. Each of ten connections saves and
// reads a session every 40 ms, without waiting for earlier requests. Each line of input prints the outcomes so far.
const { randomBytes } = require("node:crypto");
const { createInterface } = require("node:readline");
const IoRedis = require("ioredis");
const { createClient, ErrorReply } = require("redis");

const CONNECTIONS = 10;
const REQUEST_INTERVAL_MS = 40;
const url = process.env.REDIS_URL;
const outcomes = {};

async function count(name, command) {
  let outcome = "ok";
  try {
    await command;
  } catch (error) {
    const isReply = error instanceof ErrorReply || error instanceof IoRedis.ReplyError;
    outcome = isReply ? `reply to ${name}: ${error.message}` : `connection ${error.message}`;
  }
  outcomes[outcome] = (outcomes[outcome] ?? 0) + 1;
}

async function run() {
  const isIoRedis = process.argv[2] === "ioredis";
  const client = isIoRedis ? new IoRedis(url) : createClient({ url });
  // Both libraries reconnect by themselves, and report failed commands separately.
  client.on("error", () => {});
  if (!isIoRedis) await client.connect();
  const keys = Array.from({ length: 50 }, () => `sess:${randomBytes(16).toString("hex")}`);
  let requests = 0;
  setInterval(async () => {
    const key = keys[requests++ % keys.length];
    await count("set", client.set(key, JSON.stringify({ passport: { user: key }, requests })));
    await count("get", client.get(key));
  }, REQUEST_INTERVAL_MS);
}

for (let connection = 0; connection < CONNECTIONS; connection++) run();
createInterface({ input: process.stdin }).on("line", () => console.log(JSON.stringify(outcomes)));
