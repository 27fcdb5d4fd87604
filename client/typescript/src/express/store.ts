import type { CipherKey } from "node:crypto";
import type { Request } from "express";
import session from "express-session";
import type { RequestScope } from "../request-scope.js";
import { type Callback, notify } from "../store/callbacks.js";
import { OperationQueue } from "../store/queue.js";
import { ignoreUnresolved, type Repository } from "../store/repository.js";
import { COOKIE_ATTRIBUTE, Snapshot } from "../store/snapshot.js";
import type { Renewal, Stored } from "../store/stored.js";
import { TrackedSession } from "../store/tracked-session.js";
import { CompanionCookies, CookieRecorder } from "./cookies.js";
import { watchForLogout } from "./logout-watch.js";
import { ProvisionalId } from "./provisional-id.js";
import type { Saver } from "./response-hold.js";
import { Visitor } from "./visitor.js";

export interface MiddlewareSettings {
  repository: Repository;
  name: string;
  /** If absent, express-session uses the secret of cookie-parser. */
  secrets: CipherKey[] | undefined;
  saveUninitialized: boolean;
  destroyIfUnset: boolean;
}

type Write = () => Promise<void>;

/** The express-session store of one request. Like any store, it saves a session as it is at the time of the call. */
export class RequestStore extends session.Store implements Saver, RequestScope {
  /** express-session assigns this. It gives the request an empty session with a new ID. */
  declare generate: (request: Request) => void;

  readonly recorder = new CookieRecorder();
  readonly #settings: MiddlewareSettings;
  readonly #request: Request;
  readonly #visitor: Visitor;
  readonly #queue = new OperationQueue();
  readonly #sessions = new Map<string, TrackedSession>();
  /** What each session object was loaded from. Compared with a later read, its stale fields would look like changes. */
  readonly #baselines = new WeakMap<object, Stored>();
  /** The session cookie's settings, which outlast `destroy`. Absent until the first load has finished. */
  #cookie: session.Cookie | undefined;
  /** The session and its cookie at the moment when the handler began the response. */
  #head: { tracked: TrackedSession; cookie: string | undefined } | undefined;
  #regenerated: TrackedSession | undefined;
  #provisionalId: ProvisionalId | undefined;
  #hasClearedUser = false;
  #hasFailed = false;

  constructor(settings: MiddlewareSettings, request: Request) {
    super();
    const { cookie, "user-agent": userAgent } = request.headers;
    const secrets = settings.secrets ?? [(request as Request & { secret: string }).secret];
    this.#settings = settings;
    this.#request = request;
    this.#visitor = new Visitor(settings.repository, new CompanionCookies(cookie, settings.name, secrets), userAgent);
  }

  /** Call this once express-session has given the request its session. */
  begin(): void {
    const request = this.#request;
    this.#cookie = request.session.cookie;
    this.#track(request.sessionID);
    if (!this.#visitor.mayMissLogin) return;
    request.session = watchForLogout(request.session, this.#settings.repository.settings.user, () => {
      this.#hasClearedUser = true;
    });
  }

  resolveOwnId(id: string): string | undefined {
    return id === this.#request.sessionID ? id : undefined;
  }

  observeLogout<Result>(principal: string | undefined, send: () => Promise<Result>): Promise<Result> {
    const tracked = this.#sessions.get(this.#request.sessionID);
    return tracked && !this.#head ? tracked.observeLogout(principal, send) : send();
  }

