import { SessionEndedError, UsageError } from "../errors.js";
import { identityOf } from "./admission.js";
import { hasSameLogin, type OwnLogout, proveLogout, renewAfterLogout } from "./own-logout.js";
import type { Repository } from "./repository.js";
import type { Snapshot } from "./snapshot.js";
import type { Renewal, Stored } from "./stored.js";

/** What one request knows about one session ID. */
export class TrackedSession {
  /** As last read or written. Absent if the request has done neither. */
  stored: Stored | undefined;
  /** The token of this request's last write. */
  writeToken: string | undefined;
  /** The ID no longer works. The session may live on under a renewed ID. */
  hasEnded = false;
  isSaveRequested = false;
  /** This request has revoked or renewed the ID itself, so nothing is left to revoke. */
  isRetired = false;
  /** Present from the `regenerate` of a logged-in session until its first save. */
  renewal: Renewal | undefined;
  /** Present if a logout that this request sent has ended the session. */
  #ownLogout: OwnLogout | undefined;

  constructor(
    readonly repository: Repository,
    readonly id: string,
    /** Whether the ID was generated for this request, so that no store has it before it is saved. */
    readonly isNew: boolean,
    readonly userAgent: string | undefined,
  ) {}

  get isLoggedIn(): boolean {
    return this.stored?.snapshot.principal(this.repository.settings.user) !== undefined;
  }

  /** Returns the new state, or `undefined` if the write was discarded. */
  async save(loaded: Stored | undefined, current: Snapshot): Promise<Stored | undefined> {
    if (current.hasExpired) await this.end("logout");
    if (this.isRetired || (this.hasEnded && !loaded)) return undefined;
    try {
      // An update never creates a session, so a stale write cannot undo a logout.
      const saved = await (loaded ? this.repository.save(loaded, current, this.userAgent) : this.#saveFirst(current));
      if (saved && saved !== loaded) {
        this.stored = saved;
        this.writeToken = saved.causalToken;
      }
      return saved;
    } catch (error) {
      this.noteEnded(error);
      const { user } = this.repository.settings;
      // This is a logout. It also applies under a renewed ID, and a login that follows is not a renewal.
      if (loaded && current.logsOut(loaded.snapshot, user)) await this.end("logout");
      return undefined;
    }
  }

  async touch(data: object): Promise<void> {
    if (!this.stored || this.hasEnded) return;
    await this.repository.touch(this.stored, data).catch((error: unknown) => this.noteEnded(error));
  }

  async end(reason: string): Promise<void> {
    if (this.isRetired) return;
    const { repository, renewal, stored } = this;
    if (renewal) this.writeToken = await repository.abandon(renewal, reason);
    else if (stored || !this.isNew) this.writeToken = await repository.end(this.id, stored, reason);
    this.#retire();
  }

  /** Calls `send`, and notes whether that logout is the one that ended this session. */
  async observeLogout<Result>(principal: string | undefined, send: () => Promise<Result>): Promise<Result> {
    const { repository, stored } = this;
    const user = stored && identityOf(stored.snapshot, repository.settings.user).login?.principal;
    if (!user || user !== (principal ?? user) || !(await hasSameLogin(repository, stored))) return send();
    const result = await send();
    this.#ownLogout = await proveLogout(repository, this.id, user);
    return result;
  }

  /** Returns `undefined` if nobody is logged in. */
  planRenewal(): Renewal | undefined {
    const { stored: previous, userAgent } = this;
    const principal = previous?.snapshot.principal(this.repository.settings.user);
    return previous && principal !== undefined && !this.isRetired ? { previous, principal, userAgent } : undefined;
  }

  /** Returns `undefined` if `regenerate` must end the session instead. */
  async renew(planned: Renewal, generateId: () => string): Promise<Renewal | undefined> {
    const renewal = this.renewAfterOwnLogout(planned) ?? (await this.repository.renew(planned, generateId));
    if (renewal?.save) this.#retire();
    return renewal;
  }

  /** Returns `undefined` unless a logout that this request sent has ended the session. */
  renewAfterOwnLogout(planned: Renewal): Renewal | undefined {
    return this.#ownLogout ? renewAfterLogout(this.repository, planned, this.#ownLogout) : undefined;
  }

  noteEnded(error: unknown): undefined {
    if (!(error instanceof SessionEndedError)) throw error;
    this.hasEnded = true;
    return undefined;
  }

  async #saveFirst(current: Snapshot): Promise<Stored | undefined> {
    const { repository, id, userAgent, renewal } = this;
    if (!this.isNew) throw new UsageError("load a session before you save it");
    if (renewal && renewal.principal === current.principal(repository.settings.user)) {
      const saved = await renewal.save?.(id, current);
      // A new session could carry the user past a logout, so a failed renewal stays open, to discard later saves too.
      if (saved) this.renewal = undefined;
      return saved;
    }
    if (renewal) await repository.abandon(renewal, "logout");
    const created = await repository.create(id, current, userAgent);
    this.renewal = undefined;
    return created;
  }

  #retire(): void {
    this.isRetired = true;
    this.hasEnded = true;
    this.renewal = undefined;
  }
}
