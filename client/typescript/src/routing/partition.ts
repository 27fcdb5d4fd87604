import { blake3 } from "@noble/hashes/blake3.js";
import { withoutRotation } from "../session-id.js";

const HASHER = blake3.create({ context: "sojourn 2026-11 session locator v1", dkLen: 2 });

/** Returns the same partition as the nodes compute. It needs no secret. */
export function partitionOf(namespace: string, sessionId: string, partitionCount: number): number {
  const input = Buffer.from(`${namespace}\0${withoutRotation(sessionId)}`);
  const [high = 0, low = 0] = HASHER.clone().update(input).digest();
  return Math.floor(((high * 256 + low) * partitionCount) / 65_536);
}
