import { setTimeout as sleep } from "node:timers/promises";
import { type Config, TIMEOUT_MS_MAX } from "./config.js";
import type { Attempt, Endpoint, Failure, Outcome } from "./endpoint.js";
import { EndpointSelector } from "./endpoint-selector.js";
import {
  NotYetError,
  OutcomeUnknownError,
  PartialWriteError,
  type SojournError,
  UnavailableError,
  UsageError,
} from "./errors.js";
import { RetryBudget } from "./retry-budget.js";
import type { Placement } from "./routing/router.js";
import { checkInteger, stringifyMessage } from "./validation.js";

const BACKOFF_BASE_MS = 50;
const BACKOFF_MS_MAX = 1_000;
// The last character pads each prefix to a whole number of base64 groups.
const FIRST_ATTEMPT_PREFIX = btoa("sojourn-first:-");
const RETRY_PREFIX = btoa("sojourn-retry:-");

/**
 * Whether a request may be sent again after an attempt with an unknown outcome.
 *
 * A `non-idempotent` write is not even resent to the same URL. Its idempotency key may not protect it, because a
 * load balancer may choose another region, and only the keys of updates and rotations survive a restart.
 */
export type Effect = "read" | "idempotent" | "non-idempotent";

export interface Request {
  path: string;
  effect: Effect;
  /** Builds the message. Both arguments are in base64. An attempt may go without the causal token. */
  message: (causalToken: string | undefined, idempotencyKeyPrefix?: string) => object;
  /** Whether the idempotency key may mark the first attempt, which saves the nodes their coordination. */
  marksAttempts?: boolean;
  /** Whether each attempt creates another session. */
  generatesId?: boolean;
  placement?: Placement;
  causalToken?: string;
  /** Whether to drop the causal token once a node has rejected it or waited for it in vain. */
  allowStale?: boolean;
  onStale?: () => void;
  retryLookup?: boolean;
  /** Whether the node may need the whole deadline, because it waits for other replicas. */
  waitsForReplicas?: boolean;
  timeoutMs?: number;
  traceparent?: string;
}

/** Runs requests with one deadline over all attempts, failover and backoff. */
export class Transport {
  readonly #config: Config;
  readonly #selector: EndpointSelector;
  readonly #retryBudget = new RetryBudget();
  #isClosed = false;
  #clusterAcceptsMarks = false;

  constructor(config: Config) {
    this.#config = config;
    this.#selector = new EndpointSelector(config);
  }

