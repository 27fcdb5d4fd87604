import { randomBytes } from "node:crypto";
import { ignoreEnded } from "../renewal.js";
import type { RequestScope } from "../request-scope.js";
import { type Callback, notify, withHttpStatus } from "../store/callbacks.js";
import { OperationQueue } from "../store/queue.js";
import { ignoreUnresolved, type Repository } from "../store/repository.js";
import { saveRotated } from "../store/rotation.js";
import { peekUser, type Snapshot } from "../store/snapshot.js";
import type { Renewal, Stored } from "../store/stored.js";
import { TrackedSession } from "../store/tracked-session.js";
import { staleGenerationError, toImplicitSnapshot } from "./generation.js";
import { callPlugin, generate, type PluginSession, type PluginStore, redirect, requestOf, storeOf } from "./plugin.js";

const generateId = (): string => randomBytes(24).toString("base64url");

/** One request's use of a loaded session. It renews the session as in Express, and is then the new session's store. */
export class Visit implements RequestScope, PluginStore {
  readonly #queue = new OperationQueue();
  readonly #loaded: TrackedSession;
  #tracked: TrackedSession;
  #request: object | undefined;
  /** The session from the last `regenerate`, and its fields at that time. */
  #regenerated: { session: PluginSession; initial: Snapshot } | undefined;

  constructor(
    readonly repository: Repository,
    readonly store: PluginStore,
    stored: Stored,
  ) {
    this.#loaded = new TrackedSession(repository, stored.id, false, undefined);
    this.#loaded.stored = stored;
    this.#tracked = this.#loaded;
  }

  /** Returns a replacement for the `regenerate` method of a session, which may have been loaded from `stored`. */
  createRegenerate(stored?: Stored): (...args: unknown[]) => unknown {
    const visit = this;
    return function (this: PluginSession, ...args) {
      // An application's wrapper around the store must see every write.
      if (![visit, visit.store].includes(storeOf(this) as PluginStore)) return callPlugin(this, "regenerate", ...args);
      visit.#request ??= requestOf(this);
      // A request can inherit another one's async context, but must never share its new ID.
      const own =
        stored && visit.#request !== requestOf(this) ? new Visit(visit.repository, visit.store, stored) : visit;
      const done = own.#regenerate(this, args.find(Array.isArray));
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
    return id === currentId || id === this.#loaded.id ? currentId : undefined;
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

  get(_id: string, callback: Callback<unknown>): void {
    // This is a reload, which expects that `regenerate` has saved the session.
    const saving = this.#queue.add(async () => {
      if (this.#tracked.renewal && this.#regenerated) await this.#save(this.#regenerated.initial);
    });
    notify(saving, (error) => (error ? callback(error) : this.store.get(this.#tracked.id, callback)));
  }

  set(id: string, session: object, callback: Callback): void {
    if (session !== this.#regenerated?.session) this.store.set(id, session, callback);
    else notify(this.#saveSession(this.#regenerated.session), callback);
  }

  compareAndSet(id: string, generation: string, session: object, callback: Callback): void {
    if (session !== this.#regenerated?.session) this.store.compareAndSet(id, generation, session, callback);
    else notify(this.#saveSession(this.#regenerated.session), callback);
  }

  destroy(id: string, callback: Callback = () => {}): void {
    // Applications destroy the old ID after `regenerate`, which is no logout.
    const end = (): Promise<void> => (id === this.#loaded.id ? this.#loaded : this.#tracked).end("logout");
    notify(this.#queue.add(end), callback);
  }

  async #regenerate(old: PluginSession, keys: unknown): Promise<void> {
    const { recentProof, settings } = this.repository;
    await recentProof.refresh(settings.client);
    // At such nodes, a global logout keeps all IDs of a record, and so a copy's concurrent rotation too.
    if (recentProof.isUnsupported && !this.#regenerated) await callPlugin(old, "regenerate", keys);
    else await this.#queue.add(() => this.#replaceSession(old, keys));
  }

  async #replaceSession(old: PluginSession, keys: unknown): Promise<void> {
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
    redirect(session, this, currentId, () => (hasCookie() ? this.#idFor(user()) : undefined));
    Object.defineProperties(session, {
      regenerate: { value: this.createRegenerate(), writable: true },
      isModified: { value: isModified, writable: true },
    });
    const initial = this.#snapshot(session);
    this.#regenerated = { session, initial };
    if (!renewal || user() !== undefined) await this.#save(initial);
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

  #snapshot(session: PluginSession): Snapshot {
    const { user } = this.repository.settings;
    return toImplicitSnapshot(this.#idFor(peekUser(session, user)), session, user);
  }

  async #saveSession(session: PluginSession): Promise<void> {
    const current = this.#snapshot(session);
    const saved = await this.#queue.add(() => this.#save(current));
    if (!saved && session.sessionStoreId) throw staleGenerationError();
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
