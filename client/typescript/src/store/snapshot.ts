import { json } from "../encode.js";
import { UsageError } from "../errors.js";
import type { Attributes } from "../options.js";
import { fieldsReadBy, toPrincipal, type UserSelector } from "./user.js";

export const RESERVED_PREFIX = "sojourn:";
export const COOKIE_ATTRIBUTE = `${RESERVED_PREFIX}cookie`;
/** express-session recomputes `originalMaxAge` from the clock on every request, so it drifts by milliseconds. */
const MAX_AGE_DRIFT_MS = 1_000;

/** A session as a framework passes it to its store: the application's fields, and `cookie`. */
export type SessionData = Record<string, unknown>;
type CookieSettings = Record<string, unknown>;

export interface Difference {
  set: Attributes;
  remove: string[];
  /** Present if the cookie's age has changed. */
  idleTimeoutMs: number | undefined;
}

/** An immutable copy of a session's fields as JSON. Comparing two snapshots also detects nested changes. */
export class Snapshot {
  readonly #fields = new Map<string, string>();
  readonly #cookie: CookieSettings;

  constructor(session: object) {
    const data = session as SessionData;
    for (const name of Object.keys(data)) {
      if (name.startsWith(RESERVED_PREFIX)) throw new UsageError(`session fields cannot start with ${RESERVED_PREFIX}`);
      const text = name === "cookie" ? undefined : json(data[name]);
      if (text !== undefined) this.#fields.set(name, text);
    }
    this.#cookie = cookieSettings((data.cookie ?? {}) as CookieSettings);
  }

  get isEmpty(): boolean {
    return this.#fields.size === 0;
  }

  /** Whether the application has expired the cookie, which is a way to log out. */
  get hasExpired(): boolean {
    const age = this.#cookie.originalMaxAge;
    return typeof age === "number" && age <= 0;
  }

  /** The cookie's age, or `undefined` for a cookie that lasts until the browser closes. */
  get idleTimeoutMs(): number | undefined {
    const age = this.#cookie.originalMaxAge;
    return typeof age === "number" ? Math.max(Math.ceil(age), 1) : undefined;
  }

  principal(user: UserSelector): string | undefined {
    // The default function reads few fields, so the others need not be parsed.
    return toPrincipal(user(this.#parseFields(fieldsReadBy(user))));
  }

  /** Whether this removes or replaces the user of `earlier`. */
  logsOut(earlier: Snapshot, user: UserSelector): boolean {
    const principal = earlier.principal(user);
    return principal !== undefined && principal !== this.principal(user);
  }

  field(name: string): unknown {
    const text = this.#fields.get(name);
    return text === undefined ? undefined : JSON.parse(text);
  }

  hasSameField(name: string, other: Snapshot): boolean {
    return this.#fields.get(name) === other.#fields.get(name);
  }

  attributes(): Attributes {
    return { ...this.#parseFields(), [COOKIE_ATTRIBUTE]: this.#cookie };
  }

  toData(): SessionData {
    const data = this.#parseFields();
    const age = this.#cookie.originalMaxAge;
    const cookie = Object.assign({}, this.#cookie);
    cookie.expires = typeof age === "number" ? new Date(Date.now() + age) : (cookie.expires ?? null);
    data.cookie = cookie;
    return data;
  }

  /** Returns what has changed since `earlier`, or `undefined` if nothing has. */
  changesSince(earlier: Snapshot): Difference | undefined {
    const changed: [string, unknown][] = [];
    const remove: string[] = [];
    for (const [name, text] of this.#fields) {
      if (earlier.#fields.get(name) !== text) changed.push([name, JSON.parse(text)]);
    }
    for (const name of earlier.#fields.keys()) if (!this.#fields.has(name)) remove.push(name);
    const hasSameCookie = isSameCookie(this.#cookie, earlier.#cookie);
    if (!hasSameCookie) changed.push([COOKIE_ATTRIBUTE, this.#cookie]);
    if (changed.length === 0 && remove.length === 0) return undefined;
    return { set: Object.fromEntries(changed), remove, idleTimeoutMs: hasSameCookie ? undefined : this.idleTimeoutMs };
  }

  #parseFields(names: Iterable<string> = this.#fields.keys()): Attributes {
    const fields: Attributes = {};
    for (const name of names) if (name !== "__proto__") fields[name] = this.field(name);
    return fields;
  }
}

/** Returns the user of a session that is not saved yet. If that fails, the save reports the error. */
export function peekUser(session: object, user: UserSelector): string | undefined {
  try {
    return new Snapshot(session).principal(user);
  } catch {
    return undefined;
  }
}

/** Omits the dates that follow from the cookie's age, because they differ in every request. */
function cookieSettings(cookie: CookieSettings): CookieSettings {
  const source: CookieSettings = typeof cookie.toJSON === "function" ? cookie.toJSON() : cookie;
  const settings: CookieSettings = {};
  for (const name of Object.keys(source)) {
    if (source[name] !== undefined && name !== "expires" && name !== "originalExpires") settings[name] = source[name];
  }
  if (source.expires && source.originalMaxAge === null) settings.expires = new Date(source.expires as Date).toJSON();
  return settings;
}

function isSameCookie(one: CookieSettings, other: CookieSettings): boolean {
  const isSame = (name: string): boolean => {
    const value = one[name];
    const otherValue = other[name];
    if (typeof value !== "number" || typeof otherValue !== "number") return (value ?? null) === (otherValue ?? null);
    return Math.abs(value - otherValue) < MAX_AGE_DRIFT_MS;
  };
  return Object.keys(one).every(isSame) && Object.keys(other).every(isSame);
}
