import { Addresses } from "./addresses.js";
import { Connection } from "./connection.js";
import { connectionError } from "./errors.js";
import { type Destination, Link } from "./link.js";

export interface Waiter {
  onConnection(connection: Connection): void;
  onError(cause: Error): void;
}

/**
 * Lends out the connections to one URL. Requests beyond the limit wait in order of arrival.
 *
 * undici's own pool can neither send two requests on the same connection, nor remove one from its queue.
 */
export class Pool {
  readonly addresses: Addresses;
  readonly #open = new Set<Connection>();
  readonly #waiting = new Set<Waiter>();
  /** The most recently used one is reused first, so that the others can time out. */
  #idle: Connection[] = [];

  constructor(
    readonly destination: Destination,
    readonly connectionsMax: number,
  ) {
    this.addresses = new Addresses(destination.url);
  }

  /** The requests that have a connection or wait for one. */
  get requestCount(): number {
    return this.#open.size - this.#idle.length + this.#waiting.size;
  }

  /** Returns `undefined` if all connections are in use. */
  take(): Connection | undefined {
    return this.#idle.pop() ?? this.#connect();
  }

  enqueue(waiter: Waiter): void {
    this.#waiting.add(waiter);
  }

  dequeue(waiter: Waiter): void {
    this.#waiting.delete(waiter);
  }

  release(connection: Connection): void {
    if (!connection.link.isReusable) {
      connection.close(connectionError("ECONNRESET"));
      return;
    }
    this.#idle.push(connection);
    this.#serveNext();
  }

  /** Closes a connection after a failure that other connections to its address would probably repeat. */
  abandon(connection: Connection, cause: Error): void {
    const { address } = connection.link;
    if (address !== undefined) this.addresses.markFailed(address);
    for (const idle of this.#idle) if (idle.link.address === address) idle.close(cause);
    connection.close(cause);
  }

  close(): void {
    const cause = connectionError("ECONNABORTED");
    for (const waiter of this.#waiting) waiter.onError(cause);
    this.#waiting.clear();
    for (const connection of this.#open) connection.close(cause);
  }

  #connect(): Connection | undefined {
    if (this.#open.size >= this.connectionsMax) return undefined;
    const link = new Link(this.destination, this.addresses);
    const connection = new Connection(this.destination.url, link, (closed) => this.#remove(closed));
    this.#open.add(connection);
    return connection;
  }

  #remove(connection: Connection): void {
    this.#open.delete(connection);
    this.#idle = this.#idle.filter((other) => other !== connection);
    this.#serveNext();
  }

  #serveNext(): void {
    const [next] = this.#waiting;
    const connection = next && this.take();
    if (!connection) return;
    this.#waiting.delete(next);
    next.onConnection(connection);
  }
}
