// When a double click reaches one replica, only the first request can rotate the ID. The second must not learn the new
// one, but the browser may keep only its response. It therefore gets a *sibling*: a session with its own record.
import type { Sojourn } from "../client.js";
import { SessionRotatedError, UnavailableError } from "../errors.js";
import { ignoreEnded, listRef, siblingTag } from "../renewal.js";
import type { Session } from "../results.js";
import { createOrAdopt } from "./admission.js";
import type { Snapshot } from "./snapshot.js";
import { type Renewal, type Stored, toLogin, toStored } from "./stored.js";

/** How long the response may wait for the other regions. */
const CONFIRMATION_TIMEOUT_MS = 2_000;

/** Returns `undefined` unless it is certain that no logout has covered the login that the request loaded. */
export async function createSibling(
  client: Sojourn,
  { previous, principal, userAgent }: Renewal,
  id: string,
  current: Snapshot,
): Promise<Stored | undefined> {
  const original = previous.session as Session;
  const { sessionsMax } = await client.getPolicy();
  // A sibling must not evict the original, or another device.
  if (sessionsMax && (await client.listSessions(principal)).length >= sessionsMax) return undefined;
  // As an adoption, it keeps the absolute deadline, and even a global logout that kept the original ends it.
  const sibling = await createOrAdopt(client, {
    id,
    set: current.attributes(),
    login: toLogin(principal, userAgent, siblingTag(original)),
    idleTimeoutMs: current.idleTimeoutMs,
    absoluteTimeoutMs: original.absoluteDeadlineMs - original.createdAtMs,
    clampTimeouts: true,
    switchedAtMs: original.createdAtMs,
    loginProof: previous.renewalProof,
  });
  // This creates and then reads, and a logout under the old ID revokes and then lists, so one of them sees the other.
  if (await isLiveEverywhere(client, original, principal)) return toStored(sibling, current);
  await client.revoke(id, { reason: "replaced" });
  return undefined;
}

async function isLiveEverywhere(client: Sojourn, original: Session, principal: string): Promise<boolean> {
  try {
    await client.get(original.id, { consistency: "all", timeoutMs: CONFIRMATION_TIMEOUT_MS });
  } catch (error) {
    if (error instanceof UnavailableError) return false;
    ignoreEnded(error);
    if (!(error instanceof SessionRotatedError)) return false;
  }
  // A node rejects a replaced ID before it looks at the user, or at logouts that have left no tombstone yet.
  return (await client.listSessions(principal)).some(({ ref }) => ref === listRef(original));
}
