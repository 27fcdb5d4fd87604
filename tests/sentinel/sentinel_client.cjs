// The ioredis client of this suite.
const { readFileSync } = require("node:fs");
const { createInterface } = require("node:readline");
const Redis = require("ioredis");

const tls = { ca: readFileSync(process.env.CA_FILE) };
const redis = new Redis({
  name: "mymaster",
  sentinels: process.env.SENTINEL_PORTS.split(",").map((port) => ({ host: "localhost", port: Number(port) })),
  password: process.env.PASSWORD,
  sentinelPassword: process.env.PASSWORD,
  tls,
  sentinelTLS: tls,
  enableTLSForSentinelMode: true,
});
redis.on("error", (error) => console.error(`ioredis: ${error.message}`));

createInterface({ input: process.stdin }).on("line", async () => {
  const count = await redis.incr("ioredis");
  console.log(`${redis.stream.remotePort} ${count}`);
});
