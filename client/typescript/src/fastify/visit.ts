import { randomBytes } from "node:crypto";
import { ignoreEnded } from "../renewal.js";
import { type RequestScope, requestScope } from "../request-scope.js";
import { type Callback, notify, withHttpStatus } from "../store/callbacks.js";
import { OperationQueue } from "../store/queue.js";
import { ignoreUnresolved, type Repository } from "../store/repository.js";
import { saveRotated } from "../store/rotation.js";
import { peekUser, type Snapshot } from "../store/snapshot.js";
import type { Renewal, Stored } from "../store/stored.js";
import { TrackedSession } from "../store/tracked-session.js";
import { staleGenerationError, toImplicitSnapshot } from "./generation.js";
import { completion, copyOf, type ExpectedWrites } from "./outer-store.js";
import {
  callPlugin,
  generate,
  type PluginSession,
  type PluginStore,
  redirect,
  regenerateWithoutRenewal,
  requestOf,
  storeOf,
} from "./plugin.js";

const generateId = (): string => randomBytes(24).toString("base64url");

/** The session from a `regenerate`. */
interface Regenerated {
  session: PluginSession;
  /** Its fields at that time. */
  initial: PluginSession;
  outer: PluginStore;
}

/** One request's use of a loaded session. It renews the session as in Express. */
export class Visit implements RequestScope {
  readonly #queue = new OperationQueue();
  readonly #loaded: TrackedSession;
  #tracked: TrackedSession;
  /** The loaded session, and those that a `regenerate` has replaced. */
  readonly #byId = new Map<string, TrackedSession>();
  #request: object | undefined;
  #regenerated: Regenerated | undefined;

  constructor(
    readonly repository: Repository,
    readonly writes: ExpectedWrites,
    stored: Stored,
  ) {
    this.#loaded = new TrackedSession(repository, stored.id, false, undefined);
    this.#loaded.stored = stored;
    this.#tracked = this.#loaded;
    this.#byId.set(stored.id, this.#loaded);
  }

  /** Returns a replacement for the `regenerate` method of a session, which may have been loaded from `stored`. */
  createRegenerate(stored?: Stored): (...args: unknown[]) => unknown {
    const visit = this;
    return function (this: PluginSession, ...args) {
      const store = storeOf(this);
      // Sojourn chooses a renewed ID, which a wrapper that changes IDs could not map back to a cookie.
      if (!store || (stored && stored.id !== (this.sessionStoreId ?? this.sessionId))) {
        return regenerateWithoutRenewal(this, args);
      }
      visit.#request ??= requestOf(this);
      // A request can inherit another one's async context, but must never share its new ID.
      const own =
        stored && visit.#request !== requestOf(this) ? new Visit(visit.repository, visit.writes, stored) : visit;
      const done = own.#regenerate(this, own.#regenerated?.outer ?? store, args.find(Array.isArray));
      const callback = args.find((arg) => typeof arg === "function") as Callback | undefined;
      return callback ? notify(done, callback) : done.catch((error) => Promise.reject(withHttpStatus(error)));
    };
  }

