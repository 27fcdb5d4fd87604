// The plugin passes a store no request, but Fastify publishes each one before it runs the handler. That is also the
// place to restore the async context of the load, which a wrapper around the store may have lost.
import { channel } from "node:diagnostics_channel";
import { requestScope } from "../request-scope.js";
import { type Exchange, watchExchange } from "./cookie-guard.js";
import { currentMiss, endUnresolved, missOf } from "./misses.js";
import { destroyAfter, storeOf } from "./plugin.js";
import { visitOf } from "./visit.js";

const handlerStart = channel("tracing:fastify.request.handler:start");

export function watchHandlers(): void {
  // All stores share one subscription.
  handlerStart.unsubscribe(onHandlerStart);
  handlerStart.subscribe(onHandlerStart);
  handlerStart.bindStore(requestScope, (message) => visitOf((message as Exchange).request) ?? requestScope.getStore());
  handlerStart.bindStore(currentMiss, (message) => {
    const { request } = message as Exchange;
    return visitOf(request) ? undefined : missOf(request);
  });
}

function onHandlerStart(message: unknown): void {
  const exchange = message as Exchange;
  const { session } = exchange.request;
  const miss = currentMiss.getStore();
  watchExchange(exchange, miss);
  if (miss && session && storeOf(session)) {
    Object.defineProperty(session, "destroy", { value: destroyAfter(() => endUnresolved(miss)), writable: true });
  }
}
