// Deals with the session that a login replaces.
import type { Sojourn } from "./client.js";
import { PartialWriteError } from "./errors.js";
import type { Login, LoginOptions, RequestOptions } from "./options.js";
import { endUnderAnyId, ignoreEnded, renewalKey, replaceContent, supportsRenewal, wasJustRenewed } from "./renewal.js";
import type { ReadResult, Session } from "./results.js";

/** Returns the renewed session if `replaces` belongs to the same user. Otherwise the caller creates a new one. */
export async function renewOrEnd(
  client: Sojourn,
  secret: string,
  login: Login,
  given: LoginOptions & { replaces: string },
): Promise<Session | undefined> {
  const { replaces, causalToken, allowStale = true, consistency, durability } = given;
  const request = requestOptions(given);
  const renew = async (): Promise<Session> => {
    const idempotencyKey = renewalKey(secret, replaces, login.principal, login.level ?? 1, login.roles ?? []);
    // The write that follows waits for the requested consistency level.
    const rotation = { ...request, login, idempotencyKey, allowStale, returnSession: true };
    const { session } = await client.rotate(replaces, { ...rotation, consistency: "local-one" });
    return storeContent(client, session as Session, login, given);
  };

  let previous: ReadResult;
  try {
    previous = await client.get(replaces, { ...request, causalToken, allowStale, consistency: "local-one" });
  } catch (error) {
    // The rotation is accepted again only if it repeats the login that has replaced the ID.
    return wasJustRenewed(error) && given.id === undefined ? renew().catch(ignoreEnded) : ignoreEnded(error);
  }
  if (previous.login?.principal === login.principal && canRotate(previous, given)) return renew();
  await endUnderAnyId(client, replaces, previous, { ...request, reason: "replaced", consistency, durability });
  return undefined;
}

/** A rotation needs the current ID, and can neither adopt an ID nor shorten the session's lifetime. */
function canRotate(previous: ReadResult, { id, absoluteTimeoutMs }: LoginOptions): boolean {
  if (!supportsRenewal(previous)) return false;
  const remainingMs = previous.absoluteDeadlineMs - Math.max(previous.answeredAtMs, previous.createdAtMs);
  return !previous.idReplaced && id === undefined && (!absoluteTimeoutMs || absoluteTimeoutMs >= remainingMs);
}

/** This is a separate write, because only the rotation's response shows all that was written under the old ID. */
async function storeContent(client: Sojourn, rotated: Session, login: Login, given: LoginOptions): Promise<Session> {
  const { consistency, durability, idempotencyKey, idleTimeoutMs } = given;
  try {
    const { session } = await client.update(rotated.id, {
      ...requestOptions(given),
      ...replaceContent(rotated, given),
      login,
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
