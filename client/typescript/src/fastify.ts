import { AsyncLocalStorage } from "node:async_hooks";
import { ConflictError, SessionEndedError } from "./errors.js";
import { ignoreEnded } from "./renewal.js";
import { type Callback, notify } from "./store/callbacks.js";
import { openRepository, type StoreOptions } from "./store/options.js";
import { ignoreUnresolved, isUnresolved, type Repository } from "./store/repository.js";
import { type SessionData, Snapshot } from "./store/snapshot.js";
import type { Stored } from "./store/stored.js";
import { rejectUnknownOptions } from "./validation.js";

/** Since @fastify/session 11.2, `regenerate` keeps the store's ID, and changes the generation in this field. */
const METADATA_FIELD = "__fastifySessionMetadata";
/** The generation that the login was granted to. Another region's concurrent generation must not inherit the login. */
const LOGIN_GENERATION_FIELD = "__sojournLoginGeneration";
/** The plugin copies only enumerable fields from `get` to the session that it later saves. */
const BASELINE_FIELD = "__sojournBaseline";

export type SojournStoreOptions = Omit<StoreOptions, "previous">;

/** Returns what a request has loaded. As a function, it is left out of JSON. */
type Baseline = () => Stored;

/** The baselines of session objects that have been saved. */
const lastSaved = new WeakMap<object, Stored>();

/** A store for @fastify/session. It writes only the fields that a request has changed. */
export class SojournStore {
  readonly #repository: Repository;
  /**
   * The ID in the request's cookie, if only an unreachable region can have its session. The plugin then generates
   * another ID, and passes the store nothing that connects the two.
   */
  readonly #unresolvedId = new AsyncLocalStorage<string>();

  constructor({ client, user, absoluteTimeoutMs, ...rest }: SojournStoreOptions = {}) {
    rejectUnknownOptions(rest);
    const framework = { isFieldName: (name: string) => name !== "__proto__", generationField: METADATA_FIELD };
    this.#repository = openRepository({ client, user, absoluteTimeoutMs }, framework);
  }

  get<Session>(id: string, callback: Callback<Session | null>): void {
    notify(this.#get(id) as Promise<Session | null>, (error, found) => {
      if (isUnresolved(error)) this.#unresolvedId.run(id, () => callback(null, null));
      else callback(error, found);
    });
  }

  set(id: string, session: object, callback?: Callback): void {
    notify(this.#set(id, session as SessionData).catch(ignoreEnded), callback);
  }

  /** Fails with the `code` `ENOENT` if the session has ended or was regenerated, as the plugin requires. */
  compareAndSet(id: string, generation: string, session: object, callback?: Callback): void {
    const saving = this.#compareAndSet(id, generation, session as SessionData)
      .catch(ignoreEnded)
      .then((isCurrent) => {
        if (isCurrent) return;
        const message = "the session has ended or was regenerated";
        throw new SessionEndedError({ code: "ENOENT", reason: "SESSION_NOT_FOUND", message });
      });
    notify(saving, callback);
  }

  destroy(id: string, callback?: Callback): void {
    const endings = [this.#repository.end(id, undefined, "logout"), this.#endUnresolved()];
    notify(
      Promise.all(endings).then(() => {}),
      callback,
    );
  }

  async #endUnresolved(): Promise<void> {
    const id = this.#unresolvedId.getStore();
    if (id !== undefined) await this.#repository.end(id, undefined, "logout");
  }

  async #get(id: string): Promise<SessionData | null> {
    const stored = await this.#repository.load(id, { touch: true }).catch(ignoreEnded);
    if (!stored) return null;
    const { [LOGIN_GENERATION_FIELD]: loginGeneration, ...data } = stored.snapshot.toData();
    if (loginGeneration !== undefined && loginGeneration !== generationOf(id, stored.snapshot)) return null;
    return { ...data, [BASELINE_FIELD]: () => stored };
  }

  async #set(id: string, data: SessionData): Promise<void> {
    const current = this.#snapshot(id, data);
    let loaded = baselineOf(id, data);
    // A new session replaces the cookie, so no later logout could name the unresolved one.
    if (!loaded) await this.#endUnresolved().catch(ignoreUnresolved);
    try {
      if (!loaded) return void lastSaved.set(data, await this.#repository.create(id, current));
    } catch (error) {
      if (!(error instanceof ConflictError)) throw error;
      loaded = await this.#repository.load(id);
    }
    lastSaved.set(data, (await this.#repository.save(loaded, current)) ?? loaded);
  }

  async #compareAndSet(id: string, generation: string, data: SessionData): Promise<boolean> {
    const current = this.#snapshot(id, data);
    const loaded = baselineOf(id, data) ?? (await this.#repository.load(id));
    if (generationOf(id, loaded.snapshot) !== generation) return false;
    const saved = await this.#repository.save(loaded, current);
    lastSaved.set(data, saved ?? loaded);
    if (saved && saved !== loaded) return true;
    // Nothing was written, so nothing has checked the generation.
    return generationOf(id, (await this.#repository.load(id)).snapshot) === generationOf(id, current);
  }

  #snapshot(id: string, data: SessionData): Snapshot {
    const snapshot = new Snapshot(data);
    if (snapshot.principal(this.#repository.settings.user) === undefined) return snapshot;
    return new Snapshot({ ...data, [LOGIN_GENERATION_FIELD]: generationOf(id, snapshot) });
  }
}

function generationOf(id: string, snapshot: Snapshot): string {
  return (snapshot.field(METADATA_FIELD) as { generation?: string } | undefined)?.generation ?? id;
}

/** Applications copy fields into a regenerated session, and with them the baseline of the earlier one. */
function baselineOf(id: string, data: SessionData): Stored | undefined {
  const stored = lastSaved.get(data) ?? (data[BASELINE_FIELD] as Baseline | undefined)?.();
  return stored?.id === id ? stored : undefined;
}
