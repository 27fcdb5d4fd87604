// All that depends on the private state of @fastify/session.
//
// Its store interface cannot express a renewal: 11.1 does not name the old ID, and 11.2 allows one cookie per record,
// which two nodes cannot agree on. Neither lets a store choose the ID. If a version lacks this state, its own
// `regenerate` runs unchanged.
import { type Callback, notify, withHttpStatus } from "../store/callbacks.js";

export interface PluginSession {
  [key: string | symbol]: unknown;
  readonly sessionId: string;
  /** Since 11.2. */
  readonly sessionStoreId?: string;
}

export interface PluginRequest {
  session?: PluginSession | null;
  sessionStore?: PluginStore;
  cookies?: Record<string, string | undefined> | null;
}

export type SessionMethod = (this: PluginSession, ...args: unknown[]) => unknown;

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

export const storeIdOf = (session: PluginSession): string => session.sessionStoreId ?? session.sessionId;

/** Since 11.2, the ID can be the first item of an encoded array. */
function decodeCookie(value: string): string | undefined {
  const encoded = /@fastify\/session:v1\.([\w-]+)/.exec(value)?.[1];
  return encoded && Buffer.from(encoded, "base64url").toString();
}

/** Whether a cookie's value names this session. */
export function isCookieOf(id: string, value: string): boolean {
  return (decodeCookie(value) ?? value).includes(id);
}

/** Returns the text before a cookie's signature, which ends with the ID. */
export function prefixedIdIn(value: string): string {
  return decodeCookie(value)?.split('"')[1] ?? value.slice(0, value.lastIndexOf("."));
}

/** Reports the outcome as the plugin's methods do: to the callback in `args`, or else as a promise. */
export function settle(done: Promise<unknown>, args: unknown[]): unknown {
  const callback = args.find((arg) => typeof arg === "function") as Callback<unknown> | undefined;
  return callback ? notify(done, callback) : done.catch((error) => Promise.reject(withHttpStatus(error)));
}

/** Returns a `destroy` method that runs `end` first, so that the logout does not depend on what a wrapper forwards. */
export function destroyAfter(end: (session: PluginSession) => Promise<void>): SessionMethod {
  return function (...args) {
    const done = end(this).then(
      () => callPlugin(this, "destroy"),
      (error: unknown) => {
        // The plugin also drops the session after a failure.
        (requestOf(this) as PluginRequest).session = null;
        throw error;
      },
    );
    return settle(done, args);
  };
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
  // An application that copies the old session with `Object.assign` also copies its private state.
  const set = (): void => {};
  Object.defineProperties(session, {
    [keyOf(session, "sessionStore")]: { get: () => store, set },
    [keyOf(session, "sessionId")]: { get: id, set },
    [keyOf(session, "sessionStoreId")]: { get: id, set },
    // Every version reads this format.
    [keyOf(session, "encryptedSessionId")]: { get: () => sign(cookieId()), set },
  });
}
