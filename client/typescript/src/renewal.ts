// A renewal gives a logged-in session a new ID by rotation. The session keeps its record, so every logout of the old
// ID also ends the new one, and the user's session limit counts it once. Each rotation has a random idempotency key,
// so nobody who has the old ID can repeat it to get the new one.
import type { Sojourn } from "./client.js";
import { SessionEndedError, SessionRotatedError, type SojournError } from "./errors.js";
import type { Changes, RevokeOptions } from "./options.js";
import { mapValues } from "./records.js";
import type { Session } from "./results.js";

/** How long after a renewal a request with the old ID is assumed to have been concurrent with it. */
const OVERLAP_MS = 5_000;
/** A renewal whose new ID is in a previous store revokes the old one with this reason. */
export const RENEWED_REASON = "renewed";

/** Nodes that report no user generation merge conflicting logins, so every login there needs its own session. */
export function supportsRenewal(session: Session): boolean {
  return session.userGeneration !== undefined;
}

export function wasRenewed(error: SojournError | undefined): boolean {
  return error instanceof SessionRotatedError || error?.metadata.revoke_reason === RENEWED_REASON;
}

export function wasJustRenewed(error: unknown): boolean {
  if (!(error instanceof SessionEndedError)) return false;
  const { metadata } = error;
  const renewedAtMs = metadata.revoke_reason === RENEWED_REASON ? metadata.revoked_at_ms : metadata.rotated_at_ms;
  return Number(metadata.answered_at_ms) - Number(renewedAtMs) < OVERLAP_MS;
}

/** Returns the `ref` that `listSessions` reports for the session. */
export function listRef(session: Session): string {
  return Buffer.from(session.feedKey, "hex").toString("base64url");
}

/** The suffix of the device name by which the user's session list reveals a session's siblings (store/sibling.ts). */
export function siblingTag(original: Session): string {
  return ` #${original.feedKey.slice(-8)}`;
}

export async function endSiblings(client: Sojourn, original: Session, options: RevokeOptions): Promise<void> {
  const principal = original.login?.principal;
  if (!principal) return;
  for (const { ref, device } of await client.listSessions(principal, { namespace: options.namespace })) {
    if (device.endsWith(siblingTag(original))) await client.endSession(principal, ref, options).catch(ignoreEnded);
  }
}

/** Returns the changes that leave `session` with only `content`. Counters cannot be removed, so they become 0. */
export function replaceContent(session: Session, content: Changes): Changes {
  const { set = {}, increment = {}, addToSets = {} } = content;
  const amounts = new Map(Object.entries(increment));
  for (const [name, value] of Object.entries(session.counters)) amounts.set(name, (amounts.get(name) ?? 0) - value);
  const hex = (member: string | Uint8Array): string => Buffer.from(member).toString("hex");
  const kept = new Map(Object.entries(mapValues(addToSets, (members) => new Set(members.map(hex)))));
  const dropped = Object.entries(session.sets).map(([name, members]) => [
    name,
    members.filter((member) => !kept.get(name)?.has(hex(member))),
  ]);
  // An OIDC logout spares claims that were written after it, so an unchanged one must keep its timestamp.
  const changed = Object.entries(set).filter(
    ([name, value]) => !name.startsWith("oidc_") || session.attributes[name] !== value,
  );
  return {
    set: Object.fromEntries(changed),
    remove: Object.keys(session.attributes).filter((name) => !Object.hasOwn(set, name)),
    increment: Object.fromEntries([...amounts].filter(([, amount]) => amount !== 0)),
    addToSets,
    removeFromSets: Object.fromEntries(dropped),
  };
}

/** Ends a session even if its ID has been renewed since it was `loaded`. Returns a causal token, if there is one. */
export async function endUnderAnyId(
  client: Sojourn,
  id: string,
  loaded: Session | undefined,
  options: RevokeOptions,
): Promise<string | undefined> {
  try {
    return (await client.revoke(id, options)).causalToken;
  } catch (error) {
    if (!(error instanceof SessionRotatedError)) return ignoreEnded(error);
  }
  try {
    if (loaded?.login?.principal) {
      await client.endSession(loaded.login.principal, listRef(loaded), options).catch(ignoreEnded);
      await endSiblings(client, loaded, options);
      return undefined;
    }
    const { reason: _, ...write } = options;
    // The rotation succeeds only at a replica that has not received the renewal.
    const rotated = await client.rotate(id, { ...write, graceMs: 0, endIfReplaced: true, allowStale: true });
    return (await client.revoke(rotated.id, options)).causalToken;
  } catch (error) {
    return ignoreEnded(error);
  }
}

export function ignoreEnded(error: unknown): undefined {
  if (!(error instanceof SessionEndedError)) throw error;
  return undefined;
}
