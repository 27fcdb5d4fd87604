import type { Config } from "../config.js";
import { Endpoint } from "../endpoint.js";
import type { ListedNode } from "./routes.js";

const RECHECK_MS_MIN = 1_000;
const RECHECK_MS_MAX = 60_000;
/** A connection attempt delays the exit of the process, so this is short. */
const CHECK_TIMEOUT_MS = 1_000;
/** The codes of OpenSSL's and Node's certificate errors, such as `UNABLE_TO_VERIFY_LEAF_SIGNATURE`. */
const CERTIFICATE_ERROR = /CERT|SIGNATURE/;

/** A node from the routes. It gets requests, and the API key, only while a check has shown that it is the listed one. */
export class LearnedNode {
  /** Absent while the node is unverified. */
  verified: Endpoint | undefined;
  /** When the next check is due, if the node is unverified. */
  checkAt = 0;
  /** One for each host that the node's certificate may name. The one that worked last is first. */
  #endpoints: Endpoint[];
  readonly #id: string;
  #recheckMs = RECHECK_MS_MIN;

  /** Nodes behind a load balancer may share a certificate for its host, which is that of `source`. */
  constructor({ id, url }: ListedNode, source: URL, config: Config) {
    const hosts = new Set([url.hostname, source.hostname]);
    this.#id = id;
    this.#endpoints = [...hosts].map((certificateHost) => new Endpoint(url, config, { id, certificateHost }));
  }

  get isBusy(): boolean {
    return this.#endpoints.some((endpoint) => endpoint.isBusy);
  }

  get isResolving(): boolean {
    return this.#endpoints.some((endpoint) => endpoint.isResolving);
  }

  async check(): Promise<void> {
    for (const endpoint of this.#endpoints) {
      const { status, body, errorCode = "" } = await endpoint.fetch("/routes/node", CHECK_TIMEOUT_MS, "anonymous");
      if (CERTIFICATE_ERROR.test(errorCode)) continue;
      if (status !== 200 || (body as { id?: unknown } | undefined)?.id !== this.#id) break;
      this.#endpoints = [endpoint, ...this.#endpoints.filter((other) => other !== endpoint)];
      this.#recheckMs = RECHECK_MS_MIN;
      this.verified = endpoint;
      return;
    }
    this.#scheduleCheck();
  }

  /** Does nothing unless `endpoint` is this node's, so concurrent failures count once. */
  markFailed(endpoint: Endpoint): void {
    if (endpoint !== this.verified) return;
    this.verified = undefined;
    this.#scheduleCheck();
  }

  close(): void {
    for (const endpoint of this.#endpoints) endpoint.close();
  }

  #scheduleCheck(): void {
    this.checkAt = performance.now() + this.#recheckMs;
    this.#recheckMs = Math.min(2 * this.#recheckMs, RECHECK_MS_MAX);
  }
}
