// The client speaks HTTP/1.1 itself. node:http costs too much CPU time for two requests per page view,
// and undici does not support `100 Continue`, which makes the failover of writes safe.
import net from "node:net";
import tls from "node:tls";
import type { Addresses } from "./addresses.js";
import { inNextBatch } from "./batch.js";
import { ResponseParser } from "./response-parser.js";

/** All connections share it, because each read is parsed before the next one starts. */
const READ_BUFFER = Buffer.alloc(64 * 1024);

/** A response in the same event loop iteration shows that the server runs, unless the loop was blocked this long. */
const JUST_RESPONDED_MS = 50;

/** When to withhold the body until `100 Continue`. A request that fails before then was certainly not applied. */
export type Handshake = "never" | "unless-just-responded" | "always";

/** One request. It ends with either `onResponse` or `onError`. */
export interface Exchange {
  /** The request line and headers, without the empty line after them. */
  head: string;
  body: string;
  /** The value of the `sojourn-request-id` header in `head`. */
  requestId: string;
  handshake: Handshake;
  onConnection(connection: Connection): void;
  /** From now on, the server may have the body. */
  onSent(): void;
  onResponse(status: number, text: string): void;
  /** `wasStale` is true if the server had closed the idle connection. */
  onError(cause: NodeJS.ErrnoException, wasStale: boolean): void;
}

export interface ConnectionOwner {
  readonly addresses: Addresses;
  onAddressFailed(address: string): void;
  onIdle(connection: Connection): void;
  onClosed(connection: Connection): void;
}

/** The response echoes the ID of another request. */
export class MisdeliveryError extends Error {}

export function connectionError(code: "ECONNRESET" | "ECONNABORTED"): NodeJS.ErrnoException {
  return Object.assign(new Error("the connection was closed"), { code });
}

/** Carries one request at a time. Anything unexpected closes it, so that no request gets another's response. */
export class Connection {
  /** When the last response arrived, or `undefined` before the first. */
  idleSince: number | undefined;
  /** The IP address that the socket is connected to, or tries first. */
  address: string | undefined;
  readonly #socket: net.Socket;
  readonly #owner: ConnectionOwner;
  #exchange: Exchange | undefined;
  #parser: ResponseParser | undefined;
  #isSent = false;
  #isClosed = false;
  #skipsHandshakeUntil = 0;

  constructor(url: URL, ca: string | Buffer | undefined, owner: ConnectionOwner) {
    const isTls = url.protocol === "https:";
    const host = url.hostname.replace(/^\[|\]$/g, "");
    // Bun passes its own buffer instead of filling ours.
    const callback = (length: number, buffer: Uint8Array): boolean => {
      this.#receive(Buffer.from(buffer.buffer, buffer.byteOffset, length));
      return true;
    };
    const lookup = owner.addresses.lookup((address) => {
      this.address = address;
    });
    const port = Number(url.port || (isTls ? 443 : 80));
    const options = { host, port, lookup, onread: { buffer: READ_BUFFER, callback } };
    this.#owner = owner;
    this.#socket = isTls
      ? tls.connect({ ...options, ca, servername: net.isIP(host) ? undefined : host })
      : net.connect(options);
    this.#socket.setNoDelay();
    this.#socket.on("connect", () => {
      this.address = this.#socket.remoteAddress;
    });
    this.#socket.on("error", (error) => this.close(error));
    this.#socket.on("end", () => {
      if (this.#exchange && this.#parser?.endsAtClose) this.#complete(this.#exchange, this.#parser);
      else this.close(connectionError("ECONNRESET"));
    });
  }

  send(exchange: Exchange): void {
    this.#exchange = exchange;
    this.#isSent = false;
    // The request's timer may be a fake one, which does not keep the process alive.
    this.#socket.ref();
    exchange.onConnection(this);
    const { head, body, handshake } = exchange;
    const hasJustResponded = performance.now() < this.#skipsHandshakeUntil;
    const skipsHandshake = handshake === "never" || (handshake === "unless-just-responded" && hasJustResponded);
    inNextBatch(() => {
      if (this.#exchange !== exchange) return;
      if (skipsHandshake) this.#sendBody(exchange, `${head}\r\n${body}`);
      else this.#socket.write(`${head}expect: 100-continue\r\n\r\n`);
    });
  }

  /** Closes the connection after a failure that other connections to its address would probably repeat. */
  abandon(cause?: Error): void {
    if (this.address !== undefined) this.#owner.onAddressFailed(this.address);
    this.close(cause);
  }

  close(cause = connectionError("ECONNABORTED")): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#socket.destroy();
    const wasReset = cause.code === "ECONNRESET" || cause.code === "EPIPE";
    const hasResponse = (this.#parser?.status ?? 0) >= 200;
    this.#exchange?.onError(cause, wasReset && this.idleSince !== undefined && !hasResponse);
    this.#exchange = undefined;
    this.#owner.onClosed(this);
  }

  #sendBody(exchange: Exchange, text: string): void {
    this.#isSent = true;
    exchange.onSent();
    this.#socket.write(text);
  }

  #receive(data: Buffer): void {
    const exchange = this.#exchange;
    this.#parser ??= new ResponseParser();
    try {
      if (!exchange) this.close();
      else if (this.#parser.push(data)) this.#complete(exchange, this.#parser);
      else if (this.#parser.hasContinue && !this.#isSent) this.#sendBody(exchange, exchange.body);
    } catch (error) {
      this.close(error as Error);
    }
  }

  #complete(exchange: Exchange, response: ResponseParser): void {
    // Older nodes and a proxy's own errors echo no ID. Behind a proxy, they can share a connection with newer nodes.
    if (response.requestIds.some((id) => id !== exchange.requestId)) {
      this.abandon(new MisdeliveryError("the response to another request"));
      return;
    }
    this.#socket.unref();
    inNextBatch(() => {
      exchange.onResponse(response.status, response.text);
      inNextBatch(() => {
        this.#skipsHandshakeUntil = 0;
      });
    });
    this.#exchange = undefined;
    this.#parser = undefined;
    this.idleSince = performance.now();
    this.#skipsHandshakeUntil = this.idleSince + JUST_RESPONDED_MS;
    // After an early rejection, the body is still outstanding.
    if (response.isReusable && this.#isSent && this.#socket.writableLength === 0) this.#owner.onIdle(this);
    else this.close();
  }
}
