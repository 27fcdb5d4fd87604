import type { Dispatcher } from "undici";
import { inNextBatch } from "./batch.js";
import { connectionError, fromUndici, MisdeliveryError } from "./errors.js";
import { despiteFakeTimers } from "./fake-timers.js";
import type { Link } from "./link.js";
import { Client } from "./undici.js";

export const REQUEST_ID_HEADER = "sojourn-request-id";
const ROUTES_HEADER = "sojourn-routes";
const IDLE_TIMEOUT_MS = 20_000;
const RESPONSE_BYTES_MAX = 128 * 1024 * 1024;
/** A response in the same event loop iteration shows that the server runs, unless the loop was blocked this long. */
const JUST_RESPONDED_MS = 50;

export interface HttpRequest extends Pick<Dispatcher.DispatchOptions, "method" | "path" | "body" | "reset"> {
  /** Names and values in turn. */
  headers: string[];
  /** The value of the `sojourn-request-id` header. */
  requestId: string;
  /** Whether the process may exit while the request is in flight. */
  isBackground?: boolean;
}

export interface HttpResponse {
  status: number;
  text: string;
  routesEpoch: number | undefined;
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
      const response: HttpResponse = { status: 0, text: "", routesEpoch: undefined };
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
        onData: (chunk) => chunks.push(chunk) > 0,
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
    this.#justRespondedUntil = performance.now() + JUST_RESPONDED_MS;
    this.link.keepProcessAlive(false);
    inNextBatch(() => {
      deliver();
      inNextBatch(() => {
        this.#justRespondedUntil = 0;
      });
    });
  }
}

function readHeaders(headers: Buffer[], requestId: string, response: HttpResponse): void {
  for (let index = 0; index < headers.length; index += 2) {
    const name = headers[index] as Buffer;
    const value = headers[index + 1] as Buffer;
    if (isNamed(name, ROUTES_HEADER)) response.routesEpoch = Number(value.toString());
    // Older nodes and a proxy's own errors echo no ID. Behind a proxy, they can share a connection with newer nodes.
    if (isNamed(name, REQUEST_ID_HEADER) && value.toString().trim().toLowerCase() !== requestId) {
      throw new MisdeliveryError("the response to another request");
    }
  }
}

function isNamed(name: Buffer, lowercase: string): boolean {
  return name.length === lowercase.length && name.toString().toLowerCase() === lowercase;
}
