import { UsageError } from "./errors.js";
import { findUrlProblem } from "./urls.js";
import { checkInteger, rejectUnknownOptions } from "./validation.js";

export interface ClientOptions {
  /** The URL of a node's HTTP port, or several separated by commas. Default: `SOJOURN_URL`. */
  url?: string;
  /** Several URLs in order of preference, instead of `url`. */
  urls?: readonly string[];
  /** Default: `SOJOURN_API_KEY`. */
  apiKey?: string;
  /** Default: `SOJOURN_NAMESPACE`, or else `default`. */
  namespace?: string;
  /** The PEM certificates to trust instead of Node's built-in CAs. */
  ca?: string | Buffer;
  /** An `http://` proxy that tunnels the connections to `https://` URLs. Default: `SOJOURN_PROXY`. */
  proxy?: string;
  /** Whether to send requests directly to replicas that are reachable. Default: true, unless `SOJOURN_ROUTING=off`. */
  routing?: boolean;
  /** The deadline of a request, including all retries. Default: 5,000. */
  timeoutMs?: number;
  /** How long a node may be silent before failover. It doubles after all nodes were tried. Default: 1,000. */
  attemptTimeoutMs?: number;
  /** How many times a request may try each node. Default: 5. */
  attemptsPerNodeMax?: number;
  /** The connection limit per node. Further requests wait for a connection. Default: 128. */
  connectionsMax?: number;
  /** For how many sessions the client remembers a causal token. 0 disables this. Default: 10,000. */
  causalSessionsMax?: number;
}

export interface Config extends Required<Omit<ClientOptions, "url" | "urls" | "ca" | "proxy">> {
  urls: URL[];
  ca: ClientOptions["ca"];
  proxy: URL | undefined;
}

/** The default of the node's `api.call_timeout_max_ms`. */
export const TIMEOUT_MS_MAX = 60_000;

export function resolveConfig(options: ClientOptions): Config {
  const {
    url,
    urls,
    apiKey = process.env.SOJOURN_API_KEY,
    namespace = process.env.SOJOURN_NAMESPACE || "default",
    ca,
    proxy = process.env.SOJOURN_PROXY,
    routing,
    timeoutMs = 5_000,
    attemptTimeoutMs = 1_000,
    attemptsPerNodeMax = 5,
    connectionsMax = 128,
    causalSessionsMax = 10_000,
    ...rest
  } = options;
  rejectUnknownOptions(rest);
  if (url !== undefined && urls !== undefined) throw new UsageError("set either url or urls, not both");
  const addresses = urls ?? (url ?? process.env.SOJOURN_URL ?? "").split(",").filter((part) => part.trim() !== "");
  if (addresses.length === 0) throw new UsageError("set the url option or SOJOURN_URL");
  return {
    urls: addresses.map(parseUrl),
    apiKey: parseApiKey(apiKey),
    namespace,
    ca,
    proxy: proxy ? parseProxy(proxy) : undefined,
    routing: parseRouting(routing),
    timeoutMs: checkInteger("timeoutMs", timeoutMs, 1, TIMEOUT_MS_MAX),
    attemptTimeoutMs: checkInteger("attemptTimeoutMs", attemptTimeoutMs, 1, TIMEOUT_MS_MAX),
    attemptsPerNodeMax: checkInteger("attemptsPerNodeMax", attemptsPerNodeMax, 1, 100),
    connectionsMax: checkInteger("connectionsMax", connectionsMax, 1, 10_000),
    causalSessionsMax: checkInteger("causalSessionsMax", causalSessionsMax, 0, 1_000_000),
  };
}

function parseUrl(address: string): URL {
  const problem = findUrlProblem(address);
  if (problem) throw new UsageError(problem);
  return new URL(address);
}

function parseProxy(address: string): URL {
  const url = URL.canParse(address) ? new URL(address) : undefined;
  if (url?.protocol === "http:" && url.pathname + url.search + url.hash === "/") return url;
  throw new UsageError("the proxy must have the form http://HOST:PORT, or http://USER:PASSWORD@HOST:PORT");
}

function parseRouting(routing: unknown): boolean {
  if (typeof routing === "boolean") return routing;
  if (routing !== undefined) throw new UsageError("routing must be true or false");
  const setting = process.env.SOJOURN_ROUTING || "on";
  if (setting !== "on" && setting !== "off") throw new UsageError("SOJOURN_ROUTING must be on or off");
  return setting === "on";
}

function parseApiKey(apiKey: string | undefined): string {
  const key = apiKey?.trim();
  if (!key) throw new UsageError("set the apiKey option or SOJOURN_API_KEY");
  if (!/^[!-~]+$/.test(key)) throw new UsageError("the API key must consist of visible ASCII characters");
  return key;
}
