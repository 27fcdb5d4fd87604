/** A node can crash and lose a write. This bounds how long that write's token makes a session unreadable. */
const TOKEN_LIFETIME_MS = 60_000;

/** The latest causal token of the most recently used sessions. */
export class CausalMemory {
  // A Map iterates in insertion order, so its first key is the least recently stored.
  readonly #entries = new Map<string, { token: string; expiresAt: number }>();

  constructor(readonly sessionsMax: number) {}

  get(namespace: string, sessionId: string): string | undefined {
    const entry = this.#entries.get(keyOf(namespace, sessionId));
    return entry && entry.expiresAt > performance.now() ? entry.token : undefined;
  }

  set(namespace: string, sessionId: string, token: string): void {
    const key = keyOf(namespace, sessionId);
    this.#entries.delete(key);
    this.#entries.set(key, { token, expiresAt: performance.now() + TOKEN_LIFETIME_MS });
    for (const oldest of this.#entries.keys()) {
      if (this.#entries.size <= this.sessionsMax) break;
      this.#entries.delete(oldest);
    }
  }
}

/** All IDs of a session share the part before `~`, so a rotation's token also applies to the old ID. */
function keyOf(namespace: string, sessionId: string): string {
  return `${namespace}/${sessionId.split("~", 1)[0]}`;
}
