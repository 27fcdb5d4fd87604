// Connects a logout to the web request whose handler sends it. A framework's store provides the scope.
import { AsyncLocalStorage } from "node:async_hooks";
import { isSessionUndetermined } from "./error-mapping.js";
import { InvalidRequestError, SessionEndedError } from "./errors.js";

export interface RequestScope {
  /** Returns the ID to keep if `id` names the request's own session. */
  resolveOwnId(id: string): string | undefined;
  /** Calls `send`, which logs out `principal`, or the whole namespace if that is undefined. */
  observeLogout<Result>(principal: string | undefined, send: () => Promise<Result>): Promise<Result>;
}

export const requestScope = new AsyncLocalStorage<RequestScope>();

/** Sends a logout of a user or a namespace. `send` gets the ID to keep, if any. */
export async function sendLogout<Result>(
  { principal, keep }: { principal?: string; keep?: string },
  send: (keep?: string) => Promise<Result>,
): Promise<Result> {
  const scope = requestScope.getStore();
  if (!scope) return send(keep);
  const ownId = keep && scope.resolveOwnId(keep);
  if (!ownId) return scope.observeLogout(principal, () => send(keep));
  try {
    return await send(ownId);
  } catch (error) {
    if (!isKeepRejected(error)) throw error;
    // The request's own ID is not mistyped. Whoever has a copy of the cookie must not be able to block the logout.
    return send();
  }
}

function isKeepRejected(error: unknown): boolean {
  if (error instanceof InvalidRequestError) return /session_id$/.test(error.metadata.field ?? "");
  return error instanceof SessionEndedError || isSessionUndetermined(error);
}
