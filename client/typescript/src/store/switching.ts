import { createHash } from "node:crypto";
import {
  InvalidRequestError,
  LimitExceededError,
  NotYetError,
  SessionEndedError,
  SessionNotFoundError,
  SojournError,
  UnavailableError,
  UsageError,
} from "../errors.js";
import { beforeKeeping } from "../keep-hooks.js";
import { ignoreEnded, RENEWED_REASON, wasJustRenewed, wasRenewed } from "../renewal.js";
import { checkAdmission, hasSameIdentity, identityOf, ignoreUnknown, isUnknownId, isUnsupported } from "./admission.js";
import { canReachAllReplicas, confirmFirstReason, fetchFromAllReplicas, readRejection } from "./confirmation.js";
import { type PreviousStore, PreviousStoreError } from "./previous-store.js";
import { noteNewId, readNewIds } from "./renewal-notes.js";
import { type Adoption, isUnresolved, type LoadOptions, Repository } from "./repository.js";
import { Snapshot } from "./snapshot.js";
import type { Renewal, Stored, StoreSettings } from "./stored.js";

/** For best-effort requests to the previous store, which has already emitted a warning. */
const ignore = (): undefined => undefined;
const ignoreGone = (error: unknown): undefined => (isUnresolved(error) ? undefined : ignoreEnded(error));

function isUnadoptable(error: unknown): boolean {
  return [UsageError, InvalidRequestError, LimitExceededError].some((kind) => error instanceof kind);
}

interface Revocation {
  hasTombstone: boolean;
  /** The reason of the ID's earliest revocation. */
  firstReason: string;
  causalToken?: string;
}

/**
 * Keeps sessions in the previous store until the switch, and then moves each to Sojourn on first use.
 *
 * Instances disagree about the time, so a session that Sojourn knows, live or ended, is always Sojourn's.
 */
export class SwitchingRepository extends Repository {
  readonly #previous: PreviousStore;

  constructor(settings: StoreSettings, previous: PreviousStore) {
    super(settings);
    this.#previous = previous;
    beforeKeeping(settings.client, async (id, principal) => {
      try {
        const found = await this.load(id);
        if (found.renewalProof) return !found.session && this.#userOf(found.snapshot) === principal;
        // A node that cannot check a session can keep it only after its adoption.
        if (!found.session) await this.#adopt(found, undefined);
      } catch (error) {
        if (!isUnresolved(error)) ignoreEnded(error);
      }
      return false;
    });
  }

