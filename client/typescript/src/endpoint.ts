import http from "node:http";
import https from "node:https";
import type { Config } from "./config";
import { errorFromWire, type WireError } from "./error-mapping";
import { SojournError, UnavailableError } from "./errors";

const RESPONSE_BYTES_MAX = 128 * 1024 * 1024;
const IDLE_CONNECTION_TIMEOUT_MS = 25_000;
/** The node's deadline is earlier than the client's by up to this much, so that its error arrives in time. */
const RESPONSE_MARGIN_MS_MAX = 100;

export interface Attempt {
  path: string;
  body: string;
  traceparent: string | undefined;
  timeoutMs: number;
  /**
   * If set, the body is withheld until the node responds with `100 Continue`, which must happen within this time. A
   * request that fails before then was certainly not applied, even on a dead connection or at a hanging node.
   */
  continueTimeoutMs: number | undefined;
}

export interface Failure {
  error: SojournError;
  mayHaveBeenApplied: boolean;
  /** True if the node had closed the idle connection that the attempt reused. */
  wasConnectionStale?: boolean;
}

export type Outcome = { response: unknown } | Failure;

/** The connection pool of one URL. */
export class Endpoint {
  readonly #url: URL;
  readonly #apiKey: string;
  readonly #protocol: typeof http | typeof https;
  readonly #agent: http.Agent;

  constructor(url: URL, config: Config) {
    this.#url = url;
    this.#apiKey = config.apiKey;
    this.#protocol = url.protocol === "https:" ? https : http;
    this.#agent = new this.#protocol.Agent({
      keepAlive: true,
      maxSockets: config.connectionsMax,
      timeout: IDLE_CONNECTION_TIMEOUT_MS,
      ca: config.ca,
    });
  }

  /** Sends one Connect request, without retries. */
  send(attempt: Attempt): Promise<Outcome> {
    return new Promise((resolve) => {
      const request = this.#protocol.request(new URL(attempt.path, this.#url), {
        method: "POST",
        agent: this.#agent,
        headers: this.#headers(attempt),
      });
      let isSent = false;
      let hasResponse = false;
      const settle = (outcome: Outcome): void => {
        clearTimeout(timer);
        clearTimeout(continueTimer);
        resolve(outcome);
      };
      const fail = (error: SojournError, wasConnectionStale = false): void => {
        settle({ error, mayHaveBeenApplied: isSent, wasConnectionStale });
        request.destroy();
      };
      const timeOut = (): void => fail(this.#unavailable("deadline_exceeded", "TIMED_OUT", "did not respond in time"));
      const failConnection = (cause: NodeJS.ErrnoException): void => {
        const wasClosed = cause.code === "ECONNRESET" || cause.code === "EPIPE";
        const error = this.#unavailable("unavailable", "CONNECTION_FAILED", `failed: ${cause.code ?? cause.name}`);
        fail(error, wasClosed && request.reusedSocket && !hasResponse);
      };
      const timer = setTimeout(timeOut, attempt.timeoutMs);
      const { continueTimeoutMs } = attempt;
      const continueTimer = continueTimeoutMs === undefined ? undefined : setTimeout(timeOut, continueTimeoutMs);

      request.on("error", failConnection);
      request.on("response", (response) => {
        hasResponse = true;
        const chunks: Buffer[] = [];
        let size = 0;
        response.on("error", failConnection);
        response.on("data", (chunk: Buffer) => {
          chunks.push(chunk);
          size += chunk.length;
          if (size > RESPONSE_BYTES_MAX) fail(this.#badResponse(`more than ${RESPONSE_BYTES_MAX} bytes`));
        });
        response.on("end", () => {
          settle(this.#parse(response.statusCode ?? 0, Buffer.concat(chunks).toString(), isSent));
          // After an early rejection the body is still outstanding, so the connection cannot be reused.
          if (!request.writableEnded) request.destroy();
        });
      });
      const sendBody = (): void => {
        clearTimeout(continueTimer);
        isSent = true;
        request.end(attempt.body);
      };
      if (continueTimer === undefined) sendBody();
      else request.once("continue", sendBody);
    });
  }

  close(): void {
    this.#agent.destroy();
  }

  #headers({ body, timeoutMs, continueTimeoutMs, traceparent }: Attempt): http.OutgoingHttpHeaders {
    return {
      authorization: `Bearer ${this.#apiKey}`,
      "content-type": "application/json",
      "content-length": Buffer.byteLength(body),
      "connect-protocol-version": "1",
      "connect-timeout-ms": Math.ceil(timeoutMs - Math.min(timeoutMs / 10, RESPONSE_MARGIN_MS_MAX)),
      ...(continueTimeoutMs !== undefined && { expect: "100-continue" }),
      ...(traceparent !== undefined && { traceparent }),
    };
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
    if (status >= 300 && status < 500) return { error: this.#badResponse(what), mayHaveBeenApplied: false };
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
