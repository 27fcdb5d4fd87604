import { ConflictError, SessionEndedError, SessionRotatedError } from "./errors.js";
import { leaveCookie } from "./fastify/cookie-guard.js";
import {
  generationOf,
  isRotatedId,
  LOGIN_GENERATION_FIELD,
  METADATA_FIELD,
  staleGenerationError,
  toSnapshot,
} from "./fastify/generation.js";
import { watchHandlers } from "./fastify/handler-start.js";
import { currentMiss, endUnresolved, type Miss, missOf, noteLoad } from "./fastify/misses.js";
import { ExpectedWrites, isForWrapper } from "./fastify/outer-store.js";
import { originalOf, type PluginSession, requestOf } from "./fastify/plugin.js";
import { Visit, visitOf } from "./fastify/visit.js";
import { ignoreEnded, wasJustRenewed } from "./renewal.js";
import { requestScope } from "./request-scope.js";
import { type Callback, notify } from "./store/callbacks.js";
import { openRepository, type StoreOptions } from "./store/options.js";
import { ignoreUnresolved, isUnresolved, type Repository } from "./store/repository.js";
import type { SessionData, Snapshot } from "./store/snapshot.js";
import type { Stored } from "./store/stored.js";
import { defaultFastifyUser } from "./store/user.js";
import { rejectUnknownOptions } from "./validation.js";

/** The plugin copies only enumerable fields from `get` to the session that it later saves. */
const BASELINE_FIELD = "__sojournBaseline";

export type SojournStoreOptions = Omit<StoreOptions, "previous">;

/** Returns what a request has loaded. As a function, it is left out of JSON. */
type Baseline = () => Stored;

/** The baselines of session objects that have been saved. */
const lastSaved = new WeakMap<object, Stored>();

const SELF: unique symbol = Symbol("self");

/** A store for @fastify/session. It writes only the fields that a request has changed. */
export class SojournStore {
  readonly #repository: Repository;
  readonly #writes = new ExpectedWrites();
  /** A `Proxy` for the store has none of its private members. */
  private readonly [SELF] = this;

  constructor({ client, user = defaultFastifyUser, absoluteTimeoutMs, ...rest }: SojournStoreOptions = {}) {
    rejectUnknownOptions(rest);
    const framework = { isFieldName: (name: string) => name !== "__proto__", generationField: METADATA_FIELD };
    this.#repository = openRepository({ client, user, absoluteTimeoutMs }, framework);
    watchHandlers(this);
  }

  get<Session>(id: string, callback: Callback<Session | null>): void {
    this[SELF].#get(id, callback);
  }

