import type { SessionData } from "express-session";
import { UsageError } from "../errors";

/** Returns the logged-in user's ID from a session's fields as they are stored, or nothing if nobody is logged in. */
export type UserSelector = (fields: Partial<SessionData> & Record<string, unknown>) => unknown;

export const defaultUser: UserSelector = (fields) => {
  const passport = fields.passport as { user?: unknown } | null | undefined;
  const user = [passport?.user, fields.user, fields.userId].find((candidate) => !isNobody(candidate));
  return typeof user === "object" && user !== null && "id" in user && !isNobody(user.id) ? user.id : user;
};

/** An ID that cannot be read is an error, because global logout would silently miss that session. */
export function toPrincipal(user: unknown): string | undefined {
  if (isNobody(user)) return undefined;
  if (typeof user === "string" || typeof user === "number") return String(user);
  throw new UsageError("the logged-in user has no string or number as ID; set the user option to select one");
}

function isNobody(user: unknown): boolean {
  return user === undefined || user === null || user === false || user === "";
}
