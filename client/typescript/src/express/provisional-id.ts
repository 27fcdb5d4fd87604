import type { Request } from "express";
import session from "express-session";
import { peekUser } from "../store/snapshot.js";
import type { UserSelector } from "../store/user.js";

/**
 * The request's session ID between the `regenerate` of a logged-in session and its first save.
 *
 * Only the same user may keep the renewed ID. Anybody else gets a generated one, and with it a new record. The ID
 * follows the user's field, so an application that reads it after setting the user sees the final one.
 */
export class ProvisionalId {
  readonly generatedId: string;
  readonly #data: Request["session"] = Object.create(session.Session.prototype);
  #finalId: string | undefined;

  /** Replaces the request's session, which must be newly generated. */
  constructor(
    request: Request,
    readonly renewedId: string,
    readonly principal: string,
    readonly user: UserSelector,
  ) {
    this.generatedId = request.sessionID;
    // Until a user is set, the renewed ID is the one that a global logout must keep.
    const get = (): string => this.#finalId ?? this.#idFor(this.#currentUser() ?? principal);
    const set = (value: string): void => void Object.defineProperty(request, "sessionID", { value, writable: true });
    Object.defineProperties(this.#data, { req: { value: request }, id: { get } }).cookie = request.session.cookie;
    Object.defineProperty(request, "sessionID", { get, set }).session = this.#data;
  }

  /** Makes the ID final, and returns it. */
  settle(): string {
    this.#finalId ??= this.#idFor(this.#currentUser());
    return this.#finalId;
  }

  #idFor(principal: string | undefined): string {
    return principal === this.principal ? this.renewedId : this.generatedId;
  }

  #currentUser(): string | undefined {
    return peekUser(this.#data, this.user);
  }
}
