// The plugin resends, replaces or clears the cookie of an ended session, although a concurrent `regenerate` may have
// given the browser a new one. It passes a store no reply, but Fastify publishes each one before it runs the handler.
import { AsyncLocalStorage } from "node:async_hooks";
import { channel } from "node:diagnostics_channel";
import { isCookieOf, originalOf, type PluginSession, requestOf } from "./plugin.js";

type CookieWriter = (name: string, ...rest: unknown[]) => unknown;

interface Exchange {
  request: { session?: object | null; cookies?: Record<string, string | undefined> | null };
  reply: { setCookie: CookieWriter; clearCookie: CookieWriter };
}

interface Guard {
  id: string;
  appliesTo(session: object): boolean;
}

const handlerStart = channel("tracing:fastify.request.handler:start");
const exchanges = new WeakMap<object, Exchange>();
/** Guards the cookie of a request that has no session object yet. */
export const pendingGuard = new AsyncLocalStorage<Guard>();

export function watchReplies(): void {
  // All stores share one subscription.
  handlerStart.unsubscribe(onHandlerStart);
  handlerStart.subscribe(onHandlerStart);
}

/** Keeps the response from writing the session cookie, unless the request gets another session. */
export function leaveCookie(id: string, session: object): void {
  const exchange = exchanges.get(requestOf(session as PluginSession));
  if (exchange) applyGuard(exchange, { id, appliesTo: (current) => current === originalOf(session) });
}

function onHandlerStart(message: unknown): void {
  const exchange = message as Exchange;
  exchanges.set(exchange.request, exchange);
  const guard = pendingGuard.getStore();
  if (guard) applyGuard(exchange, guard);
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
