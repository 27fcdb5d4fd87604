// Builds the kinds of requests that the client's methods share.
import * as encode from "./encode.js";
import type * as options from "./options.js";
import type { Call } from "./rpc.js";

export const SESSIONS = "/sojourn.session.v1.SessionService";
export const DIRECTORY = "/sojourn.directory.v1.DirectoryService";
export const ADOPTIONS = "/sojourn.directory.v1.AdoptionService";
export const ERASURES = "/sojourn.directory.v1.ErasureService";
export const TOKENS = "/sojourn.token.v1.TokenService";

export function createCall(given: options.CreateOptions): Call {
  const { changes, rest } = encode.changes(given);
  const { id, idleTimeoutMs, absoluteTimeoutMs, clampTimeouts, switchedAtMs, loginProof, ...write } = rest;
  // A repeat with a generated ID only leaves an unused session, but a repeated login would count toward the user's
  // session limit, and could evict a session that is in use.
  const isRepeatable = id === undefined ? !given.login : switchedAtMs !== undefined;
  const effect = isRepeatable ? "idempotent" : "non-idempotent";
  const fields = {
    adoptedSessionId: id,
    idleTimeoutMs,
    absoluteTimeoutMs,
    clampTimeouts,
    switchedAtMs,
    loginProof,
    changes,
  };
  return { ...sessionWrite("Create", effect, fields, write), sessionId: id, generatesId: id === undefined };
}

export function sessionWrite(
  method: string,
  effect: Call["effect"],
  fields: object,
  { causalToken, allowStale, ...rest }: options.WriteOptions & options.CausalOptions,
): Call {
  const write = encode.write(rest);
  const message = (token: string | undefined, keyPrefix = ""): object => {
    const idempotencyKey = keyPrefix + write.options.idempotencyKey;
    return { options: { causalToken: token, ...write.options, idempotencyKey }, ...fields };
  };
  // A caller's own key may already have been used in an earlier call.
  const marksAttempts = method === "Update" && rest.idempotencyKey === undefined;
  return { path: `${SESSIONS}/${method}`, effect, message, causalToken, allowStale, marksAttempts, ...write.delivery };
}

export function logoutWrite(
  path: string,
  effect: Call["effect"],
  fields: object,
  { wait, ...rest }: options.WriteOptions & options.WaitOptions,
): Call {
  const write = encode.write(rest, wait !== undefined);
  const message = (): object => ({ ...fields, wait: encode.wait(wait), options: write.options });
  return { path, effect, message, ...write.delivery };
}

export function receiptRead(
  service: string,
  fields: object,
  token: string,
  { wait, ...rest }: options.RequestOptions & options.WaitOptions,
): Call {
  const message = { ...fields, token: encode.token("token", token), wait: encode.wait(wait) };
  return { ...plainRead(`${service}/Receipt`, message, rest), waitsForReplicas: wait !== undefined };
}

export function plainRead(path: string, message: object, given: options.RequestOptions): Call {
  return { path, effect: "read", message: () => message, ...encode.delivery(given) };
}

export function tokenCall(
  method: string,
  effect: Call["effect"],
  fields: { idempotencyKey?: string },
  given: options.TokenOptions,
): Call {
  const { audience, lifetimeMs, keyThumbprint, certificateThumbprint, causalToken, allowStale, ...rest } = given;
  const claims = { audience, lifetimeMs, keyThumbprint, certificateThumbprint };
  const message = (token?: string): object => ({ ...fields, ...claims, causalToken: token });
  const delivery = encode.delivery(rest, false, fields.idempotencyKey);
  return { path: `${TOKENS}/${method}`, effect, message, causalToken, allowStale, ...delivery };
}
