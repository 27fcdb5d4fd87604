// Validates the response to `GET /routes`.
import { findUrlProblem, isLoopback } from "../urls.js";

export interface ListedNode {
  id: string;
  url: URL;
}

export interface Routes {
  epoch: number;
  /** A node is `undefined` if the client must not use it. */
  nodes: (ListedNode | undefined)[];
  /** Each partition's replicas in order of preference, as indexes into `nodes`. */
  partitions: number[][];
}

/** `source` is the configured URL that returned `body`. Returns `undefined` if the body is malformed. */
export function parseRoutes(body: object | undefined, source: URL): Routes | undefined {
  const { epoch, nodes, partitions } = (body ?? {}) as Record<string, unknown>;
  if (typeof epoch !== "number" || !Array.isArray(nodes) || !Array.isArray(partitions)) return undefined;
  if (!partitions.every((replicas) => Array.isArray(replicas) && replicas.every(Number.isInteger))) return undefined;
  return { epoch, nodes: nodes.map((node) => parseNode(node, source)), partitions };
}

/** The API key must be as safe at the node's URL as at `source`, and a remote node's loopback is not ours. */
function parseNode(node: Record<string, unknown> | null, source: URL): ListedNode | undefined {
  const { id, url: address } = node ?? {};
  if (typeof id !== "string" || !/^[!-~]{1,256}$/.test(id)) return undefined;
  if (typeof address !== "string" || findUrlProblem(address)) return undefined;
  const url = new URL(address);
  const isAcceptable = url.protocol === source.protocol && (isLoopback(source) || !isLoopback(url));
  return isAcceptable ? { id, url } : undefined;
}
