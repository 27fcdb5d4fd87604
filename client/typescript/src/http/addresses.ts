import dns from "node:dns";
import { isIP, type LookupFunction } from "node:net";

/** Resolves a host name, and puts the addresses that failed last. Node.js only skips those that do not connect. */
export class Addresses {
  /** The most recent failure is last. */
  #failed: string[] = [];
  mayBeSeveral: boolean;
  /** Lookups cannot be canceled, so they may outlast their connections. */
  pendingLookups = 0;

  constructor({ hostname }: URL) {
    // A URL has its IPv6 address in brackets.
    this.mayBeSeveral = !isIP(hostname) && !hostname.startsWith("[");
  }

  /** Returns the `lookup` option for a socket, which reports the address that the socket tries first. */
  lookup(onResolved: (address: string | undefined) => void): LookupFunction {
    return (host, options, callback) => {
      this.pendingLookups += 1;
      dns.lookup(host, { ...options, all: true }, (error, resolved) => {
        this.pendingLookups -= 1;
        if (error) return callback(error, []);
        this.mayBeSeveral = resolved.length > 1;
        this.#failed = this.#failed.filter((failed) => resolved.some(({ address }) => address === failed));
        const ordered = resolved.toSorted((a, b) => this.#failed.indexOf(a.address) - this.#failed.indexOf(b.address));
        const [first] = ordered;
        onResolved(first?.address);
        if (options.all || !first) callback(null, ordered);
        else callback(null, first.address, first.family);
      });
    };
  }

  markFailed(address: string): void {
    this.#failed = [...this.#failed.filter((other) => other !== address), address];
  }
}
