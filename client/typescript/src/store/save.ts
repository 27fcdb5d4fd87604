// Writes a request's changes to a session in Sojourn. The ID stays the same, even if the user changes.
//
// Two mechanisms keep users apart. A replica that has the change of user rejects a stale write, because the owner
// attribute is not as expected. One that lacks it accepts the write in the old user generation, which merges discard.
import { randomBytes } from "node:crypto";
import { ConflictError, LimitExceededError, RateLimitedError, UsageError } from "../errors.js";
import type { Attributes, Login, UpdateOptions } from "../options.js";
import { endUnderAnyId, replaceContent, supportsRenewal } from "../renewal.js";
import type { Session, UpdateResult } from "../results.js";
import { COOKIE_ATTRIBUTE, type Difference, type Snapshot } from "./snapshot.js";
import {
  fromSession,
  NOBODY,
  OWNER_ATTRIBUTE,
  type Owner,
  type Stored,
  type StoreSettings,
  toLogin,
  toStored,
} from "./stored.js";
import { toPrincipal } from "./user.js";

/** Each further attempt needs another concurrent change of user. */
const ATTEMPTS_MAX = 4;
const RENEWAL_ROLE_PREFIX = "sojourn:renewal:";

export class Save {
  readonly #loadedUser: string | undefined;
  readonly #wantedUser: string | undefined;

  constructor(
    readonly settings: StoreSettings,
    readonly loaded: Stored,
    readonly current: Snapshot,
    readonly changes: Difference,
    readonly userAgent: string | undefined,
  ) {
    this.#loadedUser = loaded.snapshot.principal(settings.user);
    this.#wantedUser = current.principal(settings.user);
  }

  /** `known` is the newest known state. Returns `undefined` if the write was stale and has been discarded. */
  async run(known: Stored): Promise<Stored | undefined> {
    let latest = known;
    for (let attempt = 1; ; attempt += 1) {
      try {
        return await (latest === this.loaded ? this.#apply(latest) : this.#reconcile(latest));
      } catch (error) {
        if (!(error instanceof ConflictError) || attempt === ATTEMPTS_MAX) throw error;
      }
      const options = { causalToken: latest.causalToken, allowStale: true };
      latest = fromSession(await this.settings.client.get(latest.id, options), this.settings);
    }
  }

  #apply(latest: Stored): Promise<Stored> {
    if (this.#wantedUser === this.#loadedUser) {
      const { generationField } = this.settings;
      const login = latest.session?.login;
      const isRenewal = login?.principal && generationField && generationField in this.changes.set;
      const changes = isRenewal ? { ...this.changes, login: makeExclusive(login) } : this.changes;
      return this.#writeFields(latest, latest.owner, changes);
    }
    return this.#loadedUser === undefined ? this.#logIn(latest) : this.#replaceUser(latest);
  }

  /** Decides what remains of the write, given that other requests may have changed the user. */
  async #reconcile(latest: Stored): Promise<Stored | undefined> {
    const { user, generationField } = this.settings;
    if (generationField && !latest.snapshot.hasSameField(generationField, this.loaded.snapshot)) return undefined;
    const latestUser = latest.snapshot.principal(user);
    const userChanges = (latest.owner?.[0] ?? 0) - (this.loaded.owner?.[0] ?? 0);
    const wasAnonymous = this.#loadedUser === undefined;
    if (userChanges === 0 && latestUser === this.#loadedUser) return this.#apply(latest);

    if (this.#wantedUser === this.#loadedUser) {
      // A visitor's write, such as to a cart, survives their own login, unless it would overwrite the user.
      if (!wasAnonymous || userChanges > 1) return undefined;
      const merged = { ...latest.snapshot.toData(), ...this.changes.set };
      for (const name of this.changes.remove) delete merged[name];
      // No replica has this owner, so the request's later writes are checked here too.
      const owner: Owner = [this.loaded.owner?.[0] ?? 0, ""];
      return toPrincipal(user(merged)) === latestUser ? this.#writeFields(latest, owner) : undefined;
    }
    // A double click: the other request has made the same change.
    if (this.#wantedUser === latestUser) {
      return wasAnonymous ? this.#writeFields(latest, latest.owner) : { ...latest, snapshot: this.current };
    }
    if (this.#wantedUser === undefined) return latestUser === this.#loadedUser ? this.#replaceUser(latest) : undefined;
    if (latestUser === undefined) return wasAnonymous ? this.#logIn(latest) : undefined;
    await this.#end(latest, "login_conflict");
    return undefined;
  }

  async #writeFields(latest: Stored, owner: Owner | undefined, changes: UpdateOptions = this.changes): Promise<Stored> {
    const { causalToken } = await this.#update(latest, changes);
    return { id: latest.id, snapshot: this.current, session: latest.session, causalToken, owner };
  }

