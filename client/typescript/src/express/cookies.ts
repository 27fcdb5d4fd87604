import type { IncomingMessage, ServerResponse } from "node:http";
import type { Cookie } from "express-session";

const CAUSAL_SUFFIX = "-causal";
/** Browsers drop cookies above 4,096 bytes. Tokens normally have a few dozen. */
const CAUSAL_TOKEN = /^[\w-]{2,2048}$/;

/** What a response's cookies depend on. */
export interface CookiePlan {
  /** False if the session was not stored or has ended, so that its ID must not replace the browser's cookie. */
  isSessionLive: boolean;
  /** A token that the browser does not have yet, and the session cookie whose settings it shares. */
  causal: { token: string; cookie: Cookie } | undefined;
}

/** Returns the token in the causal cookie, unless it is absent or not base64url. */
export function readCausalCookie(request: IncomingMessage, sessionCookieName: string): string | undefined {
  const prefix = `${sessionCookieName}${CAUSAL_SUFFIX}=`;
  const pairs = (request.headers.cookie ?? "").split(";").map((pair) => pair.trim());
  const token = pairs.find((pair) => pair.startsWith(prefix))?.slice(prefix.length);
  return token !== undefined && CAUSAL_TOKEN.test(token) ? token : undefined;
}

/** Adjusts `Set-Cookie` just before the headers are written, after express-session has added its cookie. */
export function hookCookies(response: ServerResponse, name: string, source: { finishCookies(): CookiePlan }): void {
  const writeHead = response.writeHead;
  response.writeHead = function (this: ServerResponse, ...args: unknown[]) {
    const { isSessionLive, causal } = source.finishCookies();
    const present = [this.getHeader("set-cookie") ?? []].flat().map(String);
    // The signed prefix leaves a cookie from `res.clearCookie` in place.
    const cookies = present.filter((cookie) => isSessionLive || !cookie.startsWith(`${name}=s%3A`));
    if (causal && CAUSAL_TOKEN.test(causal.token)) {
      const cookie = causal.cookie as Cookie & { serialize(name: string, value: string): string };
      cookies.push(cookie.serialize(`${name}${CAUSAL_SUFFIX}`, causal.token));
    }
    if (cookies.length > 0) this.setHeader("Set-Cookie", cookies);
    else if (present.length > 0) this.removeHeader("Set-Cookie");
    return Reflect.apply(writeHead, this, args);
  };
}
