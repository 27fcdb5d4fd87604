import type { Endpoint } from "./endpoint.js";

const COOLDOWN_MS = 5_000;

/** Prefers endpoints in the configured order, but tries those that failed recently last. */
export class EndpointSelector {
  readonly #cooldownEnds = new Map<Endpoint, number>();

  constructor(readonly endpoints: readonly Endpoint[]) {}

  /** Yields each endpoint once. */
  *round(): Generator<Endpoint> {
    const untried = [...this.endpoints];
    while (untried.length > 0) {
      const now = performance.now();
      const index = untried.findIndex((endpoint) => (this.#cooldownEnds.get(endpoint) ?? 0) <= now);
      for (const endpoint of untried.splice(Math.max(index, 0), 1)) {
        // Renew the cooldown, so that only one request at a time finds out whether a hanging node has recovered.
        if (this.#cooldownEnds.has(endpoint)) this.markFailed(endpoint);
        yield endpoint;
      }
    }
  }

  markFailed(endpoint: Endpoint): void {
    this.#cooldownEnds.set(endpoint, performance.now() + COOLDOWN_MS);
  }

  markHealthy(endpoint: Endpoint): void {
    this.#cooldownEnds.delete(endpoint);
  }
}
