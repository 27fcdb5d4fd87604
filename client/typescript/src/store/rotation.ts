// `regenerate` must invalidate the old ID before the application has said who the next user is. Renewing a session in
// Sojourn therefore takes two writes: a rotation, and the same user's first save, which replaces the fields.
import { isDeepStrictEqual } from "node:util";
import type { Sojourn } from "../client.js";
import type { Login } from "../options.js";
import { endUnderAnyId, replaceContent } from "../renewal.js";
import type { Session } from "../results.js";
import type { Snapshot } from "./snapshot.js";
import { OWNER_ATTRIBUTE, type Stored, toStored } from "./stored.js";

/** The idle timeout of a node with the default configuration. */
const IDLE_TIMEOUT_MS_DEFAULT = 30 * 60 * 1000;

/** Returns the session under a new random ID, or `undefined` if its user has left it. */
export async function rotate(client: Sojourn, loaded: Stored, login: Login): Promise<Stored | undefined> {
  // The fields stay until the first save, so that an OIDC logout still finds the session by its claims.
  const rotated = await client.rotate(loaded.id, {
    // If a double click reaches two replicas, both IDs stay valid only if each has its own login.
    login,
    // The first save waits for the namespace's consistency level.
    consistency: "local-one",
    returnSession: true,
    causalToken: loaded.causalToken,
    allowStale: true,
  });
  const stored = toStored(rotated.session as Session, loaded.snapshot);
  if (isDeepStrictEqual(stored.owner, loaded.owner)) return stored;
  // The user has left since this request loaded the session, and the rotation must not bring them back.
  await endUnderAnyId(client, stored.id, stored.session, { reason: "replaced" });
  return undefined;
}

/** Replaces a rotated session's content. It writes no login, which would invalidate the other ID of a double click. */
export async function saveRotated(client: Sojourn, rotated: Stored, current: Snapshot): Promise<Stored> {
  let { idleTimeoutMs } = current;
  if (idleTimeoutMs === undefined && rotated.snapshot.idleTimeoutMs !== undefined) {
    // Unlike a creation, an update cannot ask for the default.
    idleTimeoutMs = (await client.getPolicy()).idleTimeoutMs || IDLE_TIMEOUT_MS_DEFAULT;
  }
  const content = replaceContent(rotated.session as Session, { set: current.attributes() });
  const { session } = await client.update(rotated.id, {
    ...content,
    remove: content.remove?.filter((name) => name !== OWNER_ATTRIBUTE),
    idleTimeoutMs,
    touch: true,
    returnSession: true,
    causalToken: rotated.causalToken,
  });
  return toStored(session as Session, current);
}
