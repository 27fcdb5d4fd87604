// A global logout can keep only a session that Sojourn has, so stores get a chance to adopt it first.
import type { Sojourn } from "./client.js";

type Hook = (id: string) => Promise<void>;

const hooks = new WeakMap<Sojourn, Hook[]>();

export function beforeKeeping(client: Sojourn, hook: Hook): void {
  hooks.set(client, [...(hooks.get(client) ?? []), hook]);
}

export async function prepareToKeep(client: Sojourn, id: string): Promise<void> {
  for (const hook of hooks.get(client) ?? []) await hook(id);
}
