// A login that continues in another record escapes a `Revoke` of its old ID. Any replica can accept one until it learns
// that the ID was replaced. These checks therefore wait until all replicas know that, and then read all of them.
import type { Sojourn } from "../client.js";
import { isMalformedId } from "../error-mapping.js";
import {
  NotYetError,
  OutcomeUnknownError,
  PartialWriteError,
  SessionEndedError,
  SessionRotatedError,
  type SojournError,
  UnavailableError,
} from "../errors.js";

/** How long each step may wait for the other regions. */
const TIMEOUT_MS = 2_000;
export const ALL_REPLICAS = { consistency: "all", timeoutMs: TIMEOUT_MS } as const;

export async function canReachAllReplicas(client: Sojourn, id: string): Promise<boolean> {
  return !((await readRejection(client, id)) instanceof UnavailableError);
}

/** Returns the earliest reason of an ID that the caller has revoked, or `undefined` if a replica is unreachable. */
export async function confirmFirstReason(client: Sojourn, id: string, reason: string): Promise<string | undefined> {
  if (!(await client.revoke(id, { ...ALL_REPLICAS, reason }).catch(ignoreUnconfirmed))) return undefined;
  return (await readRejection(client, id))?.metadata.revoke_reason;
}

/** Whether all replicas reject the ID as replaced, and none has accepted a `Revoke` before that. */
export async function confirmRotation(client: Sojourn, id: string): Promise<boolean> {
  // The node does the waiting.
  return (await readRejection(client, id)) instanceof SessionRotatedError;
}

/** Makes the node fetch a session from all replicas. Returns a causal token, or fails like a load. */
export async function fetchFromAllReplicas(client: Sojourn, id: string): Promise<string | undefined> {
  try {
    return (await client.get(id, { ...ALL_REPLICAS, retryLookup: false })).causalToken;
  } catch (error) {
    if (isMalformedId(error)) return undefined;
    if (!(error instanceof UnavailableError)) throw error;
    throw new NotYetError({ code: "unavailable", reason: "NOT_YET", message: error.message, cause: error });
  }
}

export async function readRejection(client: Sojourn, id: string): Promise<SojournError | undefined> {
  try {
    await client.get(id, ALL_REPLICAS);
  } catch (error) {
    if (error instanceof UnavailableError || error instanceof SessionEndedError) return error;
    if (!isMalformedId(error)) throw error;
  }
  return undefined;
}

export function ignoreUnconfirmed(error: unknown): undefined {
  const kinds = [UnavailableError, PartialWriteError, OutcomeUnknownError, SessionEndedError];
  if (!kinds.some((kind) => error instanceof kind)) throw error;
  return undefined;
}
