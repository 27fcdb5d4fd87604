import { randomUUID } from "node:crypto";
import { type Batch, BatchQueue } from "./batching/queue.js";
import { BatchResultReader } from "./batching/results.js";
import type { Config } from "./config.js";
import { errorFromWire, type WireError } from "./error-mapping.js";
import { RateLimitedError, SojournError, UnavailableError } from "./errors.js";
import { type HttpRequest, type HttpResponse, REQUEST_ID_HEADER } from "./http/connection.js";
import { connectionError, MisdeliveryError, ProtocolError, TimeoutError } from "./http/errors.js";
import { Exchange, type Timing } from "./http/exchange.js";
import { inNextTurn } from "./http/next-turn.js";
import { Pool } from "./http/pool.js";
import { parseObject } from "./validation.js";

/** The node's deadline is earlier than the client's by up to this much, so that its error arrives in time. */
const RESPONSE_MARGIN_MS_MAX = 100;

export interface Attempt extends Timing {
  path: string;
  body: string;
  traceparent: string | undefined;
}

export interface Failure {
  error: SojournError;
  mayHaveBeenApplied: boolean;
  /** True if the node had closed the idle connection that the attempt reused. */
  wasConnectionStale?: boolean;
  /** True if the response belonged to another request. */
  wasMisdelivered?: boolean;
  /** True if a learned URL leads to something that rejects the request, although the configured URLs may serve it. */
  wasMisdirected?: boolean;
  /** True if the attempt was part of a batch that was rejected as a whole. It may succeed alone. */
  wasBatchRejected?: boolean;
}

export type Outcome = ({ response: unknown; acceptsMarks: boolean } | Failure) & { routesEpoch?: number };

/** The result of a `GET`. It has no status if there was no response. */
export interface Fetched {
  status?: number;
  body?: object;
  errorCode?: string;
}

/** Identifies a node from the routes. */
export interface NodeIdentity {
  id: string;
  certificateHost: string;
}