  async #logIn(latest: Stored): Promise<Stored> {
    return toStored(await this.#setUser(latest, this.#wantedUser, this.changes), this.current);
  }

  /** Leaves exactly this request's fields. Only the response to the logout shows all that its user has written. */
  async #replaceUser(latest: Stored): Promise<Stored> {
    const { current, settings } = this;
    const { idleTimeoutMs } = this.changes;
    const set = current.attributes();
    if (!supportsRenewal(latest.session as Session)) {
      await this.#end(latest, "logout");
      if (this.#wantedUser === undefined) return { ...latest, snapshot: current };
      throw new UsageError("these nodes cannot change a session's user; upgrade them, or regenerate the session first");
    }
    const kept = this.#wantedUser === undefined ? set : this.#frameworkAttributes(set);
    const vacant = await this.#logOut(latest, kept);
    const rest = replaceContent(vacant, { set: { ...set, [OWNER_ATTRIBUTE]: vacant.attributes[OWNER_ATTRIBUTE] } });
    const stored = toStored(vacant, current);
    if (this.#wantedUser !== undefined) {
      return toStored(await this.#setUser(stored, this.#wantedUser, { ...rest, idleTimeoutMs }), current);
    }
    if ([rest.remove, rest.increment, rest.removeFromSets].some((part) => Object.keys(part ?? {}).length > 0)) {
      const cleanup = { ...rest, set: {}, causalToken: stored.causalToken };
      stored.causalToken = (await settings.client.update(stored.id, cleanup)).causalToken;
    }
    return stored;
  }

  #frameworkAttributes(attributes: Attributes): Attributes {
    const names = [COOKIE_ATTRIBUTE, this.settings.generationField];
    return Object.fromEntries(Object.entries(attributes).filter(([name]) => names.includes(name)));
  }

  async #logOut(latest: Stored, set: Attributes): Promise<Session> {
    const remove = Object.keys(latest.snapshot.attributes()).filter((name) => !Object.hasOwn(set, name));
    try {
      return await this.#setUser(latest, undefined, { set, remove, idleTimeoutMs: this.changes.idleTimeoutMs });
    } catch (error) {
      // No limit may defeat a logout.
      if (error instanceof LimitExceededError || error instanceof RateLimitedError) {
        await this.#end(latest, "logout");
      }
      throw error;
    }
  }

  async #setUser(latest: Stored, principal: string | undefined, changes: UpdateOptions): Promise<Session> {
    const owner: Owner = [(latest.owner?.[0] ?? 0) + 1, principal ?? ""];
    const set = { ...changes.set, [OWNER_ATTRIBUTE]: owner };
    const { generationField } = this.settings;
    const isRenewal =
      principal && latest.session?.userGeneration && generationField && this.current.field(generationField);
    const plain = toLogin(principal, this.userAgent) ?? NOBODY;
    const login = isRenewal ? makeExclusive(plain) : plain;
    return (await this.#update(latest, { ...changes, set, login, returnSession: true })).session as Session;
  }

  #update({ id, owner, snapshot, causalToken }: Stored, changes: UpdateOptions): Promise<UpdateResult> {
    const { client, generationField } = this.settings;
    const expect: Attributes = { [OWNER_ATTRIBUTE]: owner };
    if (generationField) expect[generationField] = snapshot.field(generationField);
    return client.update(id, Object.assign({ expect, touch: true, causalToken, allowStale: true }, changes));
  }

  async #end({ id, session }: Stored, reason: string): Promise<void> {
    await endUnderAnyId(this.settings.client, id, session, { reason });
  }
}

/**
 * Adds a random role, so that a concurrent login ends the session. A framework with generations renews a cookie under
 * the same ID, so a copy's renewal could otherwise win the merge, and be the one that a global logout has kept.
 */
function makeExclusive(login: Login): Login {
  const roles = (login.roles ?? []).filter((role) => !role.startsWith(RENEWAL_ROLE_PREFIX));
  return { ...login, roles: [...roles, RENEWAL_ROLE_PREFIX + randomBytes(6).toString("hex")] };
}
