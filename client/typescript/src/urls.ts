import { isIPv4 } from "node:net";

/** Returns why the client must not send requests to `address`. That never quotes it, as it may contain a secret. */
export function findUrlProblem(address: string): string | undefined {
  const url = URL.canParse(address) ? new URL(address) : undefined;
  if (!url || !["http:", "https:"].includes(url.protocol) || url.href !== `${url.origin}/`) {
    return "a URL must have the form https://HOST:PORT, without credentials, a path or a query";
  }
  if (url.protocol === "http:" && !isLoopback(url)) {
    return "http:// is allowed only for loopback hosts, because it exposes the API key; use https://";
  }
  return undefined;
}

export function isLoopback({ hostname }: URL): boolean {
  return hostname === "localhost" || hostname === "[::1]" || (isIPv4(hostname) && hostname.startsWith("127."));
}
