// What the stores remember about a session between loading and saving it.
import type { Sojourn } from "../client.js";
import type { Login } from "../options.js";
import type { Session } from "../results.js";
import { COOKIE_ATTRIBUTE, RESERVED_PREFIX, type SessionData, Snapshot } from "./snapshot.js";
import type { UserSelector } from "./user.js";

/** Changes with the user. Every write expects the value that its request loaded. It is absent until the first change. */
export const OWNER_ATTRIBUTE = `${RESERVED_PREFIX}owner`;
export const NOBODY: Login = { principal: "", level: 0 };
const DEVICE_BYTES_MAX = 128;

export type Owner = [userChanges: number, principal: string];

export interface StoreSettings {
  client: Sojourn;
  user: UserSelector;
  absoluteTimeoutMs: number;
  /** False for names that the framework drops. They must not look as if a request had removed them. */
  isFieldName: (name: string) => boolean;
  /** A field with which the framework invalidates earlier requests. Their writes are discarded once it changes. */
  generationField?: string;
}

/** A session as one request last read or wrote it. */
export interface Stored {
  id: string;
  snapshot: Snapshot;
  /** Identifies the session even after its ID was renewed. Absent while it is in the previous store. */
  session?: Session;
  causalToken?: string;
  owner?: Owner;
  /** What the previous store returned, which may contain more than JSON. */
  original?: SessionData;
  /** Shows which logouts precede the login of a session in the previous store. */
  loginProof?: string;
  /** The proof for another record that continues this login. It excuses no logout that followed the load. */
  renewalProof?: string;
}

/** A logged-in session between its `regenerate` and the next save. */
export interface Renewal {
  previous: Stored;
  principal: string;
  userAgent: string | undefined;
  /** The session under the ID that only the same user may get. If absent, any new ID will do. */
  renewed?: Stored;
  /** Whether another request has renewed the session first, so that `save` tries to create a sibling. */
  needsSibling?: boolean;
  /** Saves the same user under the new ID. Absent if their login has ended. */
  save?: (id: string, current: Snapshot) => Promise<Stored | undefined>;
}

export function toStored(session: Session, snapshot: Snapshot): Stored {
  const owner = session.attributes[OWNER_ATTRIBUTE] as Owner | undefined;
  return { id: session.id, snapshot, session, causalToken: session.causalToken, owner };
}

export function fromSession(session: Session, { isFieldName }: StoreSettings): Stored {
  const { attributes } = session;
  const data: SessionData = {};
  for (const name of Object.keys(attributes)) {
    if (isFieldName(name) && !name.startsWith(RESERVED_PREFIX)) data[name] = attributes[name];
  }
  data.cookie = attributes[COOKIE_ATTRIBUTE];
  return toStored(session, new Snapshot(data));
}

export function toLogin(principal: string | undefined, userAgent = "", tag = ""): Login | undefined {
  if (principal === undefined) return undefined;
  return { principal, device: userAgent.replace(/[^ -~]/g, "?").slice(0, DEVICE_BYTES_MAX - tag.length) + tag };
}
