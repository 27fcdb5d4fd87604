import { randomBytes } from "node:crypto";
import { ignoreEnded } from "../renewal.js";
import type { RequestScope } from "../request-scope.js";
import { type Callback, notify } from "../store/callbacks.js";
import { OperationQueue } from "../store/queue.js";
import { ignoreUnresolved, type Repository } from "../store/repository.js";
import { saveRotated } from "../store/rotation.js";
import { peekUser } from "../store/snapshot.js";
import type { Renewal, Stored } from "../store/stored.js";
import { TrackedSession } from "../store/tracked-session.js";
import { staleGenerationError, toImplicitSnapshot } from "./generation.js";
import { copyOf, type ExpectedWrites, emptyCopy } from "./outer-store.js";
import {
  callPlugin,
  destroyAfter,
  generate,
  type PluginRequest,
  type PluginSession,
  type PluginStore,
  redirect,
  regenerateWithoutRenewal,
  requestOf,
  type SessionMethod,
  settle,
  storeIdOf,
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

/** Returns the visit of a session's request, given the session's `regenerate` method. */
const visitsByMethod = new WeakMap<object, (session: PluginSession) => Visit>();
const visitsByRequest = new WeakMap<object, Visit>();

export function visitOf({ session }: PluginRequest): Visit | undefined {
  return session ? visitsByMethod.get(session.regenerate as object)?.(session) : undefined;
}

/** One request's use of a loaded session. It renews the session as in Express. */
export class Visit implements RequestScope {
  readonly #queue = new OperationQueue();
  readonly #loaded: TrackedSession;
  #tracked: TrackedSession;
  #isAssigned = false;
  #regenerated: Regenerated | undefined;

  constructor(
    readonly repository: Repository,
    readonly writes: ExpectedWrites,
    stored: Stored,
  ) {
    this.#loaded = new TrackedSession(repository, stored.id, false, undefined);
    this.#loaded.stored = stored;
    this.#tracked = this.#loaded;
  }

  /** Returns replacements for the methods of a session, which may have been loaded from `stored`. */
  createMethods(stored?: Stored): Record<"regenerate" | "destroy", SessionMethod> {
    const visits = new WeakMap<object, Visit>();
    const visitFor = (session: PluginSession): Visit => {
      const request = requestOf(session);
      if (!stored || !request) return this;
      const visit = visits.get(request) ?? this.#assignTo(request, stored);
      visits.set(request, visit);
      return visit;
    };
    const regenerate: SessionMethod = function (...args) {
      const visit = visitFor(this);
      const store = storeOf(this);
      // Sojourn chooses a renewed ID, which a wrapper that changes IDs could not map back to a cookie.
      if (!store || !visit.#knows(this)) return regenerateWithoutRenewal(this, args);
      return settle(visit.#regenerate(this, visit.#regenerated?.outer ?? store, args.find(Array.isArray)), args);
    };
    visitsByMethod.set(regenerate, visitFor);
    const destroy = destroyAfter(async (session) => {
      const visit = visitFor(session);
      if (visit.#knows(session)) await visit.end(storeIdOf(session));
    });
    return { regenerate, destroy };
  }

  #assignTo(request: object, stored: Stored): Visit {
    const earlier = visitsByRequest.get(request);
    // A reload continues the request's visit, even if a wrapper has lost the async context.
    if (earlier?.writes === this.writes && earlier.resolveOwnId(stored.id)) return earlier;
    // Requests can share an async context or a load, but must never share a new ID.
    const visit = this.#isAssigned ? new Visit(this.repository, this.writes, stored) : this;
    visit.#isAssigned = true;
    visitsByRequest.set(request, visit);
    return visit;
  }

  #knows(session: PluginSession): boolean {
    return this.#regenerated !== undefined || storeIdOf(session) === this.#loaded.id;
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

  end(id: string): Promise<void> {
    // Applications destroy the old ID after `regenerate`, which is no logout.
    return this.#queue.add(() => (id === this.#loaded.id ? this.#loaded : this.#tracked).end("logout"));
  }

  async #regenerate(old: PluginSession, outer: PluginStore, keys: unknown): Promise<void> {
    const { recentProof, settings } = this.repository;
    await recentProof.refresh(settings.client);
    const replaced = this.#tracked;
    await this.#queue.add(() => this.#replaceSession(old, outer, keys));
    if (replaced.isRetired) await emptyCopy(outer, replaced.id, old);
  }

  async #replaceSession(old: PluginSession, outer: PluginStore, keys: unknown): Promise<void> {
    const { settings } = this.repository;
    // No browser has the ID of an unsaved renewal, so it can stay.
    const renewal = this.#tracked.renewal ?? (await this.#invalidateId());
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
    for (const [name, value] of Object.entries({ ...this.createMethods(), isModified })) {
      Object.defineProperty(session, name, { value, writable: true });
    }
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
      destroy: (id, callback) => outer.destroy(id, callback),
    };
  }

  /** Returns the renewal, if a user was logged in. */
  async #invalidateId(): Promise<Renewal | undefined> {
    const planned = this.#tracked.planRenewal();
    const renewal = planned && (await this.#tracked.renew(planned, generateId));
    if (!renewal) await this.#tracked.end("logout").catch(ignoreUnresolved);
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
    if (id !== this.#tracked.id) this.#track(id, this.#tracked.renewal);
    const tracked = this.#tracked;
    let isDiscarded = false;
    try {
      await this.writes.send(outer, id, session, async (data) => {
        isDiscarded = !(await tracked.save(tracked.stored, toImplicitSnapshot(id, data, user)));
      });
      return !isDiscarded;
    } catch (error) {
      // No browser gets an ID that was not saved. Free its place in the user's session limit if possible.
      const renewed = tracked.renewal?.renewed;
      if (renewed) await this.repository.end(renewed.id, renewed, "replaced").catch(() => {});
      throw error;
    }
  }
}
