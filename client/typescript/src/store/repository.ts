import { isMalformedId, isSessionUndetermined } from "../error-mapping.js";
import { ConflictError, SessionNotFoundError } from "../errors.js";
import type { CreateOptions, Login } from "../options.js";
import { endSiblings, endUnderAnyId, ignoreEnded, supportsRenewal, wasJustRenewed } from "../renewal.js";
import type { Session } from "../results.js";
import { createOrAdopt } from "./admission.js";
import { PreviousStoreError } from "./previous-store.js";
import { RecentProof } from "./recent-proof.js";
import { rotate, saveRotated } from "./rotation.js";
import { Save } from "./save.js";
import { createSibling } from "./sibling.js";
import type { Snapshot } from "./snapshot.js";
import { fromSession, type Renewal, type Stored, type StoreSettings, toLogin, toStored } from "./stored.js";

export interface LoadOptions {
  touch?: boolean;
  causalToken?: string;
  onStale?: () => void;
  /** Names the device if the session is adopted. */
  userAgent?: string;
}

export type Adoption = Pick<CreateOptions, "switchedAtMs" | "loginProof">;

/** Whether a load failed because of this one session, which may still be alive. Other sessions work. */
export function isUnresolved(error: unknown): boolean {
  return isSessionUndetermined(error) || error instanceof PreviousStoreError;
}

export function ignoreUnresolved(error: unknown): void {
  if (!isUnresolved(error)) throw error;
}

/** Keeps a framework's sessions in Sojourn. Using a session that has ended fails with `SessionEndedError`. */
export class Repository {
  readonly recentProof = new RecentProof();

  constructor(readonly settings: StoreSettings) {}

  async load(id: string, { touch, causalToken, onStale }: LoadOptions = {}): Promise<Stored> {
    try {
      const options = { touch, causalToken, onStale, allowStale: true, retryLookup: false };
      const renewalProof = this.recentProof.value;
      const stored = fromSession(await this.settings.client.get(id, options), this.settings);
      stored.renewalProof = renewalProof;
      return stored;
    } catch (error) {
      if (!isMalformedId(error)) throw error;
      throw new SessionNotFoundError({
        code: "not_found",
        reason: "SESSION_NOT_FOUND",
        message: "the ID is malformed",
      });
    }
  }

  async create(id: string, current: Snapshot, userAgent?: string, adoption?: Adoption): Promise<Stored> {
    const { client, user, absoluteTimeoutMs } = this.settings;
    const created = await createOrAdopt(client, {
      id,
      set: current.attributes(),
      login: toLogin(current.principal(user), userAgent),
      idleTimeoutMs: current.idleTimeoutMs,
      absoluteTimeoutMs,
      clampTimeouts: true,
      ...adoption,
    });
    // An adoption returns the current content if another request was first.
    return adoption === undefined ? toStored(created, current) : fromSession(created, this.settings);
  }

  /** Writes what has changed since `loaded`. Returns `undefined` if the write was stale and has been discarded. */
  async save(loaded: Stored, current: Snapshot, userAgent?: string, latest = loaded): Promise<Stored | undefined> {
    const changes = current.changesSince(loaded.snapshot);
    return changes ? await new Save(this.settings, loaded, current, changes, userAgent).run(latest) : loaded;
  }

  async touch({ id, causalToken }: Stored, _data: object): Promise<void> {
    await this.settings.client.touch(id, { causalToken, allowStale: true });
  }

  /** Invalidates the ID of a logged-in session. Returns `undefined` if the nodes cannot renew sessions. */
  async renew(planned: Renewal, _generateId?: () => string): Promise<Renewal | undefined> {
    const { client } = this.settings;
    const { previous, principal, userAgent } = planned;
    if (!supportsRenewal(previous.session as Session)) return undefined;
    try {
      const renewed = await rotate(client, previous, toLogin(principal, userAgent) as Login);
      return renewed ? { ...planned, renewed, save: (_, current) => saveRotated(client, renewed, current) } : planned;
    } catch (error) {
      if (!(error instanceof ConflictError)) ignoreEnded(error);
      if (!wasJustRenewed(error)) return planned;
      return { ...planned, needsSibling: true, save: (id, current) => createSibling(client, planned, id, current) };
    }
  }

  /** Ends the login of a renewal whose user was not saved again. Returns a causal token, if there is one. */
  async abandon({ previous, renewed, needsSibling }: Renewal, reason: string): Promise<string | undefined> {
    // Ending the original also ends its siblings.
    if (!renewed?.session || needsSibling) return this.end(previous.id, previous, reason);
    const causalToken = await this.end(renewed.id, renewed, reason);
    await endSiblings(this.settings.client, renewed.session, { reason });
    return causalToken;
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
