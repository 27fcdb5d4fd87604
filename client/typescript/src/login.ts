// Deals with the session that a login replaces.
import type { Sojourn } from "./client.js";
import { isMalformedId, isSessionUndetermined } from "./error-mapping.js";
import { PartialWriteError, SessionRotatedError } from "./errors.js";
import type { Login, LoginOptions, RequestOptions } from "./options.js";
import { endUnderAnyId, ignoreEnded, replaceContent, supportsRenewal } from "./renewal.js";
import type { ReadResult, Session } from "./results.js";

/** Returns the renewed session if `replaces` belongs to the same user. Otherwise the caller creates a new one. */
export async function renewOrEnd(
  client: Sojourn,
  login: Login,
  given: LoginOptions & { replaces: string },
): Promise<Session | undefined> {
  const { replaces, causalToken, allowStale = true, consistency, durability } = given;
  const request = requestOptions(given);
  const read = { ...request, causalToken, allowStale, retryLookup: !allowStale, consistency: "local-one" } as const;
  const revocation = { ...request, reason: "replaced", consistency, durability };
  // The ID comes from a cookie, and no cookie may block a login.
  const previous = await client.get(replaces, read).catch(async (error: unknown) => {
    if (isMalformedId(error)) return undefined;
    if (!allowStale || !isSessionUndetermined(error)) return ignoreEnded(error);
    // This takes effect when it reaches the region that has the session.
    await endUnderAnyId(client, replaces, undefined, revocation).catch((failure: unknown) => {
      if (!isSessionUndetermined(failure)) throw failure;
    });
    return undefined;
  });
  if (!previous) return undefined;
  if (previous.login?.principal !== login.principal || !canRotate(previous, given)) {
    await endUnderAnyId(client, replaces, previous, revocation);
    return undefined;
  }
  // The write that follows waits for the requested consistency level.
  const rotation = { ...request, login, allowStale, returnSession: true, consistency: "local-one" } as const;
  const rotated = await client.rotate(replaces, rotation).catch((error: unknown) => {
    // Another login was first, as after a double click. The caller has authenticated the user, so this one
    // continues as if it had started a moment later.
    if (error instanceof SessionRotatedError) return undefined;
    throw error;
  });
  return rotated && storeContent(client, rotated.session as Session, given);
}

/** A rotation needs the current ID, and can neither adopt an ID nor shorten the session's lifetime. */
function canRotate(previous: ReadResult, { id, absoluteTimeoutMs }: LoginOptions): boolean {
  if (!supportsRenewal(previous)) return false;
  const remainingMs = previous.absoluteDeadlineMs - Math.max(previous.answeredAtMs, previous.createdAtMs);
  return !previous.idReplaced && id === undefined && (!absoluteTimeoutMs || absoluteTimeoutMs >= remainingMs);
}

/**
 * This is a separate write, because only the rotation's response shows all that was written under the old ID.
 * It has no login, which would invalidate the other ID of a double click at two replicas.
 */
async function storeContent(client: Sojourn, rotated: Session, given: LoginOptions): Promise<Session> {
  const { consistency, durability, idempotencyKey, idleTimeoutMs } = given;
  try {
    const { session } = await client.update(rotated.id, {
      ...requestOptions(given),
      ...replaceContent(rotated, given),
      consistency,
      durability,
      idempotencyKey,
      idleTimeoutMs: idleTimeoutMs || undefined,
      touch: true,
      returnSession: true,
    });
    return session as Session;
  } catch (error) {
    if (error instanceof PartialWriteError) {
      const metadata = { ...error.metadata, session_id: rotated.id };
      throw new PartialWriteError({ ...error, message: error.message, metadata });
    }
    // Nobody gets the new ID, so free its place in the user's session limit. The first error is the one to report.
    await client.revoke(rotated.id, { ...requestOptions(given), reason: "replaced" }).catch(() => {});
    throw error;
  }
}

function requestOptions({ namespace, timeoutMs, traceparent }: RequestOptions): RequestOptions {
  return { namespace, timeoutMs, traceparent };
}
