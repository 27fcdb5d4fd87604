// The *outer store* is the one that the application gave the plugin: a `SojournStore`, or a wrapper around one. A
// renewal sends its writes there, so that a wrapper can observe or change them, and takes them back by their ID.
import { requestScope } from "../request-scope.js";
import { OperationQueue } from "../store/queue.js";
import type { SessionData } from "../store/snapshot.js";
import { METADATA_FIELD } from "./generation.js";
import type { PluginSession, PluginStore } from "./plugin.js";

/** Marks a write that is meant only for a wrapper's own copy. It is in `cookie`, which no filter drops. */
const REPLACED_MARK = "__sojournReplaced";

export const isForWrapper = ({ cookie }: SessionData): boolean => REPLACED_MARK in Object(cookie);

type Write = (data: SessionData) => Promise<void>;

/** The writes that are on their way from the outer store to one `SojournStore`. */
export class ExpectedWrites {
  /** A regenerated ID belongs to one request, which sends one write at a time. */
  readonly #byId = new Map<string, Write>();

  find(id: string): Write | undefined {
    return this.#byId.get(id);
  }

  /** Saves `session` to `outer`, and runs `write` with what arrives. */
  async send(outer: PluginStore, id: string, session: PluginSession, write: Write): Promise<void> {
    const metadata = session.sessionStoreId ? { [METADATA_FIELD]: { generation: id } } : {};
    // A wrapper may retry a write that is still in flight.
    const queue = new OperationQueue();
    this.#byId.set(id, (data) => queue.add(() => write(data)));
    try {
      // Within the request's scope, a wrapper's other calls would queue behind this one.
      await requestScope.exit(() => saveTo(outer, id, copyOf(session, metadata)));
    } finally {
      this.#byId.delete(id);
    }
  }
}

/** Returns a shallow copy that keeps the plugin's methods. */
export function copyOf(session: PluginSession, changes: object = {}): PluginSession {
  return Object.create(Object.getPrototypeOf(session), {
    ...Object.getOwnPropertyDescriptors(session),
    ...Object.getOwnPropertyDescriptors(changes),
  });
}

/**
 * Empties a wrapper's own copy of a replaced session. A `destroy` could not be told from another request's logout.
 * A failure is ignored, because the user would otherwise lose both IDs.
 */
export async function emptyCopy(outer: PluginStore, id: string, replaced: PluginSession): Promise<void> {
  const cookie = { ...(replaced.cookie as { toJSON?(): object }).toJSON?.(), [REPLACED_MARK]: true };
  await saveTo(outer, id, { cookie, [METADATA_FIELD]: { generation: "replaced" } }).catch(() => {});
}

function saveTo(outer: PluginStore, id: string, session: object): Promise<void> {
  return new Promise((resolve, reject) => outer.set(id, session, (error) => (error ? reject(error) : resolve())));
}
