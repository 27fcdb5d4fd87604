// A real OpenID provider, and a browser that logs in and out at it.
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:https";
import { decodeJwt, exportJWK, generateKeyPair } from "jose";
import Provider from "oidc-provider";
import { data, urls } from "./cluster.mjs";

export const issuer = process.env.ISSUER;
const CLIENT_SECRET = "a client secret of at least 32 bytes";
// The browser stops at the redirect to this address, so nothing listens there.
const REDIRECT_URI = `${issuer}/application`;
// The provider sends `sid` only to clients that require it.
const CLIENTS = [
  { client_id: "shop", backchannel_logout_uri: logoutUrl("eu", "sso"), backchannel_logout_session_required: true },
  { client_id: "sub-only", backchannel_logout_uri: logoutUrl("eu", "sub-only") },
];

export function logoutUrl(region, name) {
  return `${urls[region]}/oidc/${name}/backchannel-logout`;
}

export async function generateKey(alg) {
  const { privateKey } = await generateKeyPair(alg, { extractable: true });
  return { ...(await exportJWK(privateKey)), kid: crypto.randomUUID(), alg, use: "sig" };
}

export class ProviderServer {
  /** The outcome of each back-channel request: "delivered", or an error message. */
  deliveries = [];
  /** Every logout token that the provider has sent. */
  logoutTokens = [];
  #handler;
  #server;

  async listen() {
    // The nodes trust this certificate through `ca_file`.
    const tls = { cert: readFileSync(`${data}/tls/eu-1.pem`), key: readFileSync(`${data}/tls/eu-1.key`) };
    this.#server = createServer(tls, (request, response) => this.#handler(request, response));
    await once(this.#server.listen(new URL(issuer).port, "127.0.0.1"), "listening");
  }

  close() {
    this.#server.close();
    this.#server.closeAllConnections();
  }

  /** Restarts the provider with these signing keys. It signs with the first, which must be for RS256. */
  useKeys(keys) {
    const provider = new Provider(issuer, {
      jwks: { keys },
      clients: CLIENTS.map((client) => ({ ...client, client_secret: CLIENT_SECRET, redirect_uris: [REDIRECT_URI] })),
      cookies: { keys: ["cookie key"] },
      features: { backchannelLogout: { enabled: true } },
      pkce: { required: () => false },
      // The default timeout of 2.5 seconds is too short for a loaded machine.
      httpOptions: () => ({ signal: AbortSignal.timeout(60_000) }),
    });
    const { issue } = provider.IdToken.prototype;
    const { logoutTokens } = this;
    provider.IdToken.prototype.issue = async function (options) {
      const token = await issue.call(this, options);
      if (options.use === "logout") logoutTokens.push(token);
      return token;
    };
    provider.on("backchannel.success", () => this.deliveries.push("delivered"));
    provider.on("backchannel.error", (_context, error) => this.deliveries.push(error.message));
    this.#handler = provider.callback();
  }
}

export class Browser {
  #cookies = new Map();
  idToken;

  /** Follows redirects until a page, or until the redirect back to the application. */
  async #open(url, form) {
    const cookie = [...this.#cookies.values()].join("; ");
    const method = form ? "POST" : "GET";
    const body = form && new URLSearchParams(form);
    const response = await fetch(url, { method, body, headers: { cookie }, redirect: "manual" });
    for (const [pair] of response.headers.getSetCookie().map((header) => header.split(";"))) {
      this.#cookies.set(pair.split("=")[0], pair);
    }
    const html = await response.text();
    assert.ok(response.status < 400, html);
    if (!response.headers.has("location")) return { url, html };
    const next = new URL(response.headers.get("location"), url);
    return next.href.startsWith(REDIRECT_URI) ? { url: next } : this.#open(next);
  }

  #submit({ url, html }, fields) {
    return this.#open(new URL(html.match(/action="([^"]+)"/)[1], url), fields);
  }

  /** Runs the authorization code flow, and returns the claims of the ID token. */
  async login(user, clientId) {
    const client = { client_id: clientId, redirect_uri: REDIRECT_URI };
    const query = new URLSearchParams({ ...client, response_type: "code", scope: "openid", nonce: "nonce" });
    const loginPage = await this.#open(`${issuer}/auth?${query}`);
    const consentPage = await this.#submit(loginPage, { prompt: "login", login: user, password: "any" });
    const { url } = await this.#submit(consentPage, { prompt: "consent" });
    const grant = { grant_type: "authorization_code", code: url.searchParams.get("code") };
    const response = await fetch(`${issuer}/token`, {
      method: "POST",
      headers: { authorization: `Basic ${btoa(`${clientId}:${encodeURIComponent(CLIENT_SECRET)}`)}` },
      body: new URLSearchParams({ ...grant, redirect_uri: REDIRECT_URI }),
    });
    this.idToken = (await response.json()).id_token;
    return decodeJwt(this.idToken);
  }

  /** Runs an RP-initiated logout. The provider responds after its back-channel requests have finished. */
  async logout() {
    const page = await this.#open(`${issuer}/session/end?id_token_hint=${this.idToken}`);
    await this.#submit(page, { xsrf: page.html.match(/name="xsrf" value="([^"]+)"/)[1], logout: "yes" });
  }
}
