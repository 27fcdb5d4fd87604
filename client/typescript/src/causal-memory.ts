import { withoutRotation } from "./session-id.js";

/** A node can crash and lose a write. This bounds how long that write's token makes a session unreadable. */
const TOKEN_LIFETIME_MS = 60_000;

/** The latest causal token of the most recently used sessions. */
export class CausalMemory {
  // A Map iterates in insertion order, so its first key is the least recently stored.
  readonly #entries = new Map<string, { token: string; expiresAt: number }>();

  constructor(readonly sessionsMax: number) {}

  get(key: string): string | undefined {
    const entry = this.#entries.get(key);
    return entry && entry.expiresAt > performance.now() ? entry.token : undefined;
  }

  set(key: string, token: string): void {
    this.#entries.delete(key);
    this.#entries.set(key, { token, expiresAt: performance.now() + TOKEN_LIFETIME_MS });
    if (this.#entries.size > this.sessionsMax) this.#entries.delete(this.#entries.keys().next().value as string);
  }
}

/** A rotation's token also applies to the old ID. */
export function sessionKey(namespace: string, sessionId: string): string {
  return `${namespace}/${withoutRotation(sessionId)}`;
}
