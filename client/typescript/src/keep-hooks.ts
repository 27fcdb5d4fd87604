// A global logout rejects an unknown ID to keep, unless a store finds it among the sessions that it has yet to adopt.
import type { Sojourn } from "./client.js";

/** Returns whether the previous store has this user's session. */
type Hook = (id: string, principal: string) => Promise<boolean>;

const hooks = new WeakMap<Sojourn, Hook[]>();

export function beforeKeeping(client: Sojourn, hook: Hook): void {
  hooks.set(client, [...(hooks.get(client) ?? []), hook]);
}

/** Returns the request's additional fields. Older nodes reject the flag even if it is false. */
export async function prepareToKeep(client: Sojourn, id: string, principal: string): Promise<object> {
  for (const hook of hooks.get(client) ?? []) if (await hook(id, principal)) return { keepMayBeInPreviousStore: true };
  return {};
}