  noteSaved(stored: Stored): void {
    if (stored.id === this.#tracked.id) this.#tracked.stored = stored;
  }

  resolveOwnId(id: string): string | undefined {
    const currentId = this.#regenerated?.session.sessionId ?? this.#loaded.id;
    // With other stores, `sessionStoreId` outlasts `regenerate`, so applications may have read it earlier.
    return id === currentId || this.#byId.has(id) ? currentId : undefined;
  }

  async observeLogout<Result>(principal: string | undefined, send: () => Promise<Result>): Promise<Result> {
    const { renewal } = this.#tracked;
    if (!renewal?.renewed) return this.#tracked.observeLogout(principal, send);
    // To the application, the regenerated session has no user yet, so a login may follow this logout too.
    const renewed = new TrackedSession(this.repository, renewal.renewed.id, false, undefined);
    renewed.stored = renewal.renewed;
    const result = await renewed.observeLogout(principal, send);
    this.#tracked.renewal = renewed.renewAfterOwnLogout({ ...renewal, renewed: undefined }) ?? renewal;
    return result;
  }

  destroy(id: string, callback: Callback = () => {}): void {
    // Applications destroy the old ID after `regenerate`, which is no logout.
    const end = (): Promise<void> => (this.#byId.get(id) ?? this.#tracked).end("logout");
    notify(this.#queue.add(end), callback);
  }

  async #regenerate(old: PluginSession, outer: PluginStore, keys: unknown): Promise<void> {
    const { recentProof, settings } = this.repository;
    await recentProof.refresh(settings.client);
    const replaced = this.#tracked;
    await this.#queue.add(() => this.#replaceSession(old, outer, keys));
    if (!replaced.isRetired) return;
    // The ID is already invalid, so this only informs a wrapper.
    this.#byId.set(replaced.id, replaced);
    await completion((done) => this.#destroyThrough(outer, replaced.id, done));
  }

  async #replaceSession(old: PluginSession, outer: PluginStore, keys: unknown): Promise<void> {
    const { settings } = this.repository;
    // No browser has the ID of an unsaved renewal, so it can stay.
    const renewal = this.#tracked.renewal ?? (await this.#invalidateId(old));
    const session = await generate(old, keys);
    this.#track(session.sessionId, renewal);
    const user = (): string | undefined => peekUser(session, settings.user);
    // Until a user is set, the renewed ID is the one that a global logout must keep.
    let id = session.sessionId;
    const currentId = (): string => {
      if (session === this.#regenerated?.session) id = this.#idFor(user() ?? renewal?.principal);
      return id;
    };
    // The browser may be getting a valid cookie from the other request of a double click.
    const hasCookie = (): boolean => !this.#tracked.renewal || !!renewal?.save || user() !== renewal?.principal;
    // Only a save completes the renewal, so the plugin must not skip it.
    const isModified = (): unknown => !!this.#tracked.renewal || callPlugin(session, "isModified");
    redirect(session, this.#storeFor(outer), currentId, () => (hasCookie() ? this.#idFor(user()) : undefined));
    Object.defineProperties(session, {
      regenerate: { value: this.createRegenerate(), writable: true },
      isModified: { value: isModified, writable: true },
    });
    const initial = copyOf(session);
    this.#regenerated = { session, initial, outer };
    if (!renewal || user() !== undefined) await this.#saveThrough(outer, initial);
  }

  /** Returns the store of a regenerated session, and of those that are reloaded from it. */
  #storeFor(outer: PluginStore): PluginStore {
    const saveOr = (session: object, callback: Callback, forward: () => void): void =>
      session === this.#regenerated?.session ? notify(this.#saveRegenerated(this.#regenerated), callback) : forward();
    return {
      get: (_, callback) => {
        // This is a reload, which expects that `regenerate` has saved the session.
        const saving = this.#queue.add(async () => {
          if (this.#tracked.renewal && this.#regenerated) await this.#saveThrough(outer, this.#regenerated.initial);
        });
        notify(saving, (error) => (error ? callback(error) : outer.get(this.#tracked.id, callback)));
      },
      set: (id, session, callback) => saveOr(session, callback, () => outer.set(id, session, callback)),
      compareAndSet: (id, generation, session, callback) =>
        saveOr(session, callback, () => outer.compareAndSet(id, generation, session, callback)),
      destroy: (id, callback) =>
        this.destroy(id, (error) => (error ? callback(error) : this.#destroyThrough(outer, id, callback))),
    };
  }

  #destroyThrough(outer: PluginStore, id: string, callback: Callback): void {
    requestScope.run(this, () => outer.destroy(id, callback));
  }

  /** Returns the renewal, if a user was logged in. */
  async #invalidateId(old: PluginSession): Promise<Renewal | undefined> {
    const planned = this.#tracked.planRenewal();
    const renewal = planned && (await this.#tracked.renew(planned, generateId));
    if (!renewal) await this.#tracked.end("logout").catch(ignoreUnresolved);
    if (renewal && !renewal.save && old.sessionStoreId) throw staleGenerationError();
    if (!renewal?.needsSibling) return renewal;
    // The plugin chooses the cookie before it saves, so this cannot wait until then.
    const renewed = await renewal.save?.(generateId(), renewal.previous.snapshot).catch(ignoreEnded);
    const { client } = this.repository.settings;
    return { ...renewal, renewed, save: renewed && ((_, current) => saveRotated(client, renewed, current)) };
  }

  /** Only the same user may keep the renewed ID. */
  #idFor(principal: string | undefined): string {
    const { id, renewal } = this.#tracked;
    return renewal?.renewed && renewal.principal === principal ? renewal.renewed.id : id;
  }

  #track(id: string, renewal: Renewal | undefined): void {
    this.#tracked = new TrackedSession(this.repository, id, true, undefined);
    this.#tracked.renewal = renewal;
  }

  async #saveRegenerated({ session, outer }: Regenerated): Promise<void> {
    const current = copyOf(session);
    const isSaved = await this.#queue.add(() => this.#saveThrough(outer, current));
    if (!isSaved && session.sessionStoreId) throw staleGenerationError();
  }

  /** Returns false if the write was discarded. */
  async #saveThrough(outer: PluginStore, session: PluginSession): Promise<boolean> {
    const { user } = this.repository.settings;
    const id = this.#idFor(peekUser(session, user));
    let isDiscarded = false;
    await this.writes.send(outer, id, session, async (data) => {
      isDiscarded = !(await this.#save(toImplicitSnapshot(id, data, user)));
    });
    return !isDiscarded;
  }

  async #save(current: Snapshot): Promise<Stored | undefined> {
    const id = this.#idFor(current.principal(this.repository.settings.user));
    if (id !== this.#tracked.id) this.#track(id, this.#tracked.renewal);
    try {
      return await this.#tracked.save(this.#tracked.stored, current);
    } catch (error) {
      // No browser gets an ID that was not saved. Free its place in the user's session limit if possible.
      const renewed = this.#tracked.renewal?.renewed;
      if (renewed) await this.repository.end(renewed.id, renewed, "replaced").catch(() => {});
      throw error;
    }
  }
}
