// The plugin resends, replaces or clears the cookie of an ended session, although a concurrent `regenerate` may have
// given the browser a new one.
import { peekUser } from "../store/snapshot.js";
import type { Miss } from "./misses.js";
import { isCookieOf, originalOf, type PluginRequest, type PluginSession, requestOf } from "./plugin.js";

type CookieWriter = (name: string, ...rest: unknown[]) => unknown;

export interface Exchange {
  request: PluginRequest;
  reply: { setCookie: CookieWriter; clearCookie: CookieWriter };
}

interface Guard {
  id: string;
  appliesTo(session: object): boolean;
}

const exchanges = new WeakMap<object, Exchange>();

export function watchExchange(exchange: Exchange, miss: Miss | undefined): void {
  exchanges.set(exchange.request, exchange);
  if (miss?.cause !== "renewed") return;
  // The browser is getting a renewed cookie, which only a login may replace.
  const { user } = miss.repository.settings;
  applyGuard(exchange, { id: miss.id, appliesTo: (session) => peekUser(session, user) === undefined });
}

/** Keeps the response from writing the session cookie, unless the request gets another session. */
export function leaveCookie(id: string, session: object): void {
  const exchange = exchanges.get(requestOf(session as PluginSession));
  if (exchange) applyGuard(exchange, { id, appliesTo: (current) => current === originalOf(session) });
}

function applyGuard({ request, reply }: Exchange, { id, appliesTo }: Guard): void {
  for (const method of ["setCookie", "clearCookie"] as const) {
    const write = reply[method];
    reply[method] = (name, ...rest) => {
      const isGuarded = isCookieOf(id, request.cookies?.[name] ?? "") && request.session && appliesTo(request.session);
      return isGuarded ? reply : write.call(reply, name, ...rest);
    };
  }
}
