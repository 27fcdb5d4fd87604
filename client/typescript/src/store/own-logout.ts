// A request may log its user out everywhere, and then log them in again. The session must be live just before that
// call, and the new one is admitted with a proof from just after it, so any later logout ends it.
// A failed check never fails the logout. It only leaves the login to be discarded.
import { isDeepStrictEqual } from "node:util";
import { SessionRevokedError } from "../errors.js";
import { RENEWED_REASON } from "../renewal.js";
import { hasSameIdentity, isUnsupported } from "./admission.js";
import type { Repository } from "./repository.js";
import type { Renewal, Stored } from "./stored.js";

/** Whether the session is known to still have the login that the request loaded. */
export async function hasSameLogin(repository: Repository, loaded: Stored): Promise<boolean> {
  const latest = await repository.load(loaded.id, { causalToken: loaded.causalToken }).catch(() => undefined);
  if (!latest || !isDeepStrictEqual(latest.owner, loaded.owner)) return false;
  return hasSameIdentity(latest.snapshot, loaded.snapshot, repository.settings.user);
}

export interface OwnLogout {
  /** Absent if the nodes are too old to issue proofs. The next login is then an ordinary one. */
  loginProof?: string;
}

/** Returns `undefined` if the logout has missed the session, as one in another namespace does. */
export async function proveLogout(
  repository: Repository,
  id: string,
  principal: string,
): Promise<OwnLogout | undefined> {
  const logout = await repository.settings.client.issueLoginProof(principal).then(
    (loginProof) => ({ loginProof }),
    (error: unknown) => (isUnsupported(error) ? {} : undefined),
  );
  const outcome = await repository.load(id).catch((error: unknown) => error);
  const wasLoggedOut = outcome instanceof SessionRevokedError && outcome.metadata.revoke_reason !== RENEWED_REASON;
  return wasLoggedOut ? logout : undefined;
}

export function renewAfterLogout(repository: Repository, planned: Renewal, { loginProof }: OwnLogout): Renewal {
  const adoption = loginProof ? { switchedAtMs: Date.now(), loginProof } : undefined;
  return { ...planned, save: (id, current) => repository.create(id, current, planned.userAgent, adoption) };
}
