// When a double click reaches one replica, only the first request can rotate the ID. The second must not learn the new
// one, but the browser may keep only its response. It therefore gets a *sibling*: a session with its own record.
import type { Sojourn } from "../client.js";
import { ignoreEnded, listRef, siblingTag } from "../renewal.js";
import type { Session } from "../results.js";
import { createOrAdopt } from "./admission.js";
import { ALL_REPLICAS, confirmRotation, ignoreUnconfirmed } from "./confirmation.js";
import type { Snapshot } from "./snapshot.js";
import { type Renewal, type Stored, toLogin, toStored } from "./stored.js";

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
    // A logout in any region must find it in the user's list.
    ...ALL_REPLICAS,
  }).catch(ignoreUnconfirmed);
  // This creates and then reads, and a logout under the old ID revokes and then lists, so one of them sees the other.
  if (sibling && (await isLiveEverywhere(client, original, principal))) return toStored(sibling, current);
  await client.revoke(id, { reason: "replaced" }).catch(ignoreEnded);
  return undefined;
}

async function isLiveEverywhere(client: Sojourn, original: Session, principal: string): Promise<boolean> {
  if (!(await confirmRotation(client, original.id))) return false;
  // A node rejects a replaced ID before it looks at the user, or at logouts that have left no tombstone yet.
  return (await client.listSessions(principal)).some(({ ref }) => ref === listRef(original));
}
