import { Sojourn } from "../client.js";
import { UsageError } from "../errors.js";
import { ignoreEnded } from "../renewal.js";
import { rejectUnknownOptions } from "../validation.js";
import { checkAdmission, isUnknownId, isUnsupported } from "./admission.js";
import type { StoreOptions } from "./options.js";
import { type PreviousOptions, PreviousStore } from "./previous-store.js";
import { isNoteId } from "./renewal-notes.js";
import { RESERVED_PREFIX, Snapshot } from "./snapshot.js";
import { checkUserSelector, defaultUser, type UserSelector } from "./user.js";

/** An ID that Sojourn lacks costs a round trip to the other regions, so many are checked concurrently. */
const BATCH_SIZE = 64;

/** `client`, `user` and `previous` must be the same as in the middleware. */
export interface SweepOptions<Selector = UserSelector> extends Pick<StoreOptions<Selector>, "client" | "user"> {
  previous: PreviousOptions;
  /** The sessions to check. Default: those that the store's `ids` or `all` method lists. */
  ids?: Iterable<string> | AsyncIterable<string>;
}

/** The number of sessions with each outcome. */
export interface SweepResult {
  /** Still valid, and left in the previous store. */
  kept: number;
  /** Deleted, because the session has ended. */
  ended: number;
  /** Deleted, because the session has moved to Sojourn. */
  adopted: number;
}

export async function sweep(options: SweepOptions): Promise<SweepResult> {
  const { client = new Sojourn(), user = defaultUser, previous, ids, ...rest } = options;
  rejectUnknownOptions(rest);
  checkUserSelector(user);
  if (typeof ids === "string") throw new UsageError("ids must be a list of session IDs");
  const store = new PreviousStore({ ...previous });
  await client.issueLoginProof("").catch((error: unknown) => {
    throw isUnsupported(error)
      ? new UsageError("upgrade all Sojourn nodes before you sweep the previous store")
      : error;
  });
  const result: SweepResult = { kept: 0, ended: 0, adopted: 0 };
  const visit = async (id: string): Promise<void> => {
    const found = isNoteId(id) ? undefined : await store.get(id);
    if (!found) return;
    const fields = Object.entries(found.data).filter(([name]) => !name.startsWith(RESERVED_PREFIX));
    const stored = { id, snapshot: new Snapshot(Object.fromEntries(fields)), loginProof: found.loginProof };
    let outcome: keyof SweepResult;
    try {
      outcome = (await isAdopted(client, id)) ? "adopted" : "kept";
      if (outcome === "kept") await checkAdmission({ client, user }, stored);
    } catch (error) {
      ignoreEnded(error);
      outcome = "ended";
    }
    if (outcome !== "kept") await store.destroy(id);
    result[outcome] += 1;
  };
  const batch: string[] = [];
  for await (const id of ids ?? (await store.list())) {
    if (typeof id !== "string") throw new UsageError("ids must contain only strings");
    if (batch.push(id) === BATCH_SIZE) await Promise.all(batch.splice(0).map(visit));
  }
  await Promise.all(batch.map(visit));
  return result;
}

/** Fails while a region is unreachable, because nothing would apply its logouts after the rollback. */
async function isAdopted(client: Sojourn, id: string): Promise<boolean> {
  try {
    await client.get(id);
    return true;
  } catch (error) {
    if (isUnknownId(error)) return false;
    throw error;
  }
}
