import { channel } from "node:diagnostics_channel";
import type { Attempt, Outcome } from "../endpoint.js";
import { inNextTurn } from "../http/next-turn.js";

const CALLS_MAX = 64;
/** A larger request gains little, and could take a batch over the node's size limit. */
const BODY_LENGTH_MAX = 8 * 1024;
/** A request costs a node as much as several calls. While it is saturated, calls would wait there anyway. */
const COLLECTION_MS = 16;
/** A node near its capacity reports saturation only now and then, and even less once the batches are larger. */
const SATURATION_MS = 1_000;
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
  #saturatedUntil = 0;
  #collection: { endsAt: number; timer: NodeJS.Timeout } | undefined;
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
    if (performance.now() < this.#saturatedUntil && this.countRequests() > 0) {
      const timer = setTimeout(() => this.#flush(), 2 * COLLECTION_MS);
      this.#collection = { endsAt: performance.now() + COLLECTION_MS, timer };
    } else {
      inNextTurn(() => this.#flush());
    }
  }

  /** Removes and returns the batches that have not been sent. */
  take(): Batch[] {
    const batches = this.#batches;
    this.#batches = [];
    this.#open.clear();
    clearTimeout(this.#collection?.timer);
    this.#collection = undefined;
    return batches;
  }

  /** A collection preferably ends now, because writes need no probe on a connection that has just responded. */
  noteFinishedRequest(isNodeSaturated: boolean): void {
    if (isNodeSaturated) this.#saturatedUntil = performance.now() + SATURATION_MS;
    if (!this.#collection) return;
    if (this.countRequests() === 0 || performance.now() >= this.#collection.endsAt) inNextTurn(() => this.#flush());
  }

  #flush(): void {
    // The first request gets the connection that has responded last.
    const isRead = ([call]: Batch): number => Number(call.attempt.probing === "never");
    for (const batch of this.take().sort((a, b) => isRead(a) - isRead(b))) void this.send(batch);
  }
}
