// A session in the previous store has no record that outlasts its ID. A renewal therefore leaves a short-lived note
// there, through which a logout that loaded the old ID finds the new one. No cookie can name a note.
import { createHash } from "node:crypto";
import type { PreviousStore } from "./previous-store.js";
import { Snapshot } from "./snapshot.js";

const PREFIX = "sojourn-renewal-";
/** Longer than any ordinary request takes. */
const LIFETIME_MS = 5 * 60 * 1000;
const SLOTS_MAX = 64;

/** Each new ID has a numbered slot, which consists of these entries. */
type Entry = "claimant" | "taken" | "newId";

export function isNoteId(id: string): boolean {
  return id.startsWith(PREFIX);
}

/** Returns the IDs that have replaced `oldId`. A double click leaves two. */
export async function readNewIds(store: PreviousStore, oldId: string): Promise<string[]> {
  const newIds: string[] = [];
  for (let slot = 0; await read(store, noteId(oldId, slot, "taken")); slot += 1) {
    const newId = await read(store, noteId(oldId, slot, "newId"));
    if (newId) newIds.push(newId);
  }
  return newIds;
}

/** Stores have no compare-and-set, so each slot is a splitter (Lamport's fast mutex), which at most one request wins. */
export async function noteNewId(store: PreviousStore, oldId: string, newId: string): Promise<void> {
  const snapshot = new Snapshot({ newId, cookie: { originalMaxAge: LIFETIME_MS } });
  for (let slot = 0; slot < SLOTS_MAX; slot += 1) {
    const write = (entry: Entry): Promise<void> => store.set({ id: noteId(oldId, slot, entry), snapshot });
    await write("claimant");
    if (await read(store, noteId(oldId, slot, "taken"))) continue;
    await write("taken");
    if ((await read(store, noteId(oldId, slot, "claimant"))) === newId) return write("newId");
  }
  throw store.report("the previous store cannot record a renewal");
}

async function read(store: PreviousStore, id: string): Promise<string | undefined> {
  return (await store.get(id))?.data.newId as string | undefined;
}

/** It is as long as an ID of express-session, because some stores have a narrow column for it. */
function noteId(oldId: string, slot: number, entry: Entry): string {
  return (PREFIX + createHash("sha256").update(`${slot} ${entry} ${oldId}`).digest("base64url")).slice(0, 32);
}
