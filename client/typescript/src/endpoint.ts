import { randomUUID } from "node:crypto";
import type { Config } from "./config.js";
import { errorFromWire, type WireError } from "./error-mapping.js";
import { RateLimitedError, SojournError, UnavailableError } from "./errors.js";
import { type Connection, type Exchange, type Handshake, MisdeliveryError } from "./http/connection.js";
import { Pool } from "./http/pool.js";
import { ProtocolError } from "./http/response-parser.js";

/** The node's deadline is earlier than the client's by up to this much, so that its error arrives in time. */
const RESPONSE_MARGIN_MS_MAX = 100;

export interface Attempt {
  path: string;
  body: string;
  traceparent: string | undefined;
  timeoutMs: number;
  handshake: Handshake;
  /** The time within which the body must have been sent. */
  continueTimeoutMs: number;
}

export interface Failure {
  error: SojournError;
  mayHaveBeenApplied: boolean;
  /** True if the node had closed the idle connection that the attempt reused. */
  wasConnectionStale?: boolean;
  /** True if the response belonged to another request. */
  wasMisdelivered?: boolean;
}

export type Outcome = { response: unknown } | Failure;

/** Sends Connect requests to one URL. */
export class Endpoint {
  readonly #url: URL;
  readonly #pool: Pool;
  readonly #commonHeaders: string;

  constructor(url: URL, config: Config) {
    this.#url = url;
    this.#pool = new Pool(url, config);
    this.#commonHeaders = [
      `host: ${url.host}`,
      `authorization: Bearer ${config.apiKey}`,
      "content-type: application/json",
      "connect-protocol-version: 1",
    ].join("\r\n");
  }

  get mayHaveSeveralAddresses(): boolean {
    return this.#pool.addresses.mayBeSeveral;
  }

  /** Sends one request, without retries. */
  send(attempt: Attempt): Promise<Outcome> {
    return new Promise((resolve) => {
      const { timeoutMs, continueTimeoutMs } = attempt;
      let connection: Connection | undefined;
      let isSent = false;
      const settle = (outcome: Outcome): void => {
        clearTimeout(timer);
        clearTimeout(continueTimer);
        resolve(outcome);
      };
      const timeOut = (): void => {
        const error = this.#unavailable("deadline_exceeded", "TIMED_OUT", "did not respond in time");
        settle({ error, mayHaveBeenApplied: isSent });
        if (connection) connection.abandon();
        else this.#pool.cancel(exchange);
      };
      const timer = setTimeout(timeOut, timeoutMs);
      const continueTimer = continueTimeoutMs < timeoutMs ? setTimeout(timeOut, continueTimeoutMs) : undefined;
      const requestId = randomUUID();
      const exchange: Exchange = {
        head: this.#head(attempt, requestId),
        requestId,
        body: attempt.body,
        handshake: attempt.handshake,
        onConnection: (assigned) => {
          connection = assigned;
        },
        onSent: () => {
          clearTimeout(continueTimer);
          isSent = true;
        },
        onResponse: (status, text) => settle(this.#parse(status, text, isSent)),
        onError: (cause, wasConnectionStale) => {
          const wasMisdelivered = cause instanceof MisdeliveryError;
          const error =
            wasMisdelivered || cause instanceof ProtocolError
              ? this.#unavailable("unavailable", "BAD_RESPONSE", `returned ${cause.message}`)
              : this.#unavailable("unavailable", "CONNECTION_FAILED", `failed: ${cause.code ?? cause.name}`);
          settle({ error, mayHaveBeenApplied: isSent, wasConnectionStale, wasMisdelivered });
        },
      };
      this.#pool.send(exchange);
    });
  }

  close(): void {
    this.#pool.close();
  }

  /** The API key and the trace context have been checked for line breaks. */
  #head({ path, body, timeoutMs, traceparent }: Attempt, requestId: string): string {
    const nodeTimeoutMs = Math.ceil(timeoutMs - Math.min(timeoutMs / 10, RESPONSE_MARGIN_MS_MAX));
    let head = `POST ${path} HTTP/1.1\r\n${this.#commonHeaders}\r\nsojourn-request-id: ${requestId}\r\n`;
    head += `content-length: ${Buffer.byteLength(body)}\r\nconnect-timeout-ms: ${nodeTimeoutMs}\r\n`;
    if (traceparent !== undefined) head += `traceparent: ${traceparent}\r\n`;
    return head;
  }

  #parse(status: number, text: string, isSent: boolean): Outcome {
    const body = parseObject(text);
    if (body && status === 200) return { response: body };
    if (body && "reason" in body && "code" in body) {
      const error = errorFromWire(body as WireError);
      return { error, mayHaveBeenApplied: isSent && ["TIMED_OUT", "STORE_FAILED"].includes(error.reason) };
    }
    // A proxy wrote this response. Unless it rejected the request itself, it may have passed it on.
    const what = `status ${status} without a Sojourn response`;
    if (status === 429) {
      const message = `${this.#url.origin} returned ${what}`;
      const error = new RateLimitedError({ code: "resource_exhausted", reason: "BAD_RESPONSE", message });
      return { error, mayHaveBeenApplied: false };
    }
    const isRejection = status >= 300 && status < 500 && status !== 408;
    if (isRejection) return { error: this.#badResponse(what), mayHaveBeenApplied: false };
    return { error: this.#unavailable("unavailable", "BAD_RESPONSE", `returned ${what}`), mayHaveBeenApplied: isSent };
  }

  #unavailable(code: string, reason: string, what: string): SojournError {
    return new UnavailableError({ code, reason, message: `${this.#url.origin} ${what}` });
  }

  #badResponse(what: string): SojournError {
    const message = `${this.#url.origin} returned ${what}`;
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
