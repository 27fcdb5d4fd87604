import { Sojourn } from "../client.js";
import { checkInteger, rejectUnknownOptions } from "../validation.js";
import { type PreviousOptions, PreviousStore } from "./previous-store.js";
import { Repository } from "./repository.js";
import type { StoreSettings } from "./stored.js";
import { SwitchingRepository } from "./switching.js";
import { checkUserSelector, defaultUser, type UserSelector } from "./user.js";

/** The highest absolute timeout that a node can allow. Nodes clamp it to the namespace's limit. */
const ABSOLUTE_TIMEOUT_MS_MAX = 100 * 24 * 60 * 60 * 1000;

export interface StoreOptions<Selector = UserSelector> {
  /** Default: a client that is configured from the environment. */
  client?: Sojourn;
  /** Returns the logged-in user's ID. Default: `passport.user`, `user` or `userId`, or the ID in that object. */
  user?: Selector;
  /** The maximum lifetime of a session. Default: the longest that the namespace allows. */
  absoluteTimeoutMs?: number;
  /** The store to adopt existing sessions from. */
  previous?: PreviousOptions;
}

export function openRepository(
  options: StoreOptions,
  framework: Pick<StoreSettings, "isFieldName" | "generationField">,
): Repository {
  const {
    client = new Sojourn(),
    user = defaultUser,
    absoluteTimeoutMs = ABSOLUTE_TIMEOUT_MS_MAX,
    previous,
    ...rest
  } = options;
  rejectUnknownOptions(rest);
  checkUserSelector(user);
  checkInteger("absoluteTimeoutMs", absoluteTimeoutMs, 1, ABSOLUTE_TIMEOUT_MS_MAX);
  const settings = { client, user, absoluteTimeoutMs, ...framework };
  return previous ? new SwitchingRepository(settings, new PreviousStore(previous)) : new Repository(settings);
}
