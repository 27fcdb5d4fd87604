// A *miss* is a cookie whose session did not load, but may be alive. The plugin then generates another ID, and passes
// the store nothing that connects the two. The async context does, and so does the cookie if a wrapper loses the context.
import { AsyncLocalStorage } from "node:async_hooks";
import type { Repository } from "../store/repository.js";
import { isCookieOf, type PluginRequest, prefixedIdIn } from "./plugin.js";

export interface Miss {
  id: string;
  repository: Repository;
  /** Either another request has just renewed the session, or only an unreachable region can have it. */
  cause: "renewed" | "unresolved";
}

/** An entry is needed only while its request runs. */
const MISSES_MAX = 10_000;
/** No ID is shorter, so this much of its end excludes the site's `cookiePrefix`. */
const KEY_LENGTH = 22;

export const currentMiss = new AsyncLocalStorage<Miss | undefined>();
const recent = new Map<string, Miss>();

/** Records the outcome of the latest load of `id`. */
export function noteLoad(id: string, miss: Miss | undefined): void {
  const key = id.slice(-KEY_LENGTH);
  recent.delete(key);
  if (miss) recent.set(key, miss);
  if (recent.size > MISSES_MAX) recent.delete(recent.keys().next().value as string);
}

export function missOf(request: PluginRequest | undefined): Miss | undefined {
  for (const value of recent.size > 0 ? Object.values(request?.cookies ?? {}) : []) {
    // A site can decode its other cookies to any type.
    if (typeof value !== "string") continue;
    const miss = recent.get(prefixedIdIn(value).slice(-KEY_LENGTH));
    if (miss && isCookieOf(miss.id, value)) return miss;
  }
  return currentMiss.getStore();
}

/** Revokes the session of a cookie that the response is about to replace or abandon. */
export async function endUnresolved(miss: Miss | undefined): Promise<void> {
  if (miss?.cause === "unresolved") await miss.repository.end(miss.id, undefined, "logout");
}
