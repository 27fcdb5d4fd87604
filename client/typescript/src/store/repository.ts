import { InvalidRequestError, NotYetError, SessionNotFoundError, SojournError } from "../errors.js";
import { endUnderAnyId } from "../renewal.js";
import { PreviousStoreError } from "./previous-store.js";
import { Save } from "./save.js";
import type { Snapshot } from "./snapshot.js";
import { fromSession, type Stored, type StoreSettings, toLogin, toStored } from "./stored.js";

export interface LoadOptions {
  touch?: boolean;
  causalToken?: string;
  onStale?: () => void;
  /** Names the device if the session is adopted. */
  userAgent?: string;
}

/** Whether a load failed because of this one session, which may still be alive. Other sessions work. */
export function isUnresolved(error: unknown): boolean {
  if (error instanceof NotYetError || error instanceof PreviousStoreError) return true;
  return error instanceof SojournError && error.reason === "SESSION_INCOMPLETE";
}

export function ignoreUnresolved(error: unknown): void {
  if (!isUnresolved(error)) throw error;
}

function isMalformedId(error: unknown): boolean {
  return error instanceof InvalidRequestError && /^(adopted_)?session_id$/.test(error.metadata.field ?? "");
}

/** Keeps a framework's sessions in Sojourn. Using a session that has ended fails with `SessionEndedError`. */
export class Repository {
  constructor(readonly settings: StoreSettings) {}

  /** Whether new sessions go to Sojourn. */
  get hasSwitched(): boolean {
    return true;
  }

  async load(id: string, { touch, causalToken, onStale }: LoadOptions = {}): Promise<Stored> {
    try {
      const options = { touch, causalToken, onStale, allowStale: true, retryLookup: false };
      return fromSession(await this.settings.client.get(id, options), this.settings);
    } catch (error) {
      if (!isMalformedId(error)) throw error;
      throw new SessionNotFoundError({
        code: "not_found",
        reason: "SESSION_NOT_FOUND",
        message: "the ID is malformed",
      });
    }
  }

  async create(id: string, current: Snapshot, userAgent?: string, switchedAtMs?: number): Promise<Stored> {
    const { client, user, absoluteTimeoutMs } = this.settings;
    const created = await client.create({
      id,
      set: current.attributes(),
      login: toLogin(current.principal(user), userAgent),
      idleTimeoutMs: current.idleTimeoutMs,
      absoluteTimeoutMs,
      clampTimeouts: true,
      switchedAtMs,
    });
    // An adoption returns the current content if another request was first.
    return switchedAtMs === undefined ? toStored(created, current) : fromSession(created, this.settings);
  }

  /** Writes what has changed since `loaded`. Returns `undefined` if the write was stale and has been discarded. */
  async save(loaded: Stored, current: Snapshot, userAgent?: string, latest = loaded): Promise<Stored | undefined> {
    const changes = current.changesSince(loaded.snapshot);
    return changes ? await new Save(this.settings, loaded, current, changes, userAgent).run(latest) : loaded;
  }

  async touch({ id, causalToken }: Stored, _data: object): Promise<void> {
    await this.settings.client.touch(id, { causalToken, allowStale: true });
  }

  /** Returns a causal token, if there is one. */
  async end(id: string, loaded: Stored | undefined, reason: string): Promise<string | undefined> {
    try {
      return await endUnderAnyId(this.settings.client, id, loaded?.session, { reason });
    } catch (error) {
      if (!isMalformedId(error)) throw error;
      return undefined;
    }
  }
}
