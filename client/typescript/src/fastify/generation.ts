// Since @fastify/session 11.2, a cookie is valid only for one *generation* of a record. By default, that is its ID.
import { SessionEndedError } from "../errors.js";
import { type SessionData, Snapshot } from "../store/snapshot.js";
import type { Stored } from "../store/stored.js";
import type { UserSelector } from "../store/user.js";

export const METADATA_FIELD = "__fastifySessionMetadata";
/** The generation that the login was granted to. Another region's concurrent generation must not inherit the login. */
export const LOGIN_GENERATION_FIELD = "__sojournLoginGeneration";

export const isRotatedId = (id: string): boolean => id.includes("~");

const generationIn = (metadata: unknown): string | undefined => (metadata as { generation?: string })?.generation;

export function generationOf(id: string, snapshot: Snapshot): string {
  return generationIn(snapshot.field(METADATA_FIELD)) ?? id;
}

export function toSnapshot(id: string, data: SessionData, loaded: Stored | undefined, user: UserSelector): Snapshot {
  // Adding the default generation would look like a renewal, and discard concurrent writes.
  const isImplicit =
    (data.sessionId ?? generationIn(data[METADATA_FIELD]) ?? id) === id &&
    loaded &&
    !loaded.snapshot.field(METADATA_FIELD);
  return isImplicit ? toImplicitSnapshot(id, data, user) : bindLogin(id, data, user);
}

/** Returns a snapshot that has the default generation. */
export function toImplicitSnapshot(id: string, data: SessionData, user: UserSelector): Snapshot {
  const fields = { ...data, [METADATA_FIELD]: undefined };
  // After a double click, two rotated IDs can share a record, which must then name neither.
  return isRotatedId(id) ? new Snapshot(fields) : bindLogin(id, fields, user);
}

function bindLogin(id: string, data: SessionData, user: UserSelector): Snapshot {
  const snapshot = new Snapshot(data);
  if (snapshot.principal(user) === undefined) return snapshot;
  return new Snapshot({ ...data, [LOGIN_GENERATION_FIELD]: generationOf(id, snapshot) });
}

/** The plugin recognizes this error by its `code`. */
export function staleGenerationError(): SessionEndedError {
  const message = "the session has ended or was regenerated";
  return new SessionEndedError({ code: "ENOENT", reason: "SESSION_NOT_FOUND", message });
}
