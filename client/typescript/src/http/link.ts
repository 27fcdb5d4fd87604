import { once } from "node:events";
import net from "node:net";
import tls from "node:tls";
import type { Addresses } from "./addresses.js";
import { connectionError } from "./errors.js";
import { openTunnel } from "./tunnel.js";

export interface Destination {
  url: URL;
  /** The host that the server's certificate must name. */
  certificateHost: string;
  ca: string | Buffer | undefined;
  proxy: URL | undefined;
}

/** The socket of one connection: TCP, then a proxy's tunnel and TLS if they apply. */
export class Link {
  /** The IP address that the socket is connected to, or tries first. */
  address: string | undefined;
  readonly #destination: Destination;
  #socket: net.Socket;
  #hasStarted = false;

  constructor(
    destination: Destination,
    readonly addresses: Addresses,
  ) {
    this.#destination = destination;
    this.#socket = new net.Socket();
  }

  /** False once the socket is closed, or if a response has overtaken the rest of its request. */
  get isReusable(): boolean {
    return !this.#socket.destroyed && this.#socket.writableLength === 0;
  }

  /** Succeeds at most once. undici repeats some interrupted requests on a new socket, so it must not get one. */
  async open(): Promise<net.Socket> {
    if (this.#hasStarted) throw connectionError("ECONNRESET");
    this.#hasStarted = true;
    const { url, certificateHost, ca, proxy } = this.#destination;
    const dialed = proxy ?? url;
    const lookup = this.addresses.lookup((address) => {
      this.address = address;
    });
    const socket = this.#socket.on("error", ignore);
    await once(socket.connect({ host: bare(dialed.hostname), port: portOf(dialed), lookup }), "connect");
    this.address = socket.setNoDelay().remoteAddress;
    if (proxy) await openTunnel(socket, proxy, `${url.hostname}:${portOf(url)}`);
    if (url.protocol === "http:") return socket;

    const host = bare(certificateHost);
    this.#socket = tls.connect({
      socket,
      ca,
      servername: net.isIP(host) ? undefined : host,
      // On an existing socket, Bun ignores the `host` option, and would check an IP address as `localhost`.
      checkServerIdentity: (_, certificate) => tls.checkServerIdentity(host, certificate),
    });
    await once(this.#socket.on("error", ignore), "secureConnect");
    return this.#socket;
  }

  keepProcessAlive(shouldKeep: boolean): void {
    if (shouldKeep) this.#socket.ref();
    else this.#socket.unref();
  }

  close(): void {
    this.#socket.destroy();
  }
}

/** Errors reach the step that is waiting. This covers the gaps between the steps. */
function ignore(): void {}

function portOf({ port, protocol }: URL): number {
  return Number(port || (protocol === "https:" ? 443 : 80));
}

/** A URL has its IPv6 address in brackets. */
function bare(hostname: string): string {
  return hostname.replace(/^\[|\]$/g, "");
}
