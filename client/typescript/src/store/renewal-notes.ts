// A session in the previous store has no record that outlasts its ID. A renewal therefore leaves a short-lived note
// there, through which a logout that loaded the old ID finds the new one. No cookie can name a note.
import { createHash } from "node:crypto";
import type { PreviousStore } from "./previous-store.js";
import { Snapshot } from "./snapshot.js";

const PREFIX = "sojourn-renewal-";
/** Longer than any ordinary request takes. */
const LIFETIME_MS = 5 * 60 * 1000;

export function isNoteId(id: string): boolean {
  return id.startsWith(PREFIX);
}

/** Returns the IDs that have replaced `oldId`. A double click leaves two. */
export async function readNewIds(store: PreviousStore, oldId: string): Promise<string[]> {
  return ((await store.get(noteId(oldId)))?.data.newIds ?? []) as string[];
}

export async function noteNewId(store: PreviousStore, oldId: string, newId: string): Promise<void> {
  const newIds = [...(await readNewIds(store, oldId)), newId];
  await store.set({ id: noteId(oldId), snapshot: new Snapshot({ newIds, cookie: { originalMaxAge: LIFETIME_MS } }) });
}

/** It is as long as an ID of express-session, because some stores have a narrow column for it. */
function noteId(oldId: string): string {
  return (PREFIX + createHash("sha256").update(oldId).digest("base64url")).slice(0, 32);
}
