import type { RequestHandler, Response } from "express";
import session from "express-session";
import { UsageError } from "../errors.js";
import { requestScope } from "../request-scope.js";
import { withHttpStatus } from "../store/callbacks.js";
import { openRepository, type StoreOptions } from "../store/options.js";
import { PROOF_FIELD } from "../store/previous-store.js";
import { type SweepOptions, type SweepResult, sweep } from "../store/sweep.js";
import { saveBeforeHeaders } from "./response-hold.js";
import { type MiddlewareSettings, RequestStore } from "./store.js";

export type { PreviousOptions } from "../store/previous-store.js";
export type { SweepOptions, SweepResult };

/** Returns the logged-in user's ID from a session's fields as they are stored, or nothing if nobody is logged in. */
export type UserSelector = (fields: Partial<session.SessionData> & Record<string, unknown>) => unknown;

/** The options of `express-session` without `store`, and those for Sojourn. */
export interface SojournSessionOptions
  extends Omit<session.SessionOptions, "store" | "resave">,
    StoreOptions<UserSelector> {
  /** Only `false` is supported, because rewriting unchanged fields would overwrite concurrent changes. */
  resave?: false;
}

/** Returns `express-session` middleware that stores sessions in Sojourn. `saveUninitialized` defaults to `false`. */
export function sojournSession(options: SojournSessionOptions): RequestHandler {
  const {
    name = "connect.sid",
    rolling = false,
    saveUninitialized = false,
    resave = false,
    cookie,
    genid,
    proxy,
    secret,
    unset,
    ...storeOptions
  } = options;
  if (resave) throw new UsageError("resave is not supported, because it would overwrite concurrent changes");
  const settings: MiddlewareSettings = {
    repository: openRepository(storeOptions, { isFieldName }),
    name,
    secrets: secret ? [secret].flat() : undefined,
    saveUninitialized,
    destroyIfUnset: unset === "destroy",
  };
  const middlewareFor = (store: session.Store): RequestHandler =>
    session({ name, rolling, saveUninitialized, resave, cookie, genid, proxy, secret, unset, store });
  // Let express-session reject invalid options at startup, instead of at the first request.
  middlewareFor(Object.create(session.Store.prototype));

  return (request, response, next) => {
    if (request.session) return next();
    // express-session does not pass the request to its store, so each request gets its own store and middleware.
    const store = new RequestStore(settings, request);
    middlewareFor(store)(request, store.recorder as unknown as Response, (error?: unknown) => {
      if (!error && request.session) {
        store.begin();
        saveBeforeHeaders(response, store, (failure) => next(withHttpStatus(failure)));
      }
      requestScope.run(store, () => next(error));
    });
  };
}

/**
 * Prepares a rollback: deletes the previous store's copies of sessions that have ended or moved to Sojourn, which the
 * old code would serve again. It adopts nothing, and is safe to repeat.
 */
export function sweepPreviousStore(options: SweepOptions<UserSelector>): Promise<SweepResult> {
  return sweep(options);
}

/** express-session drops the names that `req.session` already has. Older packages adopt the proof like a field. */
function isFieldName(name: string): boolean {
  return name !== "id" && name !== "req" && name !== PROOF_FIELD && !(name in session.Session.prototype);
}
