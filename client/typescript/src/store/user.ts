import { UsageError } from "../errors.js";

/** Returns the logged-in user's ID from a session's fields as they are stored, or nothing if nobody is logged in. */
export type UserSelector = (fields: Record<string, unknown>) => unknown;

/** Where a profile has its ID. The first five are those that nodes read on the Redis port, in the same order. */
const ID_KEYS = ["id", "_id", "sub", "nameID", "email", "userId", "user_id", "uid", "username"];

const DEFAULT_USER_FIELDS = ["passport", "user", "userId"];

export const defaultUser: UserSelector = (fields) => {
  const passport = fields.passport as { user?: unknown } | null | undefined;
  const user = [passport?.user, fields.user, fields.userId].find((candidate) => !isNobody(candidate));
  if (typeof user !== "object") return user;
  const profile = user as Record<string, unknown>;
  const key = ID_KEYS.find((name) => !isNobody(profile[name]));
  return key === undefined ? user : profile[key];
};

/** @fastify/passport stores the user in `passport` itself. */
export const defaultFastifyUser: UserSelector = (fields) =>
  defaultUser(fields) ?? ("user" in Object(fields.passport) ? undefined : defaultUser({ user: fields.passport }));

/** Returns the only fields that the selector reads, if they are known. */
export function fieldsReadBy(user: UserSelector): string[] | undefined {
  return user === defaultUser || user === defaultFastifyUser ? DEFAULT_USER_FIELDS : undefined;
}

export function checkUserSelector(user: unknown): void {
  if (typeof user !== "function") throw new UsageError("user must be a function that returns the user's ID");
}

/** An ID that cannot be read is an error, because global logout would silently miss that session. */
export function toPrincipal(user: unknown): string | undefined {
  if (isNobody(user)) return undefined;
  if (typeof user === "string" || typeof user === "number") return String(user);
  throw new UsageError("the logged-in user has no string or number as ID; set the user option to select one");
}

function isNobody(user: unknown): boolean {
  if (user === undefined || user === null || user === false || user === "") return true;
  return typeof user === "object" && Object.keys(user).length === 0;
}
