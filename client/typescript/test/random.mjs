import { createHash } from "node:crypto";

/** Returns a function that yields the same integers below its argument for the same seed. */
export function seeded(seed) {
  let count = 0;
  return (bound) => createHash("sha256").update(`${seed}/${count++}`).digest().readUInt32BE() % bound;
}
