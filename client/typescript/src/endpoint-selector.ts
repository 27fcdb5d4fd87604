import type { Config } from "./config.js";
import { Endpoint } from "./endpoint.js";
import { type Placement, Router } from "./routing/router.js";

const COOLDOWN_MS = 5_000;

/** Prefers a session's replicas, and then the configured URLs in their order. Those that failed recently are last. */
export class EndpointSelector {
  readonly #configured: readonly Endpoint[];
  readonly #router: Router | undefined;
  readonly #cooldownEnds = new Map<Endpoint, number>();

  constructor(config: Config) {
    this.#configured = config.urls.map((url) => new Endpoint(url, config));
    this.#router = config.routing ? new Router(config, this.#configured) : undefined;
  }

  /** Yields each endpoint once, and whether others follow. */
  *round(placement: Placement | undefined): Generator<{ endpoint: Endpoint; isLast: boolean }> {
    for (const endpoint of this.#router?.pick(placement) ?? []) yield { endpoint, isLast: false };
    const untried = [...this.#configured];
    while (untried.length > 0) {
      const now = performance.now();
      const index = untried.findIndex((endpoint) => (this.#cooldownEnds.get(endpoint) ?? 0) <= now);
      for (const endpoint of untried.splice(Math.max(index, 0), 1)) {
        // Renew the cooldown, so that only one request at a time finds out whether a hanging node has recovered.
        if (this.#cooldownEnds.has(endpoint)) this.markFailed(endpoint);
        yield { endpoint, isLast: untried.length === 0 };
      }
    }
  }

  noteRoutesEpoch(epoch: number | undefined): void {
    if (epoch !== undefined) this.#router?.noteEpoch(epoch);
  }

  /** A learned node gets no further requests, unless it is only overloaded: the others would forward them to it. */
  markFailed(endpoint: Endpoint, reason?: string): void {
    if (!endpoint.isLearned) this.#cooldownEnds.set(endpoint, performance.now() + COOLDOWN_MS);
    else if (reason !== "OVERLOADED") this.#router?.markFailed(endpoint);
  }

  markHealthy(endpoint: Endpoint): void {
    this.#cooldownEnds.delete(endpoint);
  }

  close(): void {
    this.#router?.close();
    for (const endpoint of this.#configured) endpoint.close();
  }
}