  async call(request: Request): Promise<unknown> {
    const timeoutMs = checkInteger("timeoutMs", request.timeoutMs ?? this.#config.timeoutMs, 1, TIMEOUT_MS_MAX);
    const deadline = performance.now() + timeoutMs;
    const remainingMs = (): number => Math.ceil(deadline - performance.now());
    const failures = new Failures(request.effect);
    let causalToken = request.causalToken;
    const isMarked = request.marksAttempts && causalToken && this.#clusterAcceptsMarks;

    for (let round = 0; ; round += 1) {
      let retryAfterMs = 0;
      for (const { endpoint, isLast } of this.#selector.round(request.placement)) {
        for (;;) {
          if (this.#isClosed) throw failures.unknownOutcome ?? new UsageError("the client is closed");
          if (remainingMs() <= 0) throw failures.mostInformative();
          // However short the deadline is, a silent node leaves time for the next one.
          const hasNextAddress = round === 0 && this.#config.attemptsPerNodeMax > 1 && endpoint.mayHaveSeveralAddresses;
          const shareMs = !isLast || hasNextAddress ? Math.ceil(remainingMs() / 2) : remainingMs();
          const silenceMs = Math.min(this.#config.attemptTimeoutMs * 2 ** round, shareMs);
          const mark = failures.unknownOutcome ? RETRY_PREFIX : FIRST_ATTEMPT_PREFIX;
          const message = request.message(causalToken, isMarked ? mark : undefined);
          let outcome = await endpoint.send(this.#attempt(request, message, causalToken, silenceMs, remainingMs()));
          if (mayResendForQuorum(request, outcome)) {
            const repeated = request.message(causalToken, isMarked ? RETRY_PREFIX : undefined);
            outcome = (await this.#awaitQuorum(endpoint, request, repeated, remainingMs())) ?? outcome;
          }
          this.#selector.noteRoutesEpoch(outcome.routesEpoch);
          if ("response" in outcome) {
            this.#selector.markHealthy(endpoint);
            this.#retryBudget.recordSuccess();
            this.#clusterAcceptsMarks = outcome.acceptsMarks;
            return outcome.response;
          }
          if (outcome.wasBatchRejected) continue;
          if (outcome.wasMisdirected) {
            this.#selector.markFailed(endpoint);
            break;
          }
          const { error } = outcome;
          const triesOnce = request.retryLookup === false && !causalToken;
          if (triesOnce && request.waitsForReplicas && error.reason === "READ_CONSISTENCY_NOT_REACHED") throw error;
          // NOT_YET concerns one session, and says nothing about the node's health.
          const isNodeFailure = error instanceof UnavailableError && !(error instanceof NotYetError);
          if (!isNodeFailure) this.#selector.markHealthy(endpoint);
          if (request.allowStale && causalToken && ["NOT_YET", "MALFORMED_TOKEN"].includes(error.reason)) {
            causalToken = undefined;
            request.onStale?.();
            continue;
          }
          if (triesOnce && error instanceof NotYetError) throw error;
          if (isNodeFailure && !outcome.wasConnectionStale) this.#selector.markFailed(endpoint, error.reason);
          failures.addOrThrow(outcome);
          if (error.reason === "OVERLOADED" && !this.#retryBudget.trySpend(request.path)) {
            throw failures.mostInformative();
          }
          retryAfterMs = Math.max(retryAfterMs, error.retryAfterMs);
          // Each stale connection is discarded, so this ends with a new connection at the latest.
          if (!outcome.wasConnectionStale) break;
        }
      }
      const delayMs = retryAfterMs + Math.min(BACKOFF_BASE_MS * 2 ** round, BACKOFF_MS_MAX) * (0.5 + Math.random() / 2);
      if (round + 1 >= this.#config.attemptsPerNodeMax || delayMs >= remainingMs()) throw failures.mostInformative();
      await sleep(delayMs);
    }
  }

  close(): void {
    this.#isClosed = true;
    this.#selector.close();
  }

  /** Resends a write with all of the remaining time. Returns no failure, which would hide that the write was applied. */
  async #awaitQuorum(
    endpoint: Endpoint,
    request: Request,
    message: object,
    remainingMs: number,
  ): Promise<Outcome | undefined> {
    if (remainingMs <= 0 || this.#isClosed) return undefined;
    const outcome = await endpoint.send(this.#attempt(request, message, undefined, remainingMs, remainingMs));
    return "response" in outcome ? outcome : undefined;
  }

  #attempt(
    request: Request,
    message: object,
    causalToken: string | undefined,
    silenceMs: number,
    remainingMs: number,
  ): Attempt {
    const needsWholeDeadline = request.effect === "non-idempotent" || request.waitsForReplicas;
    // The node may wait for the token in vain, so leave time for an attempt without it.
    const availableMs = request.allowStale && causalToken ? Math.ceil(remainingMs / 2) : remainingMs;
    // Even an idempotent write must not wait in a hanging node's socket. The node would apply it once it resumes, and
    // overwrite whatever the caller has written since the failover.
    const retryableProbing = request.effect === "read" ? "never" : "unless-just-responded";
    return {
      path: request.path,
      body: stringifyMessage(message),
      traceparent: request.traceparent,
      timeoutMs: needsWholeDeadline ? availableMs : Math.min(silenceMs, availableMs),
      probing: needsWholeDeadline ? "always" : retryableProbing,
      sendTimeoutMs: silenceMs,
    };
  }
}

/** Whether a write had only one attempt's time for a level that the namespace's policy set, and is safe to repeat. */
function mayResendForQuorum({ effect, waitsForReplicas, generatesId }: Request, outcome: Outcome): boolean {
  const hasMissedQuorum = "error" in outcome && outcome.error instanceof PartialWriteError;
  return hasMissedQuorum && effect === "idempotent" && !waitsForReplicas && !generatesId;
}

/** The failed attempts of one request. */
class Failures {
  unknownOutcome: OutcomeUnknownError | undefined;
  #fromNode: SojournError | undefined;
  #latest: SojournError | undefined;

  constructor(readonly effect: Effect) {}

  /** Records a failure, or throws if the request must not be retried after it. */
  addOrThrow({ error, mayHaveBeenApplied, wasMisdelivered }: Failure): void {
    if (mayHaveBeenApplied && this.effect !== "read") {
      this.unknownOutcome = new OutcomeUnknownError(error);
      if (this.effect === "non-idempotent") throw this.unknownOutcome;
    }
    // A retry would hide that something on the path gives sessions to the wrong requests.
    if (wasMisdelivered) throw this.unknownOutcome ?? error;
    // The condition may have been true for the earlier attempt.
    if (error.reason === "NOT_AS_EXPECTED") throw this.unknownOutcome ?? error;
    if (!(error instanceof UnavailableError)) throw error;
    if (error.retryAfterMs > 0) this.#fromNode = error;
    this.#latest = error;
  }

  /** A possible write ranks first, so that a later failure cannot hide it. A node's own rejection ranks next. */
  mostInformative(): SojournError {
    const timedOut = { code: "deadline_exceeded", reason: "TIMED_OUT", message: "the deadline has passed" };
    return this.unknownOutcome ?? this.#fromNode ?? this.#latest ?? new UnavailableError(timedOut);
  }
}
