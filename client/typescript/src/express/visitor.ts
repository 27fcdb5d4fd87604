import type { Cookie } from "express-session";
import { ignoreEnded, wasJustRenewed } from "../renewal.js";
import { ignoreUnresolved, isUnresolved, type Repository } from "../store/repository.js";
import type { Stored } from "../store/stored.js";
import type { TrackedSession } from "../store/tracked-session.js";
import type { CompanionCookies } from "./cookies.js";

/**
 * Maps a browser's cookies to a session, and the session back to cookies.
 *
 * If only an unreachable region or store can know the session, the visitor is anonymous, but keeps the session cookie.
 * What they save meanwhile, such as a CSRF token, goes to an *interim* session with its own cookie. A login or logout
 * ends the unresolved session, and only then is its cookie replaced.
 */
export class Visitor {
  #unresolvedId: string | undefined;
  #overlapsRenewal = false;
  #isTokenStale = false;
  #usesInterim = false;

  constructor(
    readonly repository: Repository,
    readonly cookies: CompanionCookies,
    readonly userAgent: string | undefined,
  ) {}

  /** The ID in the session cookie, while its session is neither found nor known to have ended. */
  get unresolvedId(): string | undefined {
    return this.#unresolvedId;
  }

  /** Whether the visitor may have a login that this region has not received. */
  get mayMissLogin(): boolean {
    return this.#unresolvedId !== undefined || this.#isTokenStale;
  }

  async load(cookieId: string): Promise<Stored | undefined> {
    const { repository, cookies, userAgent } = this;
    const onStale = (): void => {
      this.#isTokenStale = true;
    };
    try {
      return await repository.load(cookieId, { touch: true, causalToken: cookies.readCausal(), onStale, userAgent });
    } catch (error) {
      if (isUnresolved(error)) this.#unresolvedId = cookieId;
      else ignoreEnded(error);
      this.#overlapsRenewal = wasJustRenewed(error);
    }
    const interim = cookies.readInterim(cookieId);
    if (!interim) return undefined;
    try {
      const found = await repository.load(interim.id, { touch: true, causalToken: interim.causalToken, userAgent });
      this.#usesInterim = true;
      return found;
    } catch (error) {
      return isUnresolved(error) ? undefined : ignoreEnded(error);
    }
  }

  /** Revokes the unresolved session, if there is one. */
  async logOut(): Promise<void> {
    if (this.#unresolvedId !== undefined) await this.repository.end(this.#unresolvedId, undefined, "logout");
    this.#unresolvedId = undefined;
  }

  /** Like `logOut`, but a login goes ahead even if the revocation cannot be recorded. It replaces the cookie anyway. */
  async startOver(): Promise<void> {
    await this.logOut().catch(ignoreUnresolved);
    this.#unresolvedId = undefined;
  }

  /** Returns the response's `Set-Cookie` values. `proposed` is the session cookie, if express-session wants one. */
  responseCookies(session: TrackedSession, proposed: string | undefined, settings: Cookie): string[] {
    // The browser is getting a renewed cookie, which only a login may replace.
    if (this.#overlapsRenewal && !session.isLoggedIn) return [];
    const { cookies } = this;
    const sendsId = proposed !== undefined && !session.hasEnded && !session.renewal;
    const values: string[] = [];
    if (sendsId && this.#unresolvedId !== undefined) {
      values.push(cookies.setInterim(settings, this.#unresolvedId, session.id, session.stored?.causalToken));
    } else {
      if (sendsId) values.push(proposed);
      if (cookies.hasInterim && (sendsId || !this.#usesInterim)) values.push(cookies.clear(settings, "interim"));
    }
    if (session.writeToken && this.#unresolvedId === undefined) {
      values.push(cookies.setCausal(settings, session.writeToken, proposed));
    } else if (this.#isTokenStale) {
      // Otherwise every request would wait for the stranded write again.
      values.push(cookies.clear(settings, "causal"));
    }
    return values;
  }
}
