// Runs a load through the client that settings.mjs exports. Each line of input prints the outcomes so far.
import { randomBytes } from "node:crypto";
import { createInterface } from "node:readline";
import { setTimeout } from "node:timers/promises";

const WORKERS = 4;
const PAUSE_MS = 10;
// node-redis logs failed discoveries to the standard output.
console.log = console.error;
const { redis } = await import("./settings.mjs");
const rounds = Array(WORKERS).fill(0);
const failures = [];

async function work(worker) {
  const id = randomBytes(16).toString("hex");
  for (;;) {
    const round = rounds[worker];
    const key = `${id}:${round % 50}`;
    try {
      await redis.set(key, String(round));
      if ((await redis.get(key)) !== String(round)) failures.push("stale read");
      const count = await redis.incr(id);
      if (count <= round) failures.push("lost increment");
      rounds[worker]++;
    } catch (error) {
      failures.push(error.message);
    }
    await setTimeout(PAUSE_MS);
  }
}

for (const worker of rounds.keys()) work(worker);
createInterface({ input: process.stdin }).on("line", () => {
  const port = redis.stream?.remotePort ?? redis.getMasterNode?.()?.port;
  process.stdout.write(`${JSON.stringify({ port, rounds, failures })}\n`);
});
