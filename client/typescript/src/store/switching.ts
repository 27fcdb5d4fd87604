import {
  InvalidRequestError,
  LimitExceededError,
  NotYetError,
  SessionEndedError,
  SessionNotFoundError,
  SojournError,
  UsageError,
} from "../errors.js";
import { beforeKeeping } from "../keep-hooks.js";
import { ignoreEnded } from "../renewal.js";
import type { PreviousStore } from "./previous-store.js";
import { isUnresolved, type LoadOptions, Repository } from "./repository.js";
import { Snapshot } from "./snapshot.js";
import type { Stored, StoreSettings } from "./stored.js";

/** For best-effort requests to the previous store, which has already emitted a warning. */
const ignore = (): undefined => undefined;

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
    beforeKeeping(settings.client, async (id) => {
      try {
        const found = await this.load(id);
        if (!found.session) await this.#adopt(found, undefined);
      } catch (error) {
        if (!isUnresolved(error)) ignoreEnded(error);
      }
    });
  }

  override get hasSwitched(): boolean {
    return Date.now() >= this.#previous.switchAtMs;
  }

  override async load(id: string, options: LoadOptions = {}): Promise<Stored> {
    const known = await super.load(id, options).catch(ignoreUnknown);
    if (known) return known;
    const found = await this.#loadPrevious(id);
    // A parallel request may have just moved the session.
    if (!found) return super.load(id, { touch: options.touch });
    return this.hasSwitched ? this.#adopt(found, options.userAgent) : found;
  }

  override async create(id: string, current: Snapshot, userAgent?: string): Promise<Stored> {
    if (this.hasSwitched) return super.create(id, current, userAgent);
    // A login must work while the previous store is down.
    return this.#savePrevious(id, current).catch(() => super.create(id, current, userAgent));
  }

  override async save(loaded: Stored, current: Snapshot, userAgent?: string): Promise<Stored | undefined> {
    const { id } = loaded;
    if (loaded.session) return super.save(loaded, current, userAgent);
    if (this.hasSwitched) return super.save(loaded, current, userAgent, await this.load(id, { userAgent }));
    // This writes there and then reads here, and an adoption does the reverse, so one of them sees the other.
    const saved = await this.#savePrevious(id, current);
    try {
      const adopted = await super.load(id).catch(ignoreUnknown);
      return adopted ? await super.save(loaded, current, userAgent, adopted) : saved;
    } catch (error) {
      // Instances with the old code would serve the copy that this stale write has left.
      if (error instanceof SessionEndedError) await this.#previous.destroy(id);
      throw error;
    }
  }

  override touch(loaded: Stored, data: object): Promise<void> {
    return loaded.session ? super.touch(loaded, data) : this.#previous.touch(loaded.id, data).catch(ignore);
  }

  override async end(id: string, loaded: Stored | undefined, reason: string): Promise<string | undefined> {
    const deletion = this.#previous.destroy(id);
    const attempt = deletion.catch(ignore);
    try {
      // Only a session can have a tombstone, which keeps a stale save or a racing adoption from undoing the logout.
      if (!loaded?.session) await this.#createAdopted(id, new Snapshot({}), undefined);
    } catch (error) {
      // If the ID is malformed, the namespace is full or a node is too old, the logout depends on the deletion.
      if (error instanceof LimitExceededError || error instanceof InvalidRequestError) await deletion;
      else if (!isUnresolved(error)) ignoreEnded(error);
    }
    const causalToken = await super.end(id, loaded, reason);
    // Instances with the old code see only the deletion.
    if (!loaded?.session) await (this.hasSwitched ? attempt : deletion);
    else if (!this.hasSwitched) await attempt;
    return causalToken;
  }

  async #loadPrevious(id: string): Promise<Stored | undefined> {
    const original = await this.#previous.get(id);
    if (!original) return undefined;
    const fields = Object.entries(original).filter(([name]) => name === "cookie" || this.settings.isFieldName(name));
    try {
      return { id, snapshot: new Snapshot(Object.fromEntries(fields)), original };
    } catch (error) {
      throw this.#reportUnadoptable(error);
    }
  }

  async #savePrevious(id: string, snapshot: Snapshot): Promise<Stored> {
    try {
      snapshot.principal(this.settings.user);
    } catch (error) {
      // There is still time to set the user option.
      this.#reportUnadoptable(error);
    }
    await this.#previous.set(id, snapshot);
    return { id, snapshot };
  }

  async #adopt(found: Stored, userAgent: string | undefined): Promise<Stored> {
    const adopted = await this.#createAdopted(found.id, found.snapshot, userAgent).catch((error: unknown) => {
      const isPermanent = [UsageError, InvalidRequestError, LimitExceededError].some((kind) => error instanceof kind);
      throw isPermanent ? this.#reportUnadoptable(error) : error;
    });
    const again = await this.#loadPrevious(found.id).catch(ignore);
    const caughtUp = again && (await this.#copyLateWrite(found, again.snapshot, userAgent));
    if (again && this.hasSwitched) await this.#previous.destroy(found.id).catch(ignore);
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

  async #createAdopted(id: string, snapshot: Snapshot, userAgent: string | undefined): Promise<Stored> {
    try {
      return await super.create(id, snapshot, userAgent, this.#previous.switchAtMs);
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

/** An expired session is also reported as not found, but its ID is taken. */
function ignoreUnknown(error: unknown): undefined {
  if (error instanceof NotYetError) return undefined;
  if (error instanceof SessionNotFoundError && !error.metadata.id_taken_until_ms) return undefined;
  throw error;
}
