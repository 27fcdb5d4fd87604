import type { CipherKey } from "node:crypto";
import type { Request } from "express";
import session from "express-session";
import type { Sojourn } from "../client";
import { SessionEndedError, UsageError } from "../errors";
import type { Login } from "../options";
import { endUnderAnyId, supportsRenewal, wasJustRenewed } from "../renewal";
import type { Session } from "../results";
import type { CookiePlan } from "./cookies";
import { rotate, saveFirst } from "./regeneration";
import type { Saver } from "./response-hold";
import { removeUnserializableFields, Snapshot, toSessionData } from "./snapshot";
import type { UserSelector } from "./user";

const DEVICE_BYTES_MAX = 128;

export interface StoreSettings {
  client: Sojourn;
  user: UserSelector;
  /** If absent, express-session uses the secret of cookie-parser. */
  secret: CipherKey | undefined;
  absoluteTimeoutMs: number;
  rolling: boolean;
  saveUninitialized: boolean;
  destroyIfUnset: boolean;
}

type Callback<Result = void> = (error?: unknown, result?: Result) => void;

/** A session as this request last read or wrote it. An ID that was generated here has no state until it is stored. */
interface State {
  stored: Snapshot;
  causalToken: string;
  /** Identifies the session even after another request has renewed its ID. */
  session: Session;
}

/** A `regenerate` of a logged-in session that has not been saved yet. */
interface Regeneration {
  id: string;
  previous: State;
  /** Absent if the session could not be rotated. `id` is then a generated one. */
  rotated: Session | undefined;
}

/** The express-session store of one request. It remembers what the request read, and writes only the difference. */
export class RequestStore extends session.Store implements Saver {
  /** express-session assigns this. It gives the request an empty session with a new ID. */
  declare generate: (request: Request) => void;

  readonly #settings: StoreSettings;
  readonly #request: Request;
  readonly #browserToken: string | undefined;
  readonly #states = new Map<string, State>();
  /** The IDs that no longer work. Their sessions may live on under a renewed ID. */
  readonly #endedIds = new Set<string>();
  /** The IDs that this request has revoked or renewed itself, so that nothing is left to revoke. */
  readonly #retiredIds = new Set<string>();
  #regeneration: Regeneration | undefined;
  #overlapsRenewal = false;
  #causal: CookiePlan["causal"];
  #queue: Promise<unknown> = Promise.resolve();
  #queued = 0;
  #hasFailed = false;
  #hasUpdated = false;
  #isRegenerated = false;
  #areCookiesSent = false;
  #isSavingIgnored = false;
  #cookie: session.Cookie | undefined;

  constructor(settings: StoreSettings, request: Request, browserToken: string | undefined) {
    super();
    this.#settings = settings;
    this.#request = request;
    this.#browserToken = browserToken;
  }

  override get(id: string, callback: Callback<session.SessionData | null>): void {
    notify(
      this.#enqueue(() => this.#load(id)),
      callback,
    );
  }

  override set(id: string, data: session.SessionData, callback?: Callback): void {
    this.#write(() => this.#save(id, data), callback);
  }

