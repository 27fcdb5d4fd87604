import { channel } from "node:diagnostics_channel";
import type { Attempt, Outcome } from "../endpoint.js";
import { inNextTurn } from "../http/next-turn.js";

const CALLS_MAX = 64;
/** A larger request gains little, and could take a batch over the node's size limit. */
const BODY_LENGTH_MAX = 8 * 1024;
/**
 * With this many requests in flight, the node is busy. Calls then wait, so that batches grow with the load. Requests that
 * are never batched count too, because a saturated node lets logins wait while it serves reads.
 */
const BUSY_REQUEST_COUNT = 8;
const BUSY_WAIT_MS_MAX = 5;
const PAUSE_MS = 60_000;
const undiciRequests = channel("undici:request:create");

export interface QueuedCall {
  attempt: Attempt;
  resolve(outcome: Outcome): void;
}

export type Batch = [QueuedCall, ...QueuedCall[]];

/** Collects the calls of one event loop turn that have the same method and timeouts. */
export class BatchQueue {
  readonly #batchablePaths = new Set<string>();
  readonly #open = new Map<string, Batch>();
  #batches: Batch[] = [];
  #busyTimer: NodeJS.Timeout | undefined;
  #pausedUntil = 0;

  constructor(
    readonly send: (batch: Batch) => Promise<void>,
    readonly countRequests: () => number,
  ) {}

  get isEmpty(): boolean {
    return this.#batches.length === 0;
  }

  allow(path: string): void {
    if (!this.#batchablePaths.has(path) && performance.now() >= this.#pausedUntil) this.#batchablePaths.add(path);
  }

  /** Call this when a proxy or an older node has rejected a batch. */
  pause(): void {
    this.#batchablePaths.clear();
    this.#pausedUntil = performance.now() + PAUSE_MS;
  }

  accepts({ path, body, probing, traceparent }: Attempt): boolean {
    // A request has only one trace context.
    const isTraced = traceparent !== undefined || undiciRequests.hasSubscribers;
    return this.#batchablePaths.has(path) && probing !== "always" && body.length <= BODY_LENGTH_MAX && !isTraced;
  }

  add(call: QueuedCall): void {
    const { path, timeoutMs, sendTimeoutMs } = call.attempt;
    const key = `${path} ${timeoutMs} ${sendTimeoutMs}`;
    const open = this.#open.get(key);
    if (open && open.length < CALLS_MAX) {
      open.push(call);
      return;
    }
    const batch: Batch = [call];
    this.#open.set(key, batch);
    if (this.#batches.push(batch) > 1) return;
    if (this.countRequests() < BUSY_REQUEST_COUNT) inNextTurn(() => this.#flush());
    else this.#busyTimer = setTimeout(() => this.#flush(), BUSY_WAIT_MS_MAX);
  }

  /** Removes and returns the batches that have not been sent. */
  take(): Batch[] {
    const batches = this.#batches;
    this.#batches = [];
    this.#open.clear();
    clearTimeout(this.#busyTimer);
    this.#busyTimer = undefined;
    return batches;
  }

  /** Call this when a request has finished. */
  flushIfIdle(): void {
    if (this.#busyTimer && this.countRequests() === 0) this.#flush();
  }

  #flush(): void {
    for (const batch of this.take()) void this.send(batch);
  }
}
