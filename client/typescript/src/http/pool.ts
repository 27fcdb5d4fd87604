import type { Config } from "../config.js";
import { Addresses } from "./addresses.js";
import { Connection, type ConnectionOwner, connectionError, type Exchange } from "./connection.js";

const IDLE_TIMEOUT_MS = 20_000;
const SWEEP_INTERVAL_MS = 5_000;

/** The connections to one URL. Requests beyond the limit wait in order of arrival. */
export class Pool implements ConnectionOwner {
  readonly addresses: Addresses;
  readonly #url: URL;
  readonly #config: Config;
  readonly #open = new Set<Connection>();
  readonly #waiting = new Set<Exchange>();
  /** The most recently used one is reused first, so that the others can time out. */
  #idle: Connection[] = [];
  #sweeper: NodeJS.Timeout | undefined;

  constructor(url: URL, config: Config) {
    this.addresses = new Addresses(url);
    this.#url = url;
    this.#config = config;
  }

  send(exchange: Exchange): void {
    const connection = this.#idle.pop() ?? this.#connect();
    if (connection) connection.send(exchange);
    else this.#waiting.add(exchange);
  }

  cancel(exchange: Exchange): void {
    this.#waiting.delete(exchange);
  }

  close(): void {
    for (const exchange of this.#waiting) exchange.onError(connectionError("ECONNABORTED"), false);
    this.#waiting.clear();
    for (const connection of this.#open) connection.close();
  }

  onIdle(connection: Connection): void {
    this.#idle.push(connection);
    this.#sendNext();
  }

  onAddressFailed(address: string): void {
    this.addresses.markFailed(address);
    for (const connection of this.#idle) if (connection.address === address) connection.close();
  }

  onClosed(connection: Connection): void {
    this.#open.delete(connection);
    this.#idle = this.#idle.filter((other) => other !== connection);
    if (this.#open.size === 0) clearInterval(this.#sweeper);
    this.#sendNext();
  }

  #sendNext(): void {
    const [next] = this.#waiting;
    if (!next) return;
    this.#waiting.delete(next);
    this.send(next);
  }

  #connect(): Connection | undefined {
    if (this.#open.size >= this.#config.connectionsMax) return undefined;
    const connection = new Connection(this.#url, this.#config.ca, this);
    if (this.#open.size === 0) this.#sweeper = setInterval(() => this.#sweep(), SWEEP_INTERVAL_MS).unref();
    this.#open.add(connection);
    return connection;
  }

  #sweep(): void {
    const cutoff = performance.now() - IDLE_TIMEOUT_MS;
    for (const connection of this.#idle) if ((connection.idleSince ?? 0) < cutoff) connection.close();
  }
}