  override get(id: string, callback: Callback<session.SessionData | null>): void {
    notify(this.#cookie ? this.#queue.add(() => this.#load(this.#track(id, false))) : this.#loadFirst(id), callback);
  }

  override set(id: string, data: session.SessionData, callback?: Callback): void {
    notify(this.#write(this.#planSave(this.#track(this.#settle(id)), data, true)), callback);
  }

  override destroy(id: string, callback?: Callback): void {
    notify(this.#write(this.#planDestroy(this.#track(this.#settle(id)))), callback);
  }

  override touch(id: string, data: session.SessionData, callback?: Callback): void {
    const tracked = this.#track(id);
    const touch = async (): Promise<void> => {
      if (!tracked.stored) await this.#load(tracked);
      await tracked.touch(data);
    };
    notify(this.#write(touch), callback);
  }

  override regenerate(request: Request, callback: Callback): void {
    notify(
      this.#write(() => this.#regenerate(request)),
      callback,
    );
  }

  override createSession(request: Request, data: session.SessionData): session.Session & session.SessionData {
    const created = super.createSession(request, data);
    const baseline = this.#baselines.get(data);
    if (baseline) this.#baselines.set(created, baseline);
    return created;
  }

  beginResponse(): void {
    const id = this.#settle(this.#request.sessionID);
    const data = this.#request.session;
    this.#cookie = data?.cookie ?? this.#cookie;
    this.#head = { tracked: this.#track(id), cookie: undefined };
    try {
      this.#head.cookie = this.recorder.record();
    } catch {
      // The session cannot be serialized, which the save reports.
    }
  }

  commit(isFirst: boolean): Promise<void> | undefined {
    const tracked = this.#track(this.#settle(this.#request.sessionID));
    // The application has seen the failure. Another attempt could replace the response that it chose.
    const write = this.#hasFailed ? undefined : this.#planCommit(tracked, isFirst);
    if (!write && this.#queue.isEmpty && !this.#regenerated?.renewal) return undefined;
    return this.#queue.add(async () => {
      try {
        await write?.();
      } catch (error) {
        this.#hasFailed = true;
        throw error;
      } finally {
        // No browser gets an ID that was not saved. Free its place in the user's session limit if possible.
        const isAbandoned = this.#hasFailed || this.#regenerated !== tracked;
        if (isAbandoned && this.#regenerated?.renewal?.renewed) await this.#regenerated.end("replaced").catch(() => {});
      }
    });
  }

  cookies(): string[] {
    if (!this.#head || !this.#cookie) return [];
    const { tracked, cookie } = this.#head;
    return this.#visitor.responseCookies(
      tracked,
      this.#hasFailed && !tracked.stored ? undefined : cookie,
      this.#cookie,
    );
  }

  #track(id: string, isNew = id === this.#request.sessionID): TrackedSession {
    const tracked =
      this.#sessions.get(id) ?? new TrackedSession(this.#settings.repository, id, isNew, this.#visitor.userAgent);
    this.#sessions.set(id, tracked);
    return tracked;
  }

  /** If `id` is provisional, moves the renewal to the final ID, and returns that. */
  #settle(id: string): string {
    const provisional = this.#provisionalId;
    if (!provisional || (id !== provisional.renewedId && id !== provisional.generatedId)) return id;
    this.#provisionalId = undefined;
    return this.#trackRegenerated(provisional.settle(), this.#takeRenewal()).id;
  }

  #takeRenewal(): Renewal | undefined {
    const renewal = this.#regenerated?.renewal;
    if (this.#regenerated) this.#regenerated.renewal = undefined;
    return renewal;
  }

  #trackRegenerated(id: string, renewal: Renewal | undefined): TrackedSession {
    this.#regenerated = this.#track(id, true);
    this.#regenerated.renewal = renewal;
    return this.#regenerated;
  }

  /** Returns an empty session with a new ID, without giving it to the request. */
  #generateDetached(): Request["session"] {
    const scratch: Request = Object.create(this.#request, { sessionID: { writable: true } });
    this.generate(scratch);
    return scratch.session;
  }

  async #loadFirst(cookieId: string): Promise<session.SessionData | null> {
    const found = await this.#visitor.load(cookieId);
    if (!found) return null;
    // It differs for an interim session.
    this.#request.sessionID = found.id;
    return this.#toData(this.#track(found.id, false), found);
  }

  async #load(tracked: TrackedSession): Promise<session.SessionData | null> {
    if (tracked.hasEnded || (tracked.isNew && !tracked.stored)) return null;
    const options = { touch: tracked.id === this.#request.sessionID, causalToken: tracked.stored?.causalToken };
    const found = await this.#settings.repository.load(tracked.id, options).catch((error) => tracked.noteEnded(error));
    return found ? this.#toData(tracked, found) : null;
  }

