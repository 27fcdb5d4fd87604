import type { RequestHandler } from "express";
import session from "express-session";
import { Sojourn } from "../client";
import { UnavailableError, UsageError } from "../errors";
import { checkInteger, rejectUnknownOptions } from "../validation";
import { hookCookies, readCausalCookie } from "./cookies";
import { saveBeforeHeaders } from "./response-hold";
import { RequestStore, type StoreSettings } from "./store";
import { defaultUser, type UserSelector } from "./user";

export type { UserSelector } from "./user";

/** The highest absolute timeout that a node can allow. Nodes clamp it to the namespace's limit. */
const ABSOLUTE_TIMEOUT_MS_MAX = 100 * 24 * 60 * 60 * 1000;

/** The options of `express-session` without `store`, and three for Sojourn. */
export interface SojournSessionOptions extends Omit<session.SessionOptions, "store" | "resave"> {
  /** Default: a client that is configured from the environment. */
  client?: Sojourn;
  /** Returns the logged-in user's ID. Default: `passport.user`, `user` or `userId`, or the `id` of that object. */
  user?: UserSelector;
  /** The maximum lifetime of a session. Default: the longest that the namespace allows. */
  absoluteTimeoutMs?: number;
  /** Only `false` is supported, because rewriting unchanged fields would overwrite concurrent changes. */
  resave?: false;
}

/** Returns `express-session` middleware that stores sessions in Sojourn. `saveUninitialized` defaults to `false`. */
export function sojournSession(options: SojournSessionOptions): RequestHandler {
  const {
    client = new Sojourn(),
    user = defaultUser,
    absoluteTimeoutMs = ABSOLUTE_TIMEOUT_MS_MAX,
    name = "connect.sid",
    rolling = false,
    saveUninitialized = false,
    resave = false,
    cookie,
    genid,
    proxy,
    secret,
    unset,
    ...rest
  } = options;
  rejectUnknownOptions(rest);
  if (resave) throw new UsageError("resave is not supported, because it would overwrite concurrent changes");
  if (typeof user !== "function") throw new UsageError("user must be a function that returns the user's ID");
  const sessionOptions = { name, rolling, saveUninitialized, resave, cookie, genid, proxy, secret, unset };
  const settings: StoreSettings = {
    client,
    user,
    secret: Array.isArray(secret) ? secret[0] : secret,
    absoluteTimeoutMs: checkInteger("absoluteTimeoutMs", absoluteTimeoutMs, 1, ABSOLUTE_TIMEOUT_MS_MAX),
    rolling,
    saveUninitialized,
    destroyIfUnset: unset === "destroy",
  };
  // Let express-session reject invalid options at startup, instead of at the first request.
  session({ ...sessionOptions, store: Object.create(session.Store.prototype) });

  return (request, response, next) => {
    if (request.session) return next();
    // express-session does not pass the request to its store, so each request gets its own store and middleware.
    const store = new RequestStore(settings, request, readCausalCookie(request, name));
    // The hook that is installed last runs first. The order is: save, express-session's cookie, our cookies.
    hookCookies(response, name, store);
    const proceed = (error?: unknown): void => next(withHttpStatus(error));
    // WebSocket servers pass a stub in place of a response, which cannot be held.
    let needsHold = "getHeaders" in response;
    session({ ...sessionOptions, store })(request, response, (error?: unknown) => {
      if (needsHold && request.session) saveBeforeHeaders(response, store, proceed);
      needsHold = false;
      proceed(error);
    });
  };
}

/** Express responds with an error's `status`. */
function withHttpStatus(error: unknown): unknown {
  return error instanceof UnavailableError ? Object.assign(error, { status: 503 }) : error;
}
