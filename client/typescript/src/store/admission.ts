// A session in the previous store has seen no logout, unless its login proof shows otherwise.
import { createHash } from "node:crypto";
import { isDeepStrictEqual } from "node:util";
import type { Sojourn } from "../client.js";
import { isMalformedId } from "../error-mapping.js";
import { InvalidRequestError, NotYetError, SessionNotFoundError, SojournError } from "../errors.js";
import type { CheckPreviousSessionOptions, CreateOptions } from "../options.js";
import type { Session } from "../results.js";
import type { Snapshot } from "./snapshot.js";
import type { Stored, StoreSettings } from "./stored.js";
import type { UserSelector } from "./user.js";

const CLAIMS = ["oidc_sid", "oidc_sub", "oidc_iss"];

/** Returns what logouts find a session by. If its user is unreadable, only the other logouts apply. */
export function identityOf(snapshot: Snapshot, user: UserSelector): CheckPreviousSessionOptions {
  const claims = CLAIMS.map((name) => [name, snapshot.field(name)]).filter(([, value]) => value !== undefined);
  const set = Object.fromEntries(claims);
  try {
    const principal = snapshot.principal(user);
    return principal === undefined ? { set } : { set, login: { principal } };
  } catch {
    return { set };
  }
}

export function hasSameIdentity(one: Snapshot, other: Snapshot, user: UserSelector): boolean {
  return isDeepStrictEqual(identityOf(one, user), identityOf(other, user));
}

/** Fails with `SessionEndedError` if a logout covers the session. Otherwise, returns the proof for its renewal. */
export async function checkAdmission(
  { client, user }: Pick<StoreSettings, "client" | "user">,
  { id, snapshot, loginProof }: Stored,
): Promise<string> {
  const session = { ...identityOf(snapshot, user), loginProof };
  try {
    return await client.checkPreviousSession(id, session);
  } catch (error) {
    if (!isMalformedId(error)) throw error;
    // Such a session can never be adopted, but its user can still be logged out.
    return client.checkPreviousSession(createHash("sha256").update(id).digest("base64url"), session);
  }
}

/** Older nodes reject a proof as an unknown field. Omitting it is safe, because that only lets more logouts apply. */
export async function createOrAdopt(client: Sojourn, options: CreateOptions): Promise<Session> {
  try {
    return await client.create(options);
  } catch (error) {
    if (!(error instanceof InvalidRequestError && error.message.includes("`loginProof`"))) throw error;
    return client.create({ ...options, loginProof: undefined });
  }
}

/** Older nodes lack the adoption service. */
export function isUnsupported(error: unknown): boolean {
  return error instanceof SojournError && error.code === "unimplemented";
}

/** An expired session is also reported as not found, but its ID is taken. */
export function isUnknownId(error: unknown): boolean {
  return isMalformedId(error) || (error instanceof SessionNotFoundError && !error.metadata.id_taken_until_ms);
}

/** Also ignores that an unreachable region may know the ID. What it has takes effect on arrival. */
export function ignoreUnknown(error: unknown): undefined {
  if (!(error instanceof NotYetError || isUnknownId(error))) throw error;
  return undefined;
}