  #toData(tracked: TrackedSession, found: Stored): session.SessionData {
    const data = found.original ?? found.snapshot.toData();
    if (!(found.session ? found.session.attributes[COOKIE_ATTRIBUTE] : data.cookie)) {
      // Another client has created the session, so it gets the default cookie.
      data.cookie = JSON.parse(JSON.stringify(this.#generateDetached().cookie));
      found.snapshot = new Snapshot(data);
    }
    tracked.stored = found;
    this.#baselines.set(data, found);
    return data as unknown as session.SessionData;
  }

  #baseline(tracked: TrackedSession, data: object): Stored | undefined {
    const baseline = this.#baselines.get(data);
    return baseline?.id === tracked.id ? baseline : tracked.stored;
  }

  /** Returns the write that the response must wait for, if there is one. */
  #planCommit(tracked: TrackedSession, isFirst: boolean): Write | undefined {
    const data = this.#request.session;
    if (!data) {
      const mustEnd = tracked.renewal || (this.#settings.destroyIfUnset && !tracked.isRetired);
      return mustEnd ? this.#planDestroy(tracked) : undefined;
    }
    // While a save is in flight, the baseline is outdated, and cannot show that nothing has changed.
    const save = this.#planSave(tracked, data, !this.#queue.isEmpty && tracked.isSaveRequested);
    if (save || !isFirst || !tracked.stored || tracked.isNew) return save;
    // Loading has touched a session in Sojourn. But before its cookie is resent, find out whether it has ended since.
    if (tracked.stored.session && !this.#head?.cookie) return undefined;
    data.touch();
    return () => tracked.touch(data);
  }

  #planSave(tracked: TrackedSession, data: object, isRequired: boolean): Write | undefined {
    const isOwn = tracked.id === this.#request.sessionID;
    const logsOut = isOwn && this.#hasClearedUser;
    let current: Snapshot;
    try {
      current = new Snapshot(data);
    } catch (error) {
      return () => Promise.reject(error);
    }
    const loaded = this.#baseline(tracked, data);
    const isModified = loaded
      ? current.changesSince(loaded.snapshot)
      : this.#settings.saveUninitialized || tracked === this.#regenerated || !current.isEmpty;
    if (!isModified && !isRequired && !logsOut) return undefined;
    tracked.isSaveRequested = true;
    return async () => {
      if (logsOut || (isOwn && current.hasExpired)) await this.#visitor.logOut();
      // The stranded write may be a login to this very session, which only a revocation is sure to end.
      const { user } = this.#settings.repository.settings;
      if (logsOut && loaded && !tracked.isNew && current.principal(user) === undefined) await tracked.end("logout");
      const saved = await tracked.save(this.#baseline(tracked, data), current);
      if (saved) this.#baselines.set(data, saved);
      if (isOwn && this.#visitor.unresolvedId !== undefined && tracked.isLoggedIn) await this.#visitor.startOver();
    };
  }

  #planDestroy(tracked: TrackedSession): Write {
    const isOwn = tracked.id === this.#request.sessionID;
    return async () => {
      await tracked.end("logout");
      if (isOwn) await this.#visitor.logOut();
    };
  }

  async #regenerate(request: Request): Promise<void> {
    const tracked = this.#track(request.sessionID);
    const { recentProof, settings } = this.#settings.repository;
    // No browser has the ID of an unsaved renewal, so it can stay.
    let renewal = this.#takeRenewal();
    try {
      // A renewal needs a new cookie.
      if (!renewal && request.session && !this.#head) {
        // If the attempt fails, this keeps a handler that ignores the error from saving the user in a new session.
        renewal = tracked.planRenewal();
        renewal &&= await tracked.renew(renewal, () => this.#generateDetached().id);
      }
      if (!renewal) await tracked.end("logout").catch(ignoreUnresolved);
      await this.#visitor.startOver();
      // Logins keep it fresh enough, so ordinary requests need not pay for it.
      await recentProof.refresh(settings.client);
    } finally {
      // As in express-session, the request gets an empty session even after a failure.
      this.generate(request);
      const { user } = settings;
      this.#provisionalId = renewal?.renewed && new ProvisionalId(request, renewal.renewed.id, renewal.principal, user);
      this.#trackRegenerated(request.sessionID, renewal);
    }
  }

  #write(write: Write | undefined): Promise<void> {
    return this.#queue.add(async () => {
      this.#hasFailed = false;
      try {
        await write?.();
      } catch (error) {
        this.#hasFailed = true;
        throw error;
      }
    });
  }
}
