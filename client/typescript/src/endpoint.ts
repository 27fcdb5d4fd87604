import { randomUUID } from "node:crypto";
import type { Config } from "./config.js";
import { errorFromWire, type WireError } from "./error-mapping.js";
import { RateLimitedError, SojournError, UnavailableError } from "./errors.js";
import { type HttpResponse, REQUEST_ID_HEADER } from "./http/connection.js";
import { MisdeliveryError, ProtocolError, TimeoutError } from "./http/errors.js";
import { Exchange, type Timing } from "./http/exchange.js";
import { Pool } from "./http/pool.js";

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
}

export type Outcome = ({ response: unknown } | Failure) & { routesEpoch?: number };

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
    this.#connectHeaders = [
      ...this.#authorization,
      "content-type",
      "application/json",
      "connect-protocol-version",
      "1",
    ];
    if (node) this.#connectHeaders.push("sojourn-node", node.id);
  }

  get isBusy(): boolean {
    return this.#pool.isBusy;
  }

  get isResolving(): boolean {
    return this.#pool.addresses.pendingLookups > 0;
  }

  get mayHaveSeveralAddresses(): boolean {
    return this.#pool.destination.proxy !== undefined || this.#pool.addresses.mayBeSeveral;
  }

  /** Sends one Connect request, without retries. */
  async send(attempt: Attempt): Promise<Outcome> {
    const { path, body, timeoutMs, traceparent } = attempt;
    const requestId = randomUUID();
    const nodeTimeoutMs = Math.ceil(timeoutMs - Math.min(timeoutMs / 10, RESPONSE_MARGIN_MS_MAX));
    const headers = [...this.#connectHeaders, REQUEST_ID_HEADER, requestId, "connect-timeout-ms", `${nodeTimeoutMs}`];
    if (traceparent !== undefined) headers.push("traceparent", traceparent);
    const exchange = new Exchange(this.#pool, { method: "POST", path, headers, body, requestId });
    let response: HttpResponse;
    try {
      response = await exchange.run(attempt);
    } catch (cause) {
      return {
        error: this.#fromCause(cause as Error),
        mayHaveBeenApplied: exchange.isSent,
        wasConnectionStale: exchange.wasConnectionStale,
        wasMisdelivered: cause instanceof MisdeliveryError,
      };
    }
    const outcome = this.#parse(response, exchange.isSent);
    outcome.routesEpoch = response.routesEpoch;
    return outcome;
  }

  /** Sends a `GET` in the background, which does not keep the process alive. */
  async fetch(path: string, timeoutMs: number, access: "anonymous" | "authenticated"): Promise<Fetched> {
    const requestId = randomUUID();
    const headers = [REQUEST_ID_HEADER, requestId, ...(access === "authenticated" ? this.#authorization : [])];
    const exchange = new Exchange(this.#pool, { method: "GET", path, headers, requestId, isBackground: true });
    try {
      const { status, text } = await exchange.run({ timeoutMs, sendTimeoutMs: timeoutMs, probing: "never" });
      return { status, body: parseObject(text) };
    } catch (cause) {
      if (exchange.wasConnectionStale) return this.fetch(path, timeoutMs, access);
      return { errorCode: (cause as NodeJS.ErrnoException).code };
    }
  }

  close(): void {
    this.#pool.close();
  }

  #fromCause(cause: NodeJS.ErrnoException): SojournError {
    const { code, name, message } = cause;
    if (cause instanceof TimeoutError) {
      return this.#unavailable("deadline_exceeded", "TIMED_OUT", "did not respond in time");
    }
    if (cause instanceof ProtocolError) return this.#unavailable("unavailable", "BAD_RESPONSE", `returned ${message}`);
    return this.#unavailable("unavailable", "CONNECTION_FAILED", `failed: ${code ?? name}`);
  }

  #parse({ status, text, routesEpoch }: HttpResponse, isSent: boolean): Outcome {
    const body = parseObject(text);
    if (body && status === 200) return { response: body };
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
    const isRejection = status >= 300 && status < 500 && status !== 408;
    if (isRejection)
      return { error: this.#badResponse(what), mayHaveBeenApplied: false, wasMisdirected: this.isLearned };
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

function parseObject(text: string): object | undefined {
  try {
    const value: unknown = JSON.parse(text);
    return typeof value === "object" && value !== null ? value : undefined;
  } catch {
    return undefined;
  }
}