  #get<Session>(id: string, callback: Callback<Session | null>): void {
    notify(this.#repository.load(id, { touch: true }), (error, stored) => {
      const cause = isUnresolved(error) ? "unresolved" : wasJustRenewed(error) && "renewed";
      const miss: Miss | undefined = cause ? { id, repository: this.#repository, cause } : undefined;
      noteLoad(id, miss);
      if (miss) return currentMiss.run(miss, () => callback(null, null));
      if (!stored) return callback(error instanceof SessionEndedError ? null : error, null);
      const { [LOGIN_GENERATION_FIELD]: loginGeneration, ...data } = stored.snapshot.toData();
      if (loginGeneration !== undefined && loginGeneration !== generationOf(id, stored.snapshot))
        return callback(null, null);
      // A reload continues the request's visit.
      const visit = this.#visitOf(id) ?? new Visit(this.#repository, this.#writes, stored);
      const session = {
        ...visit.createMethods(stored),
        ...data,
        [BASELINE_FIELD]: () => stored,
      };
      requestScope.run(visit, () => callback(null, session as Session));
    });
  }

  set(id: string, session: object, callback?: Callback): void {
    const saving = this[SELF].#set(id, session as SessionData).catch((error: unknown) => {
      ignoreEnded(error);
      leaveCookie(id, session);
    });
    notify(saving, callback);
  }

  /** Fails with the `code` `ENOENT` if the session has ended or was regenerated, as the plugin requires. */
  compareAndSet(id: string, generation: string, session: object, callback?: Callback): void {
    const saving = this[SELF]
      .#compareAndSet(id, generation, session as SessionData)
      .catch(ignoreEnded)
      .then((isCurrent) => {
        if (isCurrent) return;
        leaveCookie(id, session);
        throw staleGenerationError();
      });
    notify(saving, callback);
  }

  destroy(id: string, callback?: Callback): void {
    notify(this[SELF].#destroy(id), callback);
  }

  async #destroy(id: string): Promise<void> {
    const visit = this.#visitOf(id);
    if (visit) await visit.end(id);
    else
      await Promise.all([this.#repository.end(id, undefined, "logout"), this.#endUnresolved(currentMiss.getStore())]);
  }

  #visitOf(id: string): Visit | undefined {
    const scope = requestScope.getStore();
    return scope instanceof Visit && scope.writes === this.#writes && scope.resolveOwnId(id) ? scope : undefined;
  }

  async #endUnresolved(miss: Miss | undefined): Promise<void> {
    if (miss?.repository === this.#repository) await endUnresolved(miss);
  }

  async #save(loaded: Stored, current: Snapshot): Promise<Stored | undefined> {
    try {
      return await this.#repository.save(loaded, current);
    } catch (error) {
      // A logout also applies under a renewed ID.
      if (error instanceof SessionRotatedError && current.logsOut(loaded.snapshot, this.#repository.settings.user)) {
        await this.#repository.end(loaded.id, loaded, "logout");
      }
      throw error;
    }
  }

  async #set(id: string, data: SessionData): Promise<void> {
    if (isForWrapper(data)) return;
    const write = this.#writes.find(id);
    if (write) return write(data);
    // Only a rotation creates such an ID.
    let loaded = baselineOf(id, data) ?? (isRotatedId(id) ? await this.#repository.load(id) : undefined);
    const current = toSnapshot(id, data, loaded, this.#repository.settings.user);
    // A new session replaces the cookie, so no later logout could name the unresolved one.
    if (!loaded) await this.#endUnresolved(missOf(requestOf(data as PluginSession))).catch(ignoreUnresolved);
    try {
      if (!loaded) return noteSaved(data, await this.#repository.create(id, current));
    } catch (error) {
      if (!(error instanceof ConflictError)) throw error;
      loaded = await this.#repository.load(id);
    }
    const saved = await this.#save(loaded, current);
    noteSaved(data, saved ?? loaded);
    // Nothing was written, so nothing has checked the ID that the plugin is about to resend.
    if (saved === loaded) await this.#repository.load(id).catch(() => leaveCookie(id, data));
  }

  async #compareAndSet(id: string, generation: string, data: SessionData): Promise<boolean> {
    const loaded = baselineOf(id, data) ?? (await this.#repository.load(id));
    if (generationOf(id, loaded.snapshot) !== generation) return false;
    const current = toSnapshot(id, data, loaded, this.#repository.settings.user);
    const saved = await this.#save(loaded, current);
    noteSaved(data, saved ?? loaded);
    if (saved && saved !== loaded) return true;
    // Nothing was written, so nothing has checked the generation.
    return generationOf(id, (await this.#repository.load(id)).snapshot) === generationOf(id, current);
  }
}

function noteSaved(data: SessionData, stored: Stored): void {
  lastSaved.set(originalOf(data), stored);
  visitOf({ session: data as PluginSession })?.noteSaved(stored);
}

/** Applications copy fields into a regenerated session, and with them the baseline of the earlier one. */
function baselineOf(id: string, data: SessionData): Stored | undefined {
  const stored = lastSaved.get(originalOf(data)) ?? (data[BASELINE_FIELD] as Baseline | undefined)?.();
  return stored?.id === id ? stored : undefined;
}
