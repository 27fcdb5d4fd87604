// Creates and reads sessions with the package's default retries. Prints its progress for each line of input.
import { createInterface } from "node:readline";
import { setTimeout } from "node:timers/promises";
import { Sojourn } from "sojourn-client";

const client = new Sojourn({ namespace: "shop" });
const progress = { rounds: 0, failures: [] };
createInterface({ input: process.stdin }).on("line", () => console.log(JSON.stringify(progress)));

const { id } = await client.login("ada");
for (;;) {
  const results = await Promise.allSettled([client.create(), client.get(id)]);
  progress.failures.push(...results.filter((it) => it.status === "rejected").map((it) => String(it.reason)));
  progress.rounds += 1;
  await setTimeout(10);
}