  get #hasSwitched(): boolean {
    return Date.now() >= this.#previous.switchAtMs;
  }

  override async load(id: string, options: LoadOptions = {}): Promise<Stored> {
    const found = await this.#deleteIfEnded(id, this.#find(id, options));
    return found ?? this.#loadMoved(id, options.touch);
  }

  override async create(id: string, snapshot: Snapshot, userAgent?: string, adoption?: Adoption): Promise<Stored> {
    if (this.#hasSwitched) return super.create(id, snapshot, userAgent, adoption);
    const loginProof = adoption ? adoption.loginProof : await this.#issueProof(this.#userOf(snapshot));
    const created = { id, snapshot, loginProof };
    if (adoption) await checkAdmission(this.settings, created);
    // A login must work while the previous store is down.
    return this.#savePrevious(created).catch(() => super.create(id, snapshot, userAgent, adoption));
  }

  override async save(loaded: Stored, current: Snapshot, userAgent?: string): Promise<Stored | undefined> {
    const { id } = loaded;
    if (loaded.session) return super.save(loaded, current, userAgent);
    const loadedUser = this.#userOf(loaded.snapshot);
    const wantedUser = this.#userOf(current);
    if (loadedUser && loadedUser !== wantedUser) return this.#displaceUser(loaded, current, userAgent);
    const isLogin = !loadedUser && !hasSameIdentity(loaded.snapshot, current, this.settings.user);
    if (!loadedUser && wantedUser && !this.#hasSwitched && !(await this.#claim(loaded, wantedUser))) {
      return this.#displaceUser(loaded, current, userAgent);
    }
    // The proof comes first, so the load sees every logout that the proof would excuse.
    const newProof = isLogin ? await this.#issueProof(wantedUser) : undefined;
    const unchecked = isLogin || this.#hasSwitched ? undefined : await this.#loadPrevious(id);
    const latest = unchecked ?? (await this.load(id, { userAgent }));
    if (latest.session) return super.save(loaded, current, userAgent, latest);
    const latestUser = this.#userOf(latest.snapshot);
    // The user has left the session, and this stale write would bring them back.
    if (loadedUser && loadedUser !== latestUser) return undefined;
    if (wantedUser && latestUser && wantedUser !== latestUser) return this.#displaceUser(loaded, current, userAgent);
    // No later load can apply an OIDC logout of replaced claims, whether it precedes or overlaps the write.
    const replacesClaims = latestUser && !hasSameIdentity(latest.snapshot, current, this.settings.user);
    if (replacesClaims) await this.#deleteIfEnded(id, this.#check(latest));
    // This writes there and then reads here, and an adoption does the reverse, so one of them sees the other.
    const saved = await this.#savePrevious({ id, snapshot: current, loginProof: newProof ?? loaded.loginProof });
    if (replacesClaims) await this.#deleteIfEnded(id, this.#check(latest));
    const adopted = await this.#deleteIfEnded(id, super.load(id).catch(ignoreUnknown));
    if (!adopted) return saved;
    // Instances with the old code must not serve a login that may lose in Sojourn.
    if (isLogin || this.#userOf(adopted.snapshot) !== latestUser) await this.#previous.destroy(id).catch(ignore);
    return super.save(loaded, current, userAgent, adopted);
  }

  override touch(loaded: Stored, data: object): Promise<void> {
    return loaded.session ? super.touch(loaded, data) : this.#previous.touch(loaded, data).catch(ignore);
  }

  override async renew(planned: Renewal, generateId: () => string): Promise<Renewal | undefined> {
    const { previous, principal, userAgent } = planned;
    if (previous.session) {
      // The other request of a double click may have adopted the session only to retire its ID.
      const joined = this.#hasSwitched ? undefined : await this.#joinRenewal(planned, generateId);
      return joined ?? super.renew(planned);
    }
    let latest: Stored;
    try {
      latest = await this.load(previous.id, { userAgent });
      // A new ID in the previous store would escape an unreachable replica's revocation, but a rotation cannot.
      if (!latest.session && !(await canReachAllReplicas(this.settings.client, previous.id))) {
        latest = await this.#adopt(latest, userAgent);
        await this.#previous.destroy(previous.id).catch(ignore);
      }
    } catch (error) {
      // An ID that cannot be adopted leaves no tombstone.
      if (wasJustRenewed(error) || isUnknownId(error)) return (await this.#joinRenewal(planned, generateId)) ?? planned;
      // A login must work while the previous store is down.
      if (error instanceof PreviousStoreError) return this.#renewPrevious(planned, generateId(), previous);
      if (!isUnresolved(error)) ignoreEnded(error);
      return planned;
    }
    if (this.#userOf(latest.snapshot) !== principal) {
      // The browser keeps the old ID, which must not show it another user.
      await this.end(previous.id, latest, "replaced");
      return planned;
    }
    if (!latest.session) return this.#renewPrevious(planned, generateId(), latest);
    return this.renew({ ...planned, previous: { ...previous, session: latest.session } }, generateId);
  }

  override async end(id: string, loaded: Stored | undefined, reason: string): Promise<string | undefined> {
    const deletion = this.#previous.destroy(id);
    const attempt = deletion.catch(ignore);
    if (loaded?.session) {
      const causalToken = await super.end(id, loaded, reason);
      // A renewal may have adopted the session only briefly.
      await this.#endRenewals(id, reason);
      if (!this.#hasSwitched) await attempt;
      return causalToken;
    }
    const { causalToken, hasTombstone } = await this.#revokeUnadopted(id, reason);
    await this.#endRenewals(id, reason);
    // Instances with the old code see only the deletion.
    await (this.#hasSwitched && hasTombstone ? attempt : deletion);
    return causalToken;
  }

  /**
   * Whether `principal` is certain to be the first to log in to this anonymous session. The previous store has no
   * compare-and-set, so the earliest tombstone of a derived ID decides. Each login changes the proof, and thus that ID.
   */
  async #claim({ id, loginProof }: Stored, principal: string): Promise<boolean> {
    const digest = (...parts: unknown[]): string => createHash("sha256").update(JSON.stringify(parts)).digest("hex");
    const reason = `login_claim.${digest(id, principal).slice(0, 32)}`;
    return (await this.#revokeEverywhere(digest("login claim", id, loginProof), reason)) === reason;
  }

  /**
   * Saves a write that removes, replaces or competes with a user. The previous store cannot reject the write that would
   * bring them back, so the session moves to Sojourn first, even before the switch.
   */
  async #displaceUser(loaded: Stored, current: Snapshot, userAgent: string | undefined): Promise<Stored | undefined> {
    const { id } = loaded;
    let saved: Stored | undefined;
    try {
      const found = await this.load(id, { userAgent });
      saved = await super.save(loaded, current, userAgent, found.session ? found : await this.#adopt(found, userAgent));
    } catch (error) {
      if (error instanceof SessionEndedError) throw error;
      // No failure may defeat the logout.
      await this.end(id, undefined, "logout");
      if (this.#userOf(current) || !(error instanceof PreviousStoreError)) throw error;
      return undefined;
    }
    await this.#endRenewals(id, "logout");
    // Instances with the old code see only the deletion.
    const deletion = this.#previous.destroy(id);
    await (this.#hasSwitched ? deletion.catch(ignore) : deletion);
    return saved;
  }

  async #endRenewals(id: string, reason: string): Promise<void> {
    const newIds = await readNewIds(this.#previous, id).catch(() => []);
    for (const newId of newIds) await this.end(newId, undefined, reason);
  }

  async #find(id: string, options: LoadOptions): Promise<Stored | undefined> {
    // At older nodes, a read that touches reports an expired session like an unknown one. Only an adoption notices.
    const touch = options.touch && this.#hasSwitched;
    const known = await super.load(id, { ...options, touch }).catch(ignoreUnknown);
    if (known) return options.touch && !touch ? super.load(id, { touch: true, causalToken: known.causalToken }) : known;
    const found = await this.#loadPrevious(id);
    if (!found) return undefined;
    if (this.#hasSwitched) return this.#adopt(found, options.userAgent);
    found.renewalProof = await this.#check(found);
    return found;
  }

  /** Loads a session that both stores have missed, because a parallel request may have just moved it. */
  async #loadMoved(id: string, touch: boolean | undefined): Promise<Stored> {
    try {
      return await super.load(id, { touch });
    } catch (error) {
      if (!(isUnknownId(error) || (error instanceof NotYetError && error.metadata.unasked_regions))) throw error;
    }
    // A node's lookup skips slow replicas, and its cached miss can predate the adoption.
    return super.load(id, { touch, causalToken: await fetchFromAllReplicas(this.settings.client, id) });
  }

  /** Instances with the old code would serve the copy of an ended session, now or after a rollback. */
  async #deleteIfEnded<Result>(id: string, operation: Promise<Result>): Promise<Result> {
    try {
      return await operation;
    } catch (error) {
      if (error instanceof SessionEndedError) await this.#previous.destroy(id).catch(ignore);
      throw error;
    }
  }

  #userOf(snapshot: Snapshot): string {
    return identityOf(snapshot, this.settings.user).login?.principal ?? "";
  }

  #check(stored: Stored): Promise<string | undefined> {
    return checkAdmission(this.settings, stored).catch((error: unknown) => this.#warnIfUncheckable(error));
  }

  #issueProof(principal: string): Promise<string | undefined> {
    return this.settings.client.issueLoginProof(principal).catch((error: unknown) => this.#warnIfUncheckable(error));
  }

  #warnIfUncheckable(error: unknown): undefined {
    if (!(error instanceof InvalidRequestError || error instanceof LimitExceededError)) throw error;
    if (isUnsupported(error)) {
      const message = "logouts miss the sessions in the previous store until you upgrade all Sojourn nodes";
      this.#previous.report(message, Number.POSITIVE_INFINITY);
    } else this.#reportUnadoptable(error);
    return undefined;
  }

  /** Renews a session that stays in the previous store. `checked` is its latest load. */
  async #renewPrevious(planned: Renewal, id: string, checked: Stored): Promise<Renewal> {
    const { previous, userAgent } = planned;
    const renewed = { id, snapshot: previous.snapshot, loginProof: checked.renewalProof ?? checked.loginProof };
    // As after a rotation, the new ID has the old fields until the first save, so that a global logout can keep it.
    const notedId = await this.#previous
      .set(renewed)
      .then(() => noteNewId(this.#previous, previous.id, id))
      .then(() => id, ignore);
    // This writes the note and then reads Sojourn, and a logout does the reverse, so one of them sees the other.
    const outcome = await this.#retireOldId(planned, notedId, checked);
    await this.#previous.destroy(previous.id).catch(ignore);
    if (outcome !== true) {
      await this.#previous.destroy(id).catch(ignore);
      return outcome || { ...planned, renewed };
    }
    const save = (_: string, snapshot: Snapshot): Promise<Stored | undefined> =>
      this.save(renewed, snapshot, userAgent).catch((error: unknown) => {
        if (!(error instanceof PreviousStoreError || isUnknownId(error))) throw error;
        return this.#createAdopted({ ...renewed, snapshot }, userAgent);
      });
    return { ...planned, renewed, save };
  }

  /**
   * Returns whether the login may continue under its new ID, or a renewal within Sojourn if only that is safe.
   *
   * Revoking the old ID immediately could hide a concurrent `Revoke`, because only the earlier tombstone remains.
   * A rotation loses to every tombstone, and once all replicas have it, they reject the old ID.
   */
  async #retireOldId(planned: Renewal, notedId: string | undefined, checked: Stored): Promise<Renewal | boolean> {
    const { client } = this.settings;
    const { id } = checked;
    // An old node ignores a `Revoke` of this ID anyway, and would apply earlier logouts to an adoption.
    if (!checked.renewalProof) return this.#retireWithoutRotation(id);
    let adopted: Stored | undefined;
    try {
      adopted = await this.#createAdopted(checked, planned.userAgent);
    } catch (error) {
      if (isUnadoptable(error)) return this.#retireWithoutRotation(id);
      ignoreEnded(error);
      if (!wasJustRenewed(error) || !(await this.#findRenewal(planned, notedId))) return false;
    }
    if (adopted && (await this.#endIfUserChanged(planned, adopted))) return false;
    const rotation = adopted && (await super.renew({ ...planned, previous: adopted }));
    // No logout could find the new ID.
    if (!notedId) return rotation ?? false;
    const rotated = rotation?.renewed;
    const rejection = await readRejection(client, id);
    if (rotated && rejection instanceof UnavailableError) return rotation;
    if (!wasRenewed(rejection)) return false;
    // The other request of a double click completes its own rotation.
    if (!rotated) return true;
    const merged = await super.load(rotated.id).catch(ignoreEnded);
    if (merged && (await this.#endIfUserChanged(planned, merged))) return false;
    return (await client.revoke(rotated.id, { reason: RENEWED_REASON }).catch(ignoreEnded))?.reason === RENEWED_REASON;
  }

  async #retireWithoutRotation(id: string): Promise<boolean> {
    const adopted = await super.load(id).catch(ignoreUnknown).catch(ignoreEnded);
    return (await this.#revokeEverywhere(id, adopted?.owner ? "replaced" : RENEWED_REASON)) === RENEWED_REASON;
  }

  async #endIfUserChanged({ previous, principal }: Renewal, adopted: Stored): Promise<boolean> {
    // An adopted session has an owner only after a change of user.
    if (!adopted.owner && this.#userOf(adopted.snapshot) === principal) return false;
    await this.end(previous.id, adopted, "replaced");
    return true;
  }

  /** Gives the second request of a double click its own ID, unless the first one's login has ended. */
  async #joinRenewal(planned: Renewal, generateId: () => string): Promise<Renewal | undefined> {
    const { previous } = planned;
    const first = await this.#findRenewal(planned);
    const checked = previous.session ? { ...previous, renewalProof: first?.loginProof } : previous;
    return first && this.#renewPrevious(planned, generateId(), checked);
  }

  /** Returns the session to which another request has renewed this login, unless it has ended. */
  async #findRenewal({ previous, principal }: Renewal, ownId?: string): Promise<Stored | undefined> {
    const firstId = (await readNewIds(this.#previous, previous.id).catch(() => [])).find((id) => id !== ownId);
    const first = firstId === undefined ? undefined : await this.load(firstId).catch(ignoreGone);
    return first && this.#userOf(first.snapshot) === principal ? first : undefined;
  }

  /** Returns the reason of the ID's earliest revocation at any replica, or `undefined` if one is unreachable. */
  async #revokeEverywhere(id: string, reason: string): Promise<string | undefined> {
    const { hasTombstone, firstReason } = await this.#revokeUnadopted(id, reason);
    return hasTombstone && firstReason === reason ? confirmFirstReason(this.settings.client, id, reason) : firstReason;
  }

  /** Leaves a tombstone, which keeps a stale save or a racing adoption from undoing the logout. */
  async #revokeUnadopted(id: string, reason: string): Promise<Revocation> {
    const revocation = { hasTombstone: true, firstReason: reason };
    try {
      const revoked = await this.settings.client.revoke(id, { reason });
      return { hasTombstone: true, firstReason: revoked.reason, causalToken: revoked.causalToken };
    } catch (error) {
      if (!isUnknownId(error)) ignoreEnded(error);
      if (error instanceof SessionNotFoundError && !isUnknownId(error)) return revocation;
    }
    try {
      // At older nodes, only a session can have a tombstone.
      await this.#createAdopted({ id, snapshot: new Snapshot({}) }, undefined);
    } catch (error) {
      // The ID is malformed, the namespace is full or the node cannot adopt.
      if (error instanceof LimitExceededError || error instanceof InvalidRequestError) revocation.hasTombstone = false;
      else if (!isUnresolved(error)) ignoreEnded(error);
    }
    // This also ends a session that was adopted and then rotated.
    return { ...revocation, causalToken: await super.end(id, undefined, reason) };
  }

  async #loadPrevious(id: string): Promise<Stored | undefined> {
    const found = await this.#previous.get(id);
    if (!found) return undefined;
    const { data: original, loginProof } = found;
    const fields = Object.entries(original).filter(([name]) => name === "cookie" || this.settings.isFieldName(name));
    try {
      return { id, snapshot: new Snapshot(Object.fromEntries(fields)), original, loginProof };
    } catch (error) {
      throw this.#reportUnadoptable(error);
    }
  }

  async #savePrevious(stored: Stored): Promise<Stored> {
    try {
      stored.snapshot.principal(this.settings.user);
    } catch (error) {
      // There is still time to set the user option.
      this.#reportUnadoptable(error);
    }
    await this.#previous.set(stored);
    return stored;
  }

  async #adopt(found: Stored, userAgent: string | undefined): Promise<Stored> {
    const adopted = await this.#createAdopted(found, userAgent).catch((error: unknown) => {
      throw isUnadoptable(error) ? this.#reportUnadoptable(error) : error;
    });
    const again = await this.#loadPrevious(found.id).catch(ignore);
    const caughtUp = again && (await this.#copyLateWrite(found, again.snapshot, userAgent));
    if (again && this.#hasSwitched) await this.#previous.destroy(found.id).catch(ignore);
    return caughtUp ?? adopted;
  }

  /** Copies a write that reached the previous store during the adoption, unless Sojourn has newer values. */
  async #copyLateWrite(found: Stored, late: Snapshot, userAgent: string | undefined): Promise<Stored | undefined> {
    const changes = late.changesSince(found.snapshot);
    if (!changes) return undefined;
    const latest = await super.load(found.id);
    const names = [...Object.keys(changes.set), ...changes.remove];
    if (!names.every((name) => latest.snapshot.hasSameField(name, found.snapshot))) return latest;
    await super.save(found, late, userAgent, latest);
    return super.load(found.id);
  }

  async #createAdopted({ id, snapshot, loginProof }: Stored, userAgent: string | undefined): Promise<Stored> {
    try {
      return await super.create(id, snapshot, userAgent, { switchedAtMs: this.#previous.switchAtMs, loginProof });
    } catch (error) {
      if (error instanceof SojournError && error.metadata.adoption_ended_at_ms) {
        const message = "the absolute timeout has passed since previous.switchAt, so no more sessions are adopted";
        this.#previous.report(message, Number.POSITIVE_INFINITY);
      }
      throw error;
    }
  }

  #reportUnadoptable(error: unknown): SojournError {
    let why = "the user function failed";
    if (error instanceof SojournError) why = error instanceof UsageError ? error.message : error.reason;
    return this.#previous.report(`a session in the previous store cannot be adopted: ${why}`);
  }
}