  override destroy(id: string, callback?: Callback): void {
    const isOwn = id === this.#request.sessionID;
    this.#write(async () => {
      // An ID that was generated here and never stored needs no tombstone.
      if (isOwn && !this.#states.has(id) && id !== this.#regeneration?.id) this.#retire(id);
      await this.#revoke(id, "logout");
    }, callback);
  }

  override touch(id: string, _data: session.SessionData, callback?: Callback): void {
    this.#write(() => this.#touch(id), callback);
  }

  override regenerate(request: Request, callback: Callback): void {
    this.#isRegenerated = true;
    this.#write(() => this.#regenerate(request), callback);
  }

  commit(): Promise<void> | undefined {
    // The application has seen the failure. Another attempt could replace the response that it chose.
    if (this.#hasFailed) return this.#regeneration && this.#enqueue(() => this.#abandonRegeneration());
    if (this.#queued === 0 && !this.#nextWrite()) return undefined;
    return this.#enqueue(async () => {
      try {
        await this.#trackFailure(this.#nextWrite());
      } catch (error) {
        await this.#abandonRegeneration();
        throw error;
      }
    });
  }

  withoutSaving<Result>(action: () => Result): Result {
    const wasIgnored = this.#isSavingIgnored;
    this.#isSavingIgnored = true;
    try {
      return action();
    } finally {
      this.#isSavingIgnored = wasIgnored;
    }
  }

  finishCookies(): CookiePlan {
    this.#areCookiesSent = true;
    const { sessionID: id, sessionStore } = this.#request;
    // If the request is outside the cookie's path, a cookie of the same name belongs to other middleware.
    const isForeign = !Object.is(sessionStore, this);
    // The browser is getting a renewed cookie, which only a login may replace.
    if (this.#overlapsRenewal && !this.#states.get(id)?.session.login) {
      return { isSessionLive: false, causal: undefined };
    }
    return { isSessionLive: isForeign || (this.#states.has(id) && !this.#endedIds.has(id)), causal: this.#causal };
  }

  /** Returns the write that the response must wait for, if there is one. */
  #nextWrite(): (() => Promise<void>) | undefined {
    const { session: data, sessionID: id } = this.#request;
    const { destroyIfUnset, saveUninitialized, rolling } = this.#settings;
    const state = this.#states.get(id);
    if (!data) return (state && destroyIfUnset) || this.#regeneration ? () => this.#revoke(id, "logout") : undefined;
    const save = (): Promise<void> => this.#save(id, data);
    try {
      const current = new Snapshot(data);
      if (!state) return saveUninitialized || this.#isRegenerated || !current.isEmpty ? save : undefined;
      if (current.changesSince(state.stored)) return save;
    } catch {
      // The save fails in the same way, and reports the error to the error handler instead of throwing from `end`.
      return () => save().finally(() => removeUnserializableFields(data));
    }
    // Before express-session resends the cookie, find out whether the session has ended in the meantime.
    const resendsCookie = rolling || (this.#hasUpdated && data.cookie.expires);
    return resendsCookie && !this.#areCookiesSent ? () => this.#touch(id) : undefined;
  }

  async #load(id: string): Promise<session.SessionData | null> {
    if (this.#endedIds.has(id) || id === this.#regeneration?.id) return null;
    const isOwn = id === this.#request.sessionID;
    const causalToken = this.#states.get(id)?.causalToken ?? (isOwn ? this.#browserToken : undefined);
    const read = this.#settings.client.get(id, { touch: isOwn, causalToken, allowStale: true });
    const found = await read.catch((error: unknown) => {
      if (isOwn && !this.#states.has(id)) this.#overlapsRenewal ||= wasJustRenewed(error);
      return this.#noteEnded(id, error);
    });
    if (!found) return null;
    const data = toSessionData(found.attributes, () => this.#defaultCookie());
    const inflated = super.createSession({ sessionID: id } as Request, { ...data });
    this.#states.set(id, { stored: new Snapshot(inflated), causalToken: found.causalToken, session: found });
    if (isOwn) this.#cookie = inflated.cookie;
    return data;
  }

  async #save(id: string, data: session.SessionData): Promise<void> {
    if (id === this.#regeneration?.id) return this.#saveRegenerated(this.#regeneration, data);
    if (this.#retiredIds.has(id)) return;
    const { client, user } = this.#settings;
    const state = this.#states.get(id);
    const current = new Snapshot(data);
    if (!state) {
      if (this.#endedIds.has(id)) return;
      if (id !== this.#request.sessionID) throw new UsageError("load a session before you save it");
      return this.#create(id, current);
    }
    const changes = current.changesSince(state.stored);
    if (!changes) return;
    const previousUser = state.stored.principal(user);
    if (current.principal(user) !== previousUser) {
      // After a logout, the user's fields must not live on in a new session. An anonymous session has no login to undo.
      if (previousUser !== undefined) await this.#touch(id);
      return this.#endedIds.has(id) ? this.#revoke(id, "replaced") : this.#replace(id, data, current);
    }
    if (this.#endedIds.has(id)) return;
    // An update never creates a session, so a stale write is discarded and cannot undo a logout.
    const update = client.update(id, { ...changes, touch: true, causalToken: state.causalToken, allowStale: true });
    const updated = await this.#unlessEnded(id, update);
    if (!updated) return;
    this.#hasUpdated = true;
    this.#states.set(id, { ...state, stored: current, causalToken: updated.causalToken });
    this.#sendCausalToken(id, updated.causalToken);
  }

  async #regenerate(request: Request): Promise<void> {
    // No browser has the ID of an unsaved regeneration, so it can stay.
    if (this.#regeneration) return this.#startEmptySession(request, this.#regeneration.id);
    const { client } = this.#settings;
    const secret = this.#settings.secret || (request as Request & { secret: string }).secret;
    const id = request.sessionID;
    const previous = this.#states.get(id);
    let principal: string | undefined;
    let rotated: Session | undefined;
    try {
      principal = this.#renewableUser(request);
      if (principal !== undefined) rotated = await rotate(client, secret, id, principal);
      else if (previous) await this.#revoke(id, "logout");
      if (rotated || !previous) this.#retire(id);
    } finally {
      // As in express-session, the request gets an empty session even after a failure.
      this.#startEmptySession(request, rotated?.id);
      if (previous && principal !== undefined) this.#regeneration = { id: request.sessionID, previous, rotated };
    }
  }

  /** Returns the stored session's user, unless this request has logged them out or cannot send a new cookie. */
  #renewableUser({ sessionID: id, session: data }: Request): string | undefined {
    if (!data || this.#retiredIds.has(id) || this.#areCookiesSent) return undefined;
    const state = this.#states.get(id);
    return state && supportsRenewal(state.session) ? state.stored.principal(this.#settings.user) : undefined;
  }

  #startEmptySession(request: Request, id: string | undefined): void {
    this.generate(request);
    if (id === undefined) return;
    // `req.session.id` is read-only, so another ID needs another object.
    const { cookie } = request.session;
    request.sessionID = id;
    super.createSession(request, { cookie }).cookie = cookie;
  }

  async #saveRegenerated({ id, previous, rotated }: Regeneration, data: session.SessionData): Promise<void> {
    const { client, user } = this.#settings;
    const current = new Snapshot(data);
    const saved = rotated && (await saveFirst(client, rotated, previous.stored, current, this.#login(current)));
    if (saved) {
      this.#regeneration = undefined;
      return this.#remember(saved, current);
    }
    if (current.principal(user) === previous.stored.principal(user)) {
      // A new session would carry the user past a logout. The regeneration stays open, to discard later saves too.
      return;
    }
    if (rotated) return this.#replace(id, data, current);
    await this.#revoke(previous.session.id, "logout");
    await this.#create(id, current);
    this.#regeneration = undefined;
  }

  /** After a failed save, no browser gets the rotated ID. Frees its place in the user's session limit if possible. */
  async #abandonRegeneration(): Promise<void> {
    if (this.#regeneration?.rotated) await this.#revoke(this.#regeneration.id, "replaced").catch(() => {});
    this.#regeneration = undefined;
  }

  /** Moves the request's fields to a new session with its own absolute deadline, because the user has changed. */
  async #replace(id: string, data: session.SessionData, current: Snapshot): Promise<void> {
    const request = this.#request;
    if (this.#areCookiesSent || data !== request.session) {
      await this.#revoke(id, "replaced");
      if (current.principal(this.#settings.user) === undefined) return;
      throw new UsageError("the user can change only in req.session, and only before the response's headers are sent");
    }
    this.generate(request);
    Object.assign(request.session, data);
    const newId = request.sessionID;
    // Revoke first, so that a logout takes effect even if the new session cannot be created.
    await this.#revoke(id, "replaced");
    await this.#create(newId, current);
  }

  async #create(id: string, current: Snapshot): Promise<void> {
    const { client, absoluteTimeoutMs } = this.#settings;
    const created = await client.create({
      id,
      set: current.attributes(),
      login: this.#login(current),
      idleTimeoutMs: current.idleTimeoutMs,
      absoluteTimeoutMs,
      clampTimeouts: true,
    });
    this.#remember(created, current);
  }

  #login(current: Snapshot): Login | undefined {
    const principal = current.principal(this.#settings.user);
    const device = this.#request.headers["user-agent"]?.replace(/[^ -~]/g, "?").slice(0, DEVICE_BYTES_MAX);
    return principal === undefined ? undefined : { principal, device };
  }

  #remember(saved: Session, stored: Snapshot): void {
    this.#states.set(saved.id, { stored, causalToken: saved.causalToken, session: saved });
    this.#sendCausalToken(saved.id, saved.causalToken);
  }

  async #revoke(id: string, reason: string): Promise<void> {
    if (this.#retiredIds.has(id)) return;
    const unsaved = id === this.#regeneration?.id ? this.#regeneration : undefined;
    const loaded = unsaved ? (unsaved.rotated ?? unsaved.previous.session) : this.#states.get(id)?.session;
    const causalToken = await endUnderAnyId(this.#settings.client, loaded?.id ?? id, loaded, { reason });
    this.#retire(id);
    if (unsaved) this.#regeneration = undefined;
    if (causalToken) this.#sendCausalToken(id, causalToken);
  }

  #retire(id: string): void {
    this.#retiredIds.add(id);
    this.#endedIds.add(id);
  }

  async #touch(id: string): Promise<void> {
    await this.#unlessEnded(id, this.#settings.client.touch(id, { allowStale: true }));
  }

  #sendCausalToken(id: string, token: string): void {
    if (id !== this.#request.sessionID) return;
    // After `destroy`, only the remembered cookie is left.
    this.#cookie = this.#request.session?.cookie ?? this.#cookie;
    if (this.#cookie) this.#causal = { token, cookie: this.#cookie };
  }

  #unlessEnded<Result>(id: string, request: Promise<Result>): Promise<Result | undefined> {
    return request.catch((error: unknown) => this.#noteEnded(id, error));
  }

  #noteEnded(id: string, error: unknown): undefined {
    if (!(error instanceof SessionEndedError)) throw error;
    this.#endedIds.add(id);
    return undefined;
  }

  #defaultCookie(): session.Cookie {
    const scratch: Request = Object.create(this.#request);
    this.generate(scratch);
    return scratch.session.cookie;
  }

  #write(operation: () => Promise<void>, callback: Callback | undefined): void {
    if (this.#isSavingIgnored) {
      callback?.();
      return;
    }
    notify(
      this.#enqueue(() => this.#trackFailure(operation)),
      callback,
    );
  }

  async #trackFailure(operation: (() => Promise<void>) | undefined): Promise<void> {
    this.#hasFailed = false;
    try {
      await operation?.();
    } catch (error) {
      this.#hasFailed = true;
      throw error;
    }
  }

  /** Runs operations one at a time, because each builds on the state that the previous one left. */
  #enqueue<Result>(operation: () => Promise<Result>): Promise<Result> {
    this.#queued += 1;
    const result = this.#queue.then(operation).finally(() => {
      this.#queued -= 1;
    });
    // The caller reports the failure. Later operations still run.
    this.#queue = result.catch(() => {});
    return result;
  }
}

/** Calls back outside the promise chain, so that an exception in the callback is not mistaken for a store error. */
function notify<Result>(operation: Promise<Result>, callback: Callback<Result> = () => {}): void {
  operation.then(
    (result) => process.nextTick(callback, null, result),
    (error: unknown) => process.nextTick(callback, error),
  );
}
