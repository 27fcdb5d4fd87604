import { type CipherKey, createHmac, timingSafeEqual } from "node:crypto";
import type { Cookie } from "express-session";

/** Browsers drop cookies above 4,096 bytes. Tokens normally have a few dozen. */
const CAUSAL_TOKEN = /^[\w-]{2,2048}$/;
/** A session ID, its signature and a causal token, each in base64url. */
const INTERIM_VALUE = /^([\w-]+)\.([\w-]{43})\.([\w-]{2,2048})?$/;

/**
 * Stands in for the response towards express-session, which decides about the session cookie as usual.
 * Its `end` is never called, so it never saves.
 */
export class CookieRecorder {
  #cookie: string | undefined;

  /** Returns the `Set-Cookie` value that express-session would send now. Only the first call asks it. */
  record(): string | undefined {
    this.writeHead();
    return this.#cookie;
  }

  writeHead(): void {}

  getHeader(): void {}

  setHeader(_name: string, [cookie]: string[]): void {
    this.#cookie = cookie;
  }
}

/** Reads and writes the cookies that accompany the session cookie, and share its settings. */
export class CompanionCookies {
  readonly #header: string;
  readonly #name: string;
  readonly #secrets: readonly CipherKey[];

  constructor(header: string | undefined, sessionCookieName: string, secrets: readonly CipherKey[]) {
    this.#header = header ?? "";
    this.#name = sessionCookieName;
    this.#secrets = secrets;
  }

  get hasInterim(): boolean {
    return this.#read("interim") !== "";
  }

  readCausal(): string | undefined {
    const token = this.#read("causal");
    return CAUSAL_TOKEN.test(token) ? token : undefined;
  }

  /** The signature covers the ID in the session cookie, so the interim cookie is void once that is replaced. */
  readInterim(cookieId: string): { id: string; causalToken: string | undefined } | undefined {
    const [, encodedId, signature, causalToken] = INTERIM_VALUE.exec(this.#read("interim")) ?? [];
    if (!encodedId || !signature) return undefined;
    const id = Buffer.from(encodedId, "base64url").toString();
    const matches = (secret: CipherKey): boolean =>
      timingSafeEqual(Buffer.from(sign(secret, cookieId, id)), Buffer.from(signature));
    return this.#secrets.some(matches) ? { id, causalToken } : undefined;
  }

  setCausal(settings: Cookie, token: string, sessionCookie = ""): string {
    if (!CAUSAL_TOKEN.test(token)) return this.clear(settings, "causal");
    // Copying the session cookie's attributes is much cheaper than formatting them again.
    const start = sessionCookie.indexOf(";");
    return start < 0
      ? this.#serialize(settings, "causal", token)
      : `${this.#name}-causal=${token}${sessionCookie.slice(start)}`;
  }

  setInterim(settings: Cookie, cookieId: string, id: string, token = ""): string {
    const signature = sign(this.#secrets[0] as CipherKey, cookieId, id);
    const parts = [Buffer.from(id).toString("base64url"), signature, CAUSAL_TOKEN.test(token) ? token : ""];
    return this.#serialize(settings, "interim", parts.join("."));
  }

  clear(settings: Cookie, kind: "causal" | "interim"): string {
    // Max-Age takes precedence over Expires.
    return `${this.#serialize(settings, kind, "")}; Max-Age=0`;
  }

  #serialize(settings: Cookie, kind: string, value: string): string {
    const cookie = settings as Cookie & { serialize(name: string, value: string): string };
    return cookie.serialize(`${this.#name}-${kind}`, value);
  }

  #read(kind: string): string {
    const prefix = `${this.#name}-${kind}=`;
    if (!this.#header.includes(prefix)) return "";
    const pairs = this.#header.split(";").map((pair) => pair.trim());
    return pairs.find((pair) => pair.startsWith(prefix))?.slice(prefix.length) ?? "";
  }
}

function sign(secret: CipherKey, cookieId: string, id: string): string {
  return createHmac("sha256", secret)
    .update(`sojourn interim ${JSON.stringify([cookieId, id])}`)
    .digest("base64url");
}
