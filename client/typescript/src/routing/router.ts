import type { Config } from "../config.js";
import type { Endpoint } from "../endpoint.js";
import { LearnedNode } from "./learned-node.js";
import { partitionOf } from "./partition.js";
import { type ListedNode, parseRoutes, type Routes } from "./routes.js";

const REPLICAS_TRIED_MAX = 2;
const FETCH_INTERVAL_MS_MIN = 1_000;
/** The age at which a table is refreshed, and the pause after a failed fetch. */
const REFRESH_INTERVAL_MS = 10_000;

/** Which nodes serve a request without forwarding it. A node that generates an ID picks one that it stores. */
export type Placement = { namespace: string; sessionId: string } | "any-node";

interface Table {
  epoch: number;
  fetchedAt: number;
  nodes: LearnedNode[];
  partitions: LearnedNode[][];
}

/**
 * Learns the region's nodes from the configured URLs, and picks the replicas of a session.
 *
 * It has no timers. Requests start the fetches and checks that are due, and never wait for them.
 */
export class Router {
  readonly #config: Config;
  readonly #configured: readonly Endpoint[];
  /** The table's nodes, and former ones that still had requests in flight. */
  readonly #known = new Map<string, LearnedNode>();
  #table: Table | undefined;
  #nextFetchAt = 0;
  #isChecking = false;
  #lastChecked: LearnedNode | undefined;
  #isClosed = false;

  constructor(config: Config, configured: readonly Endpoint[]) {
    this.#config = config;
    this.#configured = configured;
  }

  /** Returns the endpoints to try before the configured ones. */
  pick(placement: Placement | undefined): Endpoint[] {
    const table = this.#table;
    if (!table) return [];
    const now = performance.now();
    if (now - table.fetchedAt > REFRESH_INTERVAL_MS) this.#fetchIfDue();
    this.#checkIfDue(table, now);
    if (!placement || table.partitions.length === 0) return [];
    if (placement === "any-node") {
      const endpoints = verifiedEndpoints(table.nodes);
      return endpoints.splice(Math.floor(Math.random() * endpoints.length), 1);
    }
    const partition = partitionOf(placement.namespace, placement.sessionId, table.partitions.length);
    return verifiedEndpoints(table.partitions[partition] ?? []).slice(0, REPLICAS_TRIED_MAX);
  }

  /** Takes the epoch from a response. Only regions in which routing saves work report one. */
  noteEpoch(epoch: number): void {
    if (epoch > (this.#table?.epoch ?? -1)) this.#fetchIfDue();
  }

  markFailed(endpoint: Endpoint): void {
    for (const node of this.#known.values()) node.markFailed(endpoint);
  }

  close(): void {
    this.#isClosed = true;
    this.#table = undefined;
    for (const node of this.#known.values()) node.close();
  }

  #fetchIfDue(): void {
    if (performance.now() < this.#nextFetchAt) return;
    this.#nextFetchAt = Number.POSITIVE_INFINITY;
    void this.#fetch().then((hasSucceeded) => {
      this.#nextFetchAt = performance.now() + (hasSucceeded ? FETCH_INTERVAL_MS_MIN : REFRESH_INTERVAL_MS);
    });
  }

  /** Learned nodes are never asked, so that the configured URLs decide the region, also after a failback. */
  async #fetch(): Promise<boolean> {
    for (const source of this.#configured) {
      if (this.#isClosed) break;
      const { status, body } = await source.fetch("/routes", this.#config.attemptTimeoutMs, "authenticated");
      if (status === undefined || status >= 500) continue;
      if (status === 429 || this.#isClosed) break;
      const routes = status === 200 ? parseRoutes(body, source.url) : undefined;
      this.#table = routes && this.#toTable(routes, source.url);
      this.#forgetUnlisted();
      return routes !== undefined;
    }
    return false;
  }

  #toTable({ epoch, nodes: listed, partitions }: Routes, source: URL): Table {
    const nodes = listed.map((node) => node && this.#learn(node, source));
    return {
      epoch,
      fetchedAt: performance.now(),
      nodes: nodes.filter((node) => node !== undefined),
      partitions: partitions.map((replicas) => replicas.flatMap((index) => nodes[index] ?? [])),
    };
  }

  #learn(listed: ListedNode, source: URL): LearnedNode {
    const key = `${listed.id} ${listed.url.origin}`;
    const node = this.#known.get(key) ?? new LearnedNode(listed, source, this.#config);
    this.#known.set(key, node);
    return node;
  }

  #forgetUnlisted(): void {
    for (const [key, node] of this.#known) {
      if (node.isBusy || this.#table?.nodes.includes(node)) continue;
      node.close();
      this.#known.delete(key);
    }
  }

  /** Checks one node at a time. Slow DNS lookups would otherwise take the threads that the application's need. */
  #checkIfDue({ nodes }: Table, now: number): void {
    if (this.#isChecking || this.#lastChecked?.isResolving) return;
    let next: LearnedNode | undefined;
    for (const node of nodes) if (!node.verified && node.checkAt < (next?.checkAt ?? now)) next = node;
    if (!next) return;
    this.#isChecking = true;
    this.#lastChecked = next;
    void next.check().then(() => {
      this.#isChecking = false;
    });
  }
}

function verifiedEndpoints(nodes: readonly LearnedNode[]): Endpoint[] {
  return nodes.map(({ verified }) => verified).filter((endpoint) => endpoint !== undefined);
}
