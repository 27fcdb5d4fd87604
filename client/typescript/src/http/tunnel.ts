import type { Socket } from "node:net";
import { unescape as percentDecode } from "node:querystring";
import { connectionError, fromUndici } from "./errors.js";
import { Client } from "./undici.js";

/** Asks the proxy at the other end of `socket` to connect it to `authority`, which is `HOST:PORT`. */
export function openTunnel(socket: Socket, proxy: URL, authority: string): Promise<void> {
  const headers = ["host", authority];
  if (proxy.username) {
    const credentials = Buffer.from(percentDecode(`${proxy.username}:${proxy.password}`));
    headers.push("proxy-authorization", `Basic ${credentials.toString("base64")}`);
  }
  const client = new Client(proxy.origin, {
    headersTimeout: 0,
    connect: (_, callback) =>
      socket.destroyed ? callback(connectionError("ECONNRESET"), null) : callback(null, socket),
  });
  return new Promise((resolve, reject) => {
    client.dispatch(
      { method: "CONNECT", path: authority, headers },
      {
        onConnect: () => {},
        onUpgrade: (status) => (status < 300 ? resolve() : reject(connectionError(`PROXY_STATUS_${status}`))),
        onError: (error) => reject(fromUndici(error)),
      },
    );
  });
}
