// `regenerate` must return the final ID before the application has said who the next user is. For a logged-in session
// it therefore takes two writes: a rotation, and the first save, which sets the user and the fields.
import type { CipherKey } from "node:crypto";
import { isDeepStrictEqual } from "node:util";
import type { Sojourn } from "../client.js";
import { ConflictError } from "../errors.js";
import type { Attributes, Login } from "../options.js";
import { endUnderAnyId, ignoreEnded, renewalKey, replaceContent } from "../renewal.js";
import type { Session } from "../results.js";
import { COOKIE_ATTRIBUTE, type Snapshot } from "../store/snapshot.js";
import { NOBODY, OWNER_ATTRIBUTE, type Stored } from "../store/stored.js";

/** The idle timeout of a node with the default configuration. */
const IDLE_TIMEOUT_MS_DEFAULT = 30 * 60 * 1000;

/** Returns the session under its new ID, or `undefined` if it has ended or another client has rotated it. */
export async function rotate(
  client: Sojourn,
  secret: CipherKey,
  { id, owner, causalToken }: Stored,
  principal: string,
): Promise<Session | undefined> {
  try {
    // The fields stay until the first save, so that an OIDC logout still finds the session by its claims.
    const { session } = await client.rotate(id, {
      // Without a login, this rotation would conflict with the first save of a double click at another node.
      login: { principal },
      // Its absence shows that no request has saved under the new ID.
      remove: [COOKIE_ATTRIBUTE],
      idempotencyKey: renewalKey(secret, id),
      // The first save waits for the namespace's consistency level.
      consistency: "local-one",
      returnSession: true,
      causalToken,
      allowStale: true,
    });
    if (!session || isDeepStrictEqual(session.attributes[OWNER_ATTRIBUTE], owner)) return session;
    // The user has left since this request loaded the session, and the rotation must not bring them back.
    await endUnderAnyId(client, session.id, session, { reason: "replaced" });
    return undefined;
  } catch (error) {
    return error instanceof ConflictError ? undefined : ignoreEnded(error);
  }
}

/**
 * Replaces the login and the content of a rotated session. Returns `undefined` if its ID no longer works.
 *
 * Concurrent requests get the same ID, so the session must end unless they save the same user. At one replica, a
 * compare-and-set reveals the other request. At different replicas, the nodes compare the two logins.
 */
export async function saveFirst(
  client: Sojourn,
  rotated: Session,
  previous: Snapshot,
  current: Snapshot,
  login: Login = NOBODY,
): Promise<Session | undefined> {
  let { idleTimeoutMs } = current;
  if (idleTimeoutMs === undefined && previous.idleTimeoutMs !== undefined) {
    // Unlike a creation, an update cannot ask for the default.
    idleTimeoutMs = (await client.getPolicy()).idleTimeoutMs || IDLE_TIMEOUT_MS_DEFAULT;
  }
  const write = async (stored: Session, expect: Attributes): Promise<Session | undefined> => {
    const content = replaceContent(stored, { set: current.attributes() });
    // The other request of a double click still compares the owner.
    const remove = content.remove?.filter((name) => name !== OWNER_ATTRIBUTE);
    const changes = { ...content, remove, login, idleTimeoutMs };
    const options = { expect, touch: true, returnSession: true, causalToken: stored.causalToken };
    return (await client.update(stored.id, { ...changes, ...options }).catch(ignoreEnded))?.session;
  };
  try {
    return await write(rotated, { [COOKIE_ATTRIBUTE]: undefined });
  } catch (error) {
    if (!(error instanceof ConflictError)) throw error;
  }
  const stored = await client.get(rotated.id).catch(ignoreEnded);
  if (!stored) return undefined;
  // This read may have reached a replica that lacks the other request's save.
  if (!(COOKIE_ATTRIBUTE in stored.attributes)) return write(stored, { [COOKIE_ATTRIBUTE]: undefined });
  if ((stored.login?.principal ?? "") === login.principal) return write(stored, {});
  await endUnderAnyId(client, stored.id, stored, { reason: "login_conflict" });
  return undefined;
}