/** Sends requests to one URL. */
export class Endpoint {
  readonly isLearned: boolean;
  readonly #pool: Pool;
  readonly #queue = new BatchQueue(
    (batch) => this.#sendBatch(batch),
    () => this.#pool.requestCount,
  );
  readonly #authorization: string[];
  readonly #connectHeaders: string[];

  constructor(
    readonly url: URL,
    { apiKey, ca, proxy, connectionsMax }: Config,
    node?: NodeIdentity,
  ) {
    this.isLearned = node !== undefined;
    const certificateHost = node?.certificateHost ?? url.hostname;
    // A proxy would see the API key in a plain request, and its loopback interface may not be ours.
    const isProxied = url.protocol === "https:";
    this.#pool = new Pool({ url, certificateHost, ca, proxy: isProxied ? proxy : undefined }, connectionsMax);
    this.#authorization = ["authorization", `Bearer ${apiKey}`];
    this.#connectHeaders = [...this.#authorization, "connect-protocol-version", "1"];
    if (node) this.#connectHeaders.push("sojourn-node", node.id);
  }

  get isBusy(): boolean {
    return this.#pool.requestCount > 0 || !this.#queue.isEmpty;
  }

  get isResolving(): boolean {
    return this.#pool.addresses.pendingLookups > 0;
  }

  get mayHaveSeveralAddresses(): boolean {
    return this.#pool.destination.proxy !== undefined || this.#pool.addresses.mayBeSeveral;
  }

  /** Makes one attempt, without retries. */
  send(attempt: Attempt): Promise<Outcome> {
    if (!this.#queue.accepts(attempt)) return this.#sendAlone(attempt);
    return new Promise((resolve) => this.#queue.add({ attempt, resolve }));
  }

  /** Sends a `GET` in the background, which does not keep the process alive. */
  async fetch(path: string, timeoutMs: number, access: "anonymous" | "authenticated"): Promise<Fetched> {
    const requestId = randomUUID();
    const headers = [REQUEST_ID_HEADER, requestId, ...(access === "authenticated" ? this.#authorization : [])];
    const exchange = new Exchange(this.#pool, { method: "GET", path, headers, requestId, isBackground: true });
    try {
      const { status, text } = await this.#run(exchange, { timeoutMs, sendTimeoutMs: timeoutMs, probing: "never" });
      return { status, body: parseObject(text) };
    } catch (cause) {
      if (exchange.wasConnectionStale) return this.fetch(path, timeoutMs, access);
      return { errorCode: (cause as NodeJS.ErrnoException).code };
    }
  }

  close(): void {
    for (const { resolve } of this.#queue.take().flat()) {
      resolve({ error: this.#fromCause(connectionError("ECONNABORTED")), mayHaveBeenApplied: false });
    }
    this.#pool.close();
  }

  async #sendAlone(attempt: Attempt): Promise<Outcome> {
    const exchange = this.#post(attempt, "application/json", attempt.body);
    let response: HttpResponse;
    try {
      response = await this.#run(exchange, attempt);
    } catch (cause) {
      return this.#toFailure(cause as Error, exchange);
    }
    if (response.acceptsBatches) this.#queue.allow(attempt.path);
    return this.#toOutcome(response.status, parseObject(response.text), response, exchange.isSent);
  }

  async #sendBatch(batch: Batch): Promise<void> {
    const [first] = batch;
    if (batch.length === 1) return first.resolve(await this.#sendAlone(first.attempt));
    const reader = new BatchResultReader();
    const unanswered = new Map(batch.entries());
    const body = batch.map((call) => call.attempt.body).join("\n");
    const exchange = this.#post(first.attempt, "application/x-ndjson", body, (chunk, head) => {
      for (const result of reader.read(chunk)) {
        const call = unanswered.get(result.index);
        unanswered.delete(result.index);
        inNextTurn(() => call?.resolve(this.#toOutcome(result.status, result.body, head, true)));
      }
    });
    try {
      const response = await this.#run(exchange, first.attempt);
      const wasBatchRejected = isRejection(response.status);
      if (wasBatchRejected) this.#queue.pause();
      for (const { resolve } of unanswered.values()) {
        const outcome = this.#toOutcome(response.status, parseObject(response.text), response, exchange.isSent);
        resolve(Object.assign(outcome, { wasBatchRejected }));
      }
    } catch (cause) {
      for (const { resolve } of unanswered.values()) resolve(this.#toFailure(cause as Error, exchange));
    }
  }

  async #run(exchange: Exchange, timing: Timing): Promise<HttpResponse> {
    let response: HttpResponse | undefined;
    try {
      response = await exchange.run(timing);
      return response;
    } finally {
      this.#queue.noteFinishedRequest(response?.isNodeSaturated ?? false);
    }
  }

  #post(
    { path, timeoutMs, traceparent }: Attempt,
    type: string,
    body: string,
    onChunk?: HttpRequest["onChunk"],
  ): Exchange {
    const requestId = randomUUID();
    const nodeTimeoutMs = Math.ceil(timeoutMs - Math.min(timeoutMs / 10, RESPONSE_MARGIN_MS_MAX));
    const headers = [...this.#connectHeaders, "content-type", type, REQUEST_ID_HEADER, requestId];
    headers.push("connect-timeout-ms", `${nodeTimeoutMs}`);
    if (traceparent !== undefined) headers.push("traceparent", traceparent);
    return new Exchange(this.#pool, { method: "POST", path, headers, body, requestId, onChunk });
  }

  #toFailure(cause: Error, exchange: Exchange): Failure {
    return {
      error: this.#fromCause(cause),
      mayHaveBeenApplied: exchange.isSent,
      wasConnectionStale: exchange.wasConnectionStale,
      wasMisdelivered: cause instanceof MisdeliveryError,
    };
  }

  #toOutcome(status: number, body: object | undefined, head: HttpResponse, isSent: boolean): Outcome {
    const outcome = this.#parse(status, body, head, isSent);
    outcome.routesEpoch = head.routesEpoch;
    return outcome;
  }

  #fromCause(cause: NodeJS.ErrnoException): SojournError {
    const { code, name, message } = cause;
    if (cause instanceof TimeoutError) {
      return this.#unavailable("deadline_exceeded", "TIMED_OUT", "did not respond in time");
    }
    if (cause instanceof ProtocolError) return this.#unavailable("unavailable", "BAD_RESPONSE", `returned ${message}`);
    return this.#unavailable("unavailable", "CONNECTION_FAILED", `failed: ${code ?? name}`);
  }

  #parse(
    status: number,
    body: object | undefined,
    { routesEpoch, acceptsMarks }: HttpResponse,
    isSent: boolean,
  ): Outcome {
    if (body && status === 200) return { response: body, acceptsMarks };
    if (body && "reason" in body && "code" in body) {
      const error = errorFromWire(body as WireError);
      const mayHaveBeenApplied = isSent && ["TIMED_OUT", "STORE_FAILED"].includes(error.reason);
      // Another node has taken over the URL, or this one lacks the API key. An epoch shows that it accepted the key.
      const isWrongNode = status === 421 || (status === 401 && routesEpoch === undefined);
      return { error, mayHaveBeenApplied, wasMisdirected: this.isLearned && isWrongNode };
    }
    // A proxy wrote this response. Unless it rejected the request itself, it may have passed it on.
    const what = `status ${status} without a Sojourn response`;
    if (status === 429) {
      const message = `${this.url.origin} returned ${what}`;
      const error = new RateLimitedError({ code: "resource_exhausted", reason: "BAD_RESPONSE", message });
      return { error, mayHaveBeenApplied: false };
    }
    if (isRejection(status)) {
      return { error: this.#badResponse(what), mayHaveBeenApplied: false, wasMisdirected: this.isLearned };
    }
    return { error: this.#unavailable("unavailable", "BAD_RESPONSE", `returned ${what}`), mayHaveBeenApplied: isSent };
  }

  #unavailable(code: string, reason: string, what: string): SojournError {
    return new UnavailableError({ code, reason, message: `${this.url.origin} ${what}` });
  }

  #badResponse(what: string): SojournError {
    const message = `${this.url.origin} returned ${what}`;
    return new SojournError({ code: "unknown", reason: "BAD_RESPONSE", message });
  }
}

function isRejection(status: number): boolean {
  return status >= 300 && status < 500 && status !== 408;
}
