import { randomUUID } from "node:crypto";
import { type Connection, type HttpRequest, type HttpResponse, REQUEST_ID_HEADER } from "./connection.js";
import { isReset, MisdeliveryError, TimeoutError } from "./errors.js";
import type { Pool, Waiter } from "./pool.js";

/**
 * When to withhold a request until the server has responded to a probe on the same connection. A request that fails
 * before then was certainly not applied. `Expect: 100-continue` would do the same, but undici does not support it.
 */
export type Probing = "never" | "unless-just-responded" | "always";

export interface Timing {
  timeoutMs: number;
  probing: Probing;
  /** The time within which the request must have been sent. */
  sendTimeoutMs: number;
}

/** One request with its deadline. It is sent at most once. */
export class Exchange {
  /** Whether the server may have the request. */
  isSent = false;
  /** Whether it failed because the server had closed the idle connection. */
  wasConnectionStale = false;
  #connection: Connection | undefined;
  #waiter: Waiter | undefined;
  #timeout: TimeoutError | undefined;
  #sendTimer: NodeJS.Timeout | undefined;

  constructor(
    readonly pool: Pool,
    readonly request: HttpRequest,
  ) {}

  async run({ timeoutMs, probing, sendTimeoutMs }: Timing): Promise<HttpResponse> {
    const { pool, request } = this;
    const timer = setTimeout(() => this.#timeOut(), timeoutMs);
    if (request.isBackground) timer.unref();
    if (sendTimeoutMs < timeoutMs) this.#sendTimer = setTimeout(() => this.#timeOut(), sendTimeoutMs);
    let wasIdle = false;
    try {
      let connection = this.#take() ?? (await this.#wait());
      wasIdle = connection.wasUsed;
      if (probing === "always" || (probing === "unless-just-responded" && !connection.hasJustResponded)) {
        const response = await connection.send(probe());
        // A proxy reports that it has no node.
        if (response.status >= 500) return response;
        // A proxy without keep-alive closes each connection after its first response.
        if (!wasIdle && !connection.link.isReusable && !this.#timeout) {
          this.#release();
          connection = this.#take() ?? (await this.#wait());
        }
      }
      return await connection.send(request, () => {
        clearTimeout(this.#sendTimer);
        this.isSent = true;
      });
    } catch (error) {
      const cause = this.#timeout ?? (error as Error);
      if (cause instanceof MisdeliveryError && this.#connection) pool.abandon(this.#connection, cause);
      this.wasConnectionStale = wasIdle && isReset(cause) && !this.#connection?.hasResponse;
      throw cause;
    } finally {
      clearTimeout(timer);
      clearTimeout(this.#sendTimer);
      this.#release();
    }
  }

  #take(): Connection | undefined {
    this.#connection = this.pool.take();
    return this.#connection;
  }

  #wait(): Promise<Connection> {
    return new Promise((resolve, onError) => {
      const onConnection = (connection: Connection): void => {
        this.#connection = connection;
        resolve(connection);
      };
      this.#waiter = { onConnection, onError };
      this.pool.enqueue(this.#waiter);
    });
  }

  #release(): void {
    if (this.#connection) this.pool.release(this.#connection);
    this.#connection = undefined;
  }

  #timeOut(): void {
    this.#timeout = new TimeoutError("no response in time");
    if (this.#connection) {
      this.pool.abandon(this.#connection, this.#timeout);
    } else if (this.#waiter) {
      this.pool.dequeue(this.#waiter);
      this.#waiter.onError(this.#timeout);
    }
  }
}

/** Every release serves this path from memory. Without `reset`, undici closes the connection after a `HEAD`. */
function probe(): HttpRequest {
  const requestId = randomUUID();
  return { method: "HEAD", path: "/openapi.json", headers: [REQUEST_ID_HEADER, requestId], requestId, reset: false };
}
