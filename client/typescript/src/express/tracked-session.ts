import type { CipherKey } from "node:crypto";
import { SessionEndedError, UsageError } from "../errors.js";
import { ignoreEnded, supportsRenewal } from "../renewal.js";
import type { Session } from "../results.js";
import { isUnresolved, type Repository } from "../store/repository.js";
import type { Snapshot } from "../store/snapshot.js";
import { type Stored, toLogin, toStored } from "../store/stored.js";
import { rotate, saveFirst } from "./regeneration.js";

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
  /** Present from the `regenerate` of a logged-in session until its first save. `rotated` is absent if that failed. */
  renewal: { previous: Stored; rotated: Session | undefined } | undefined;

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
      const loadedUser = loaded?.snapshot.principal(user);
      // This is a logout. It also applies under a renewed ID, and a login that follows is not a renewal.
      if (loadedUser !== undefined && loadedUser !== current.principal(user)) await this.end("logout");
      return undefined;
    }
  }

  async touch(data: object): Promise<void> {
    if (!this.stored || this.hasEnded) return;
    await this.repository.touch(this.stored, data).catch((error: unknown) => this.noteEnded(error));
  }

  async end(reason: string): Promise<void> {
    if (this.isRetired) return;
    const { previous, rotated } = this.renewal ?? {};
    const target = previous && rotated ? toStored(rotated, previous.snapshot) : (previous ?? this.stored);
    if (target || !this.isNew) this.writeToken = await this.repository.end(target?.id ?? this.id, target, reason);
    this.#retire();
  }

  /** Returns the stored user if `regenerate` must renew their session instead of ending it. */
  async renewableUser(): Promise<string | undefined> {
    const principal = this.stored?.snapshot.principal(this.repository.settings.user);
    if (this.isRetired || principal === undefined) return undefined;
    const isRenewable = this.stored?.session ? supportsRenewal(this.stored.session) : await this.#leavesPreviousStore();
    return isRenewable ? principal : undefined;
  }

  async rotate(secret: CipherKey, principal: string): Promise<Session | undefined> {
    if (!this.stored?.session) {
      // The session was loaded from the previous store, and may still have to be adopted.
      const adopted = await this.repository.load(this.id, { userAgent: this.userAgent }).catch(ignoreEnded);
      if (adopted?.session?.login?.principal !== principal) return undefined;
    }
    const rotated = await rotate(this.repository.settings.client, secret, this.stored as Stored, principal);
    if (rotated) this.#retire();
    return rotated;
  }

  noteEnded(error: unknown): undefined {
    if (!(error instanceof SessionEndedError)) throw error;
    this.hasEnded = true;
    return undefined;
  }

  /** Even before the switch, a global logout's `keep` or an instance with a faster clock can move or end a session. */
  async #leavesPreviousStore(): Promise<boolean> {
    try {
      return this.repository.hasSwitched || (await this.repository.load(this.id)).session !== undefined;
    } catch (error) {
      if (isUnresolved(error)) return false;
      ignoreEnded(error);
      return true;
    }
  }

  async #saveFirst(current: Snapshot): Promise<Stored | undefined> {
    const { repository, id, userAgent } = this;
    if (this.renewal) return this.#finishRenewal(this.renewal.previous, this.renewal.rotated, current);
    if (!this.isNew) throw new UsageError("load a session before you save it");
    return repository.create(id, current, userAgent);
  }

  async #finishRenewal(previous: Stored, rotated: Session | undefined, current: Snapshot): Promise<Stored | undefined> {
    const { client, user } = this.repository.settings;
    const principal = current.principal(user);
    if (rotated) {
      const saved = await saveFirst(client, rotated, previous.snapshot, current, toLogin(principal, this.userAgent));
      if (saved) this.renewal = undefined;
      return saved && toStored(saved, current);
    }
    // A new session would carry the user past a logout. The renewal stays open, to discard later saves too.
    if (principal === previous.snapshot.principal(user)) return undefined;
    await this.repository.end(previous.id, previous, "logout");
    const created = await this.repository.create(this.id, current, this.userAgent);
    this.renewal = undefined;
    return created;
  }

  #retire(): void {
    this.isRetired = true;
    this.hasEnded = true;
    this.renewal = undefined;
  }
}
