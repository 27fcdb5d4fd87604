import { TIMEOUT_MS_MAX } from "../config.js";
import { UnavailableError, UsageError } from "../errors.js";
import { checkInteger, rejectUnknownOptions } from "../validation.js";
import type { SessionData } from "./snapshot.js";
import type { Stored } from "./stored.js";

/** An ordinary field, so that instances with the old code keep it. Older packages reject the prefix `sojourn:`. */
export const PROOF_FIELD = "__sojournLoginProof";
const WARNING_INTERVAL_MS = 60_000;
/** Without an offset, instances in different time zones would switch at different times. */
const ISO_TIME_WITH_OFFSET = /^\d{4}-\d\d-\d\dT.+(Z|[+-]\d\d:\d\d)$/;

type Done = (error?: unknown, result?: unknown) => void;

/** The store that the application used before Sojourn. */
export interface PreviousOptions {
  /** Any express-session store, configured as before. */
  store: {
    get(id: string, callback: Done): unknown;
    set(id: string, data: object, callback: Done): unknown;
    destroy(id: string, callback: Done): unknown;
    touch?(id: string, data: object, callback: Done): unknown;
    ids?(callback: Done): unknown;
    all?(callback: Done): unknown;
  };
  /** A fixed time by which no instance runs the old code. Sessions stay in `store` until then. */
  switchAt: Date | string;
  /** How long to wait for each request to `store`. Default: 2,000. */
  timeoutMs?: number;
}

/** The previous store failed, or has a session that Sojourn cannot store. */
export class PreviousStoreError extends UnavailableError {}

/** Calls the previous store with promises and a deadline. */
export class PreviousStore {
  readonly switchAtMs: number;
  readonly #store: PreviousOptions["store"];
  readonly #timeoutMs: number;
  readonly #silentUntil = new Map<string, number>();

  constructor({ store, switchAt, timeoutMs = 2_000, ...rest }: PreviousOptions) {
    rejectUnknownOptions(rest);
    if (![store?.get, store?.set, store?.destroy].every((method) => typeof method === "function")) {
      throw new UsageError("previous.store must be a session store with get, set and destroy");
    }
    this.switchAtMs = switchAt instanceof Date || ISO_TIME_WITH_OFFSET.test(switchAt) ? Number(new Date(switchAt)) : 0;
    if (!(this.switchAtMs > 0)) {
      throw new UsageError("previous.switchAt must be a Date, or an ISO time with an offset such as 2030-01-31T12:00Z");
    }
    this.#store = store;
    this.#timeoutMs = checkInteger("previous.timeoutMs", timeoutMs, 1, TIMEOUT_MS_MAX);
  }

  /** Only the store knows whether a session has expired, because a touch does not update `cookie.expires` there. */
  async get(id: string): Promise<{ data: SessionData; loginProof: string | undefined } | undefined> {
    const found = await this.#call("get", (done) => this.#store.get(id, done));
    if (!found) return undefined;
    const { [PROOF_FIELD]: proof, ...data } = found as SessionData;
    return { data, loginProof: typeof proof === "string" ? proof : undefined };
  }

  async set({ id, snapshot, loginProof }: Stored): Promise<void> {
    const data = withProof(snapshot.toData(), loginProof);
    // Some stores take the TTL from this property, which a real cookie has but does not serialize.
    Object.defineProperty(data.cookie, "maxAge", { value: snapshot.idleTimeoutMs ?? null });
    await this.#call("set", (done) => this.#store.set(id, data, done));
  }

  async touch({ id, loginProof }: Stored, session: object): Promise<void> {
    // Some stores rewrite the whole session.
    const data = withProof(session, loginProof);
    await this.#call("touch", (done) => (this.#store.touch ? this.#store.touch(id, data, done) : done()));
  }

  async destroy(id: string): Promise<void> {
    await this.#call("destroy", (done) => this.#store.destroy(id, done));
  }

  /** Returns the IDs of all sessions. */
  async list(): Promise<string[]> {
    const method = this.#store.ids ? "ids" : "all";
    const listing = this.#store[method]?.bind(this.#store);
    if (listing) {
      const listed = (await this.#call(method, listing, TIMEOUT_MS_MAX)) ?? [];
      // `all` returns sessions by ID, or an array of sessions, to which only some stores add the ID.
      const ids: unknown[] = Array.isArray(listed) ? listed.map((entry) => entry?.id ?? entry) : Object.keys(listed);
      if (ids.every((id) => typeof id === "string")) return ids;
    }
    throw new UsageError("previous.store cannot list its session IDs; pass them in the ids option");
  }

  /** Emits a process warning, because the application never sees most of these errors. */
  report(message: string, intervalMs = WARNING_INTERVAL_MS): PreviousStoreError {
    if ((this.#silentUntil.get(message) ?? 0) <= performance.now()) {
      this.#silentUntil.set(message, performance.now() + intervalMs);
      process.emitWarning(message, "SojournWarning");
    }
    return new PreviousStoreError({ code: "unavailable", reason: "PREVIOUS_STORE_FAILED", message });
  }

  #call(method: string, start: (done: Done) => unknown, timeoutMs = this.#timeoutMs): Promise<unknown> {
    return new Promise((resolve, reject) => {
      // The store's own error is omitted, because it may quote the session's ID or content.
      const fail = (what: string): void => reject(this.report(`the previous store's ${method} ${what}`));
      const timer = setTimeout(fail, timeoutMs, "timed out");
      const done: Done = (error, result) => {
        clearTimeout(timer);
        const isMissing = method !== "set" && (error as NodeJS.ErrnoException | undefined)?.code === "ENOENT";
        if (error && !isMissing) fail("failed");
        else resolve(result);
      };
      Promise.resolve(done).then(start).catch(done);
    });
  }
}

function withProof(session: object, loginProof: string | undefined): SessionData {
  return { ...session, ...(loginProof && { [PROOF_FIELD]: loginProof }) };
}
