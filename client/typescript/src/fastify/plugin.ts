// All that depends on the private state of @fastify/session.
//
// Its store interface cannot express a renewal: 11.1 does not name the old ID, and 11.2 allows one cookie per record,
// which two nodes cannot agree on. Neither lets a store choose the ID. If a version lacks this state, its own
// `regenerate` runs unchanged.
import type { Callback } from "../store/callbacks.js";

export interface PluginSession {
  [key: string | symbol]: unknown;
  readonly sessionId: string;
  /** Since 11.2. */
  readonly sessionStoreId?: string;
}

export interface PluginStore {
  get(id: string, callback: Callback<unknown>): void;
  set(id: string, session: object, callback: Callback): void;
  compareAndSet(id: string, generation: string, session: object, callback: Callback): void;
  destroy(id: string, callback: Callback): void;
}

const REQUIRED_STATE = ["sessionStore", "request", "sessionId", "encryptedSessionId", "cookieSignerKey"];

const succeed = (...args: unknown[]): void => (args.at(-1) as Callback)();
const NO_STORE: PluginStore = { get: succeed, set: succeed, compareAndSet: succeed, destroy: succeed };

function keyOf(session: object, name: string): symbol {
  return Object.getOwnPropertySymbols(session).find((key) => key.description === name) ?? Symbol();
}

/** Returns the store that the session saves to, or `undefined` if its private state is not as expected. */
export function storeOf(session: PluginSession): PluginStore | undefined {
  const names = session.sessionStoreId ? [...REQUIRED_STATE, "sessionStoreId"] : REQUIRED_STATE;
  const isKnown = names.every((name) => keyOf(session, name) in session);
  return isKnown ? (session[keyOf(session, "sessionStore")] as PluginStore) : undefined;
}

export function requestOf(session: PluginSession): { session: PluginSession } {
  return session[keyOf(session, "request")] as { session: PluginSession };
}

/** Returns the request's session if `session` is a wrapper's shallow copy of it, and otherwise `session`. */
export function originalOf(session: object): PluginSession {
  const copy = session as PluginSession;
  const current = requestOf(copy)?.session;
  // Each session that the plugin constructs has its own cookie object.
  return current && current.cookie === copy.cookie ? current : copy;
}

/** Whether a cookie's value names this session. Since 11.2, the ID can be part of an encoded array. */
export function isCookieOf(id: string, value: string): boolean {
  const encoded = /@fastify\/session:v1\.([\w-]+)/.exec(value)?.[1];
  return (encoded ? Buffer.from(encoded, "base64url").toString() : value).includes(id);
}

/** Calls the plugin's method, even if the session overrides it. */
export function callPlugin(session: PluginSession, method: string, ...args: unknown[]): unknown {
  return Object.getPrototypeOf(session)[method].apply(session, args);
}

let hasWarned = false;

/** Runs the plugin's own `regenerate`, which reaches the store as a logout and a new login. */
export function regenerateWithoutRenewal(session: PluginSession, args: unknown[]): unknown {
  const message =
    "regenerate() starts a new login, which a concurrent logout does not end. " +
    "Use @fastify/session 11, and no store wrapper that changes session IDs.";
  if (!hasWarned) process.emitWarning(message, "SojournWarning");
  hasWarned = true;
  return callPlugin(session, "regenerate", ...args);
}

/** Gives the request a new session that has the fields in `keys`, and returns it. Nothing is stored. */
export async function generate(old: PluginSession, keys: unknown): Promise<PluginSession> {
  const detached = Object.create(old, { [keyOf(old, "sessionStore")]: { value: NO_STORE } });
  await Object.getPrototypeOf(old).regenerate.call(detached, keys);
  return requestOf(old).session;
}

/** Makes the session use `store`, and ask for its ID. Without a `cookieId`, the response leaves the cookie as it is. */
export function redirect(
  session: PluginSession,
  store: PluginStore,
  id: () => string,
  cookieId: () => string | undefined,
): void {
  const signer = session[keyOf(session, "cookieSignerKey")] as { sign(value: string): string };
  const sign = (value?: string): string | undefined => value && signer.sign(value);
  Object.defineProperties(session, {
    [keyOf(session, "sessionStore")]: { value: store },
    [keyOf(session, "sessionId")]: { get: id },
    [keyOf(session, "sessionStoreId")]: { get: id },
    // Every version reads this format.
    [keyOf(session, "encryptedSessionId")]: { get: () => sign(cookieId()) },
  });
}
