// The plugin passes a store no request, but Fastify publishes each one before it runs the handler. That is also the
// place to restore the async context of the load, which a wrapper around the store may have lost.
import { channel } from "node:diagnostics_channel";
import { requestScope } from "../request-scope.js";
import { type Callback, notify } from "../store/callbacks.js";
import { type Exchange, watchExchange } from "./cookie-guard.js";
import { currentMiss, endUnresolved, missOf } from "./misses.js";
import { destroyAfter, type PluginStore, storeOf } from "./plugin.js";
import { type Visit, visitOf } from "./visit.js";

const handlerStart = channel("tracing:fastify.request.handler:start");
const unwrappedStores = new WeakSet<PluginStore>();

export function watchHandlers(store: PluginStore): void {
  unwrappedStores.add(store);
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
  const { session, sessionStore } = exchange.request;
  const miss = currentMiss.getStore();
  watchExchange(exchange, miss);
  if (miss && session && storeOf(session)) {
    Object.defineProperty(session, "destroy", { value: destroyAfter(() => endUnresolved(miss)), writable: true });
  }
  const visit = sessionStore && !unwrappedStores.has(sessionStore) && visitOf(exchange.request);
  if (visit) {
    Object.defineProperty(exchange.request, "sessionStore", {
      value: bindDestroy(sessionStore, visit),
      writable: true,
    });
  }
}

/** Applications destroy the old ID around a `regenerate`. Behind a wrapper, that could pass for another request's logout. */
function bindDestroy(wrapper: PluginStore, visit: Visit): PluginStore {
  const destroy = (id: string, callback: Callback): unknown => {
    const currentId = visit.resolveOwnId(id);
    if (!currentId) return wrapper.destroy(id, callback);
    // The wrapper's copy of a replaced session is already empty.
    const finish = (): unknown => (currentId === id ? wrapper.destroy(id, callback) : callback?.());
    const ending = visit.end(id);
    return callback ? notify(ending, (error) => (error ? callback(error) : finish())) : ending.then(finish, finish);
  };
  return new Proxy(Object.create(wrapper), {
    get(_, name) {
      const member = name === "destroy" ? destroy : Reflect.get(wrapper, name);
      // A wrapper's methods may use its private members.
      return typeof member === "function" ? member.bind(wrapper) : member;
    },
    set: (_, name, value) => Reflect.set(wrapper, name, value),
  });
}
