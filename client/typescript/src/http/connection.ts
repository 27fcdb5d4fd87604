import type { Dispatcher } from "undici";
import { connectionError, fromUndici, MisdeliveryError } from "./errors.js";
import { despiteFakeTimers } from "./fake-timers.js";
import type { Link } from "./link.js";
import { inNextTurn } from "./next-turn.js";
import { Client } from "./undici.js";

export const REQUEST_ID_HEADER = "sojourn-request-id";
const ROUTES_HEADER = "sojourn-routes";
const MARKED_ATTEMPTS_HEADER = "sojourn-marked-attempts";
const BATCHES_HEADER = "sojourn-batches";
const SATURATED_HEADER = "sojourn-saturated";
const IDLE_TIMEOUT_MS = 20_000;
const RESPONSE_BYTES_MAX = 128 * 1024 * 1024;
/** A response in the last two event loop iterations shows that the server runs, unless the loop was blocked this long. */
const JUST_RESPONDED_MS = 50;

export interface HttpRequest extends Pick<Dispatcher.DispatchOptions, "method" | "path" | "body" | "reset"> {
  /** Names and values in turn. */
  headers: string[];
  /** The value of the `sojourn-request-id` header. */
  requestId: string;
  /** Whether the process may exit while the request is in flight. */
  isBackground?: boolean;
  /** Receives the body of a 200 response as it arrives, instead of `text`. */
  onChunk?: (chunk: Buffer, head: HttpResponse) => void;
}

export interface HttpResponse {
  status: number;
  text: string;
  routesEpoch: number | undefined;
  /** Whether the cluster recognizes idempotency keys that mark their attempt. */
  acceptsMarks: boolean;
  acceptsBatches: boolean;
  isNodeSaturated: boolean;
}

/** An undici client with one socket, and one request at a time. Any failure closes it. */
export class Connection {
  /** Whether a request has completed on this connection. */
  wasUsed = false;
  /** Whether the response to the latest request has begun. */
  hasResponse = false;
  readonly #client: Client;
  readonly #onClosed: (connection: Connection) => void;
  #reject: ((cause: Error) => void) | undefined;
  #justRespondedUntil = 0;
  #isClosed = false;

  constructor(
    url: URL,
    readonly link: Link,
    onClosed: (connection: Connection) => void,
  ) {
    this.#onClosed = onClosed;
    this.#client = new Client(url.origin, {
      connect: (_, callback) =>
        link.open().then(
          (socket) => callback(null, socket),
          (error: Error) => callback(error, null),
        ),
      // The caller has the deadline.
      headersTimeout: 0,
      bodyTimeout: 0,
      keepAliveTimeout: IDLE_TIMEOUT_MS,
      keepAliveMaxTimeout: IDLE_TIMEOUT_MS,
      maxResponseSize: RESPONSE_BYTES_MAX,
    });
    this.#client.on("disconnect", () => this.close(connectionError("ECONNRESET")));
  }

  get hasJustResponded(): boolean {
    return performance.now() < this.#justRespondedUntil;
  }

  /** Calls `onSending` immediately before the first byte is written. */
  send(request: HttpRequest, onSending?: () => void): Promise<HttpResponse> {
    const { link } = this;
    this.hasResponse = false;
    return new Promise((resolve, reject) => {
      if (this.#isClosed) return reject(connectionError("ECONNRESET"));
      const response: HttpResponse = {
        status: 0,
        text: "",
        routesEpoch: undefined,
        acceptsMarks: false,
        acceptsBatches: false,
        isNodeSaturated: false,
      };
      const chunks: Buffer[] = [];
      const handler: Dispatcher.DispatchHandlers = {
        onConnect: () => {
          // undici has referenced the socket again.
          if (request.isBackground) link.keepProcessAlive(false);
          onSending?.();
        },
        onHeaders: (status, headers) => {
          this.hasResponse = status >= 200;
          response.status = status;
          readHeaders(headers, request.requestId, response);
          return true;
        },
        onData: (chunk) => {
          if (request.onChunk && response.status === 200) request.onChunk(chunk, response);
          else chunks.push(chunk);
          return true;
        },
        onComplete: () => {
          response.text = (chunks.length === 1 ? (chunks[0] as Buffer) : Buffer.concat(chunks)).toString();
          this.#complete(() => resolve(response));
        },
        onError: (error) => this.close(fromUndici(error)),
      };
      this.#reject = reject;
      // The request's timer may be a fake one, which does not keep the process alive.
      link.keepProcessAlive(!request.isBackground);
      despiteFakeTimers(() => this.#client.dispatch(request, handler));
    });
  }

  /** Fails the request in flight with `cause`. */
  close(cause: Error): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#reject?.(cause);
    void this.#client.destroy(cause);
    this.link.close();
    this.#onClosed(this);
  }

  #complete(deliver: () => void): void {
    this.#reject = undefined;
    this.wasUsed = true;
    const until = performance.now() + JUST_RESPONDED_MS;
    this.#justRespondedUntil = until;
    this.link.keepProcessAlive(false);
    const expire = (): void => {
      if (this.#justRespondedUntil === until) this.#justRespondedUntil = 0;
    };
    inNextTurn(() => {
      deliver();
      // The requests that follow from this response wait one turn for their batch.
      inNextTurn(() => inNextTurn(expire));
    });
  }
}

function readHeaders(headers: Buffer[], requestId: string, response: HttpResponse): void {
  for (let index = 0; index < headers.length; index += 2) {
    const name = headers[index] as Buffer;
    const value = headers[index + 1] as Buffer;
    if (isNamed(name, ROUTES_HEADER)) response.routesEpoch = Number(value.toString());
    if (isNamed(name, MARKED_ATTEMPTS_HEADER)) response.acceptsMarks = true;
    if (isNamed(name, BATCHES_HEADER)) response.acceptsBatches = true;
    if (isNamed(name, SATURATED_HEADER)) response.isNodeSaturated = true;
    // Older nodes and a proxy's own errors echo no ID. Behind a proxy, they can share a connection with newer nodes.
    if (isNamed(name, REQUEST_ID_HEADER) && value.toString().trim().toLowerCase() !== requestId) {
      throw new MisdeliveryError("the response to another request");
    }
  }
}

function isNamed(name: Buffer, lowercase: string): boolean {
  return name.length === lowercase.length && name.toString().toLowerCase() === lowercase;
}
