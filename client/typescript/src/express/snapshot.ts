import session from "express-session";
import { json } from "../encode";
import { UsageError } from "../errors";
import type { Attributes } from "../options";
import { toPrincipal, type UserSelector } from "./user";

const RESERVED_PREFIX = "sojourn:";
export const COOKIE_ATTRIBUTE = `${RESERVED_PREFIX}cookie`;
/** express-session recomputes `originalMaxAge` from the clock on every request, so it drifts by milliseconds. */
const MAX_AGE_DRIFT_MS = 1_000;

type CookieSettings = Omit<session.Cookie, "expires" | "maxAge">;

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

  constructor(data: session.SessionData) {
    const { cookie, ...fields } = data;
    for (const [name, value] of Object.entries(fields)) {
      if (name.startsWith(RESERVED_PREFIX)) throw new UsageError(`session fields cannot start with ${RESERVED_PREFIX}`);
      const text = json(value);
      if (text !== undefined) this.#fields.set(name, text);
    }
    const { expires: _, ...settings } = JSON.parse(JSON.stringify(cookie));
    this.#cookie = settings;
  }

  get isEmpty(): boolean {
    return this.#fields.size === 0;
  }

  /** The cookie's age, or `undefined` for a cookie that lasts until the browser closes. */
  get idleTimeoutMs(): number | undefined {
    const age = this.#cookie.originalMaxAge;
    return typeof age === "number" ? Math.max(Math.ceil(age), 1) : undefined;
  }

  principal(user: UserSelector): string | undefined {
    return toPrincipal(user(parseFields(this.#fields)));
  }

  attributes(): Attributes {
    return { ...parseFields(this.#fields), [COOKIE_ATTRIBUTE]: this.#cookie };
  }

  /** Returns what has changed since `earlier`, or `undefined` if nothing has. */
  changesSince(earlier: Snapshot): Difference | undefined {
    const changed = [...this.#fields].filter(([name, text]) => earlier.#fields.get(name) !== text);
    const remove = [...earlier.#fields.keys()].filter((name) => !this.#fields.has(name));
    const hasSameCookie = isSameCookie(this.#cookie, earlier.#cookie);
    if (changed.length === 0 && remove.length === 0 && hasSameCookie) return undefined;
    return {
      set: { ...parseFields(changed), ...(!hasSameCookie && { [COOKIE_ATTRIBUTE]: this.#cookie }) },
      remove,
      idleTimeoutMs: hasSameCookie ? undefined : this.idleTimeoutMs,
    };
  }
}

/** Converts attributes to what a store returns. `defaultCookie` is for sessions that another client created. */
export function toSessionData(attributes: Attributes, defaultCookie: () => session.Cookie): session.SessionData {
  const stored = attributes[COOKIE_ATTRIBUTE] ?? JSON.parse(JSON.stringify(defaultCookie()));
  const { originalMaxAge } = stored as CookieSettings;
  const expires = typeof originalMaxAge === "number" ? new Date(Date.now() + originalMaxAge) : null;
  const fields = Object.entries(attributes).filter(([name]) => isFieldName(name));
  return { ...Object.fromEntries(fields), cookie: { ...(stored as CookieSettings), expires } };
}

/** express-session serializes the session in `end`. If that throws, it never sends a response, not even an error. */
export function removeUnserializableFields(data: session.SessionData): void {
  for (const [name, value] of Object.entries(data)) {
    try {
      JSON.stringify(value);
    } catch {
      Reflect.deleteProperty(data, name);
    }
  }
}

/** express-session drops names that `req.session` already has. They must not look as if the request removed them. */
function isFieldName(name: string): boolean {
  const isTaken = name in session.Session.prototype || ["id", "req", "cookie"].includes(name);
  return !isTaken && !name.startsWith(RESERVED_PREFIX);
}

function parseFields(fields: Iterable<[string, string]>): Attributes {
  return Object.fromEntries([...fields].map(([name, text]) => [name, JSON.parse(text)]));
}

function isSameCookie(
  { originalMaxAge: age, ...settings }: CookieSettings,
  { originalMaxAge: otherAge, ...otherSettings }: CookieSettings,
): boolean {
  const hasSameAge = Math.abs(Number(age ?? 0) - Number(otherAge ?? 0)) < MAX_AGE_DRIFT_MS;
  return hasSameAge && typeof age === typeof otherAge && JSON.stringify(settings) === JSON.stringify(otherSettings);
}
