import type { OutgoingHttpHeaders, ServerResponse } from "node:http";

/** Beyond this, `write` signals backpressure. It is at least the high-water mark of the streams below. */
const HELD_BYTES_MAX = 64 * 1024;
/** The headers that describe the handler's response, and would be wrong on an error page. */
const HANDLER_HEADERS = /^(content-(?!security)|(etag|last-modified|location|cache-control|expires|set-cookie)$)/;
const METHODS = ["writeHead", "flushHeaders", "write", "end"] as const;

type Method = (typeof METHODS)[number];
type Call = { method: Method; args: unknown[] };

export interface Saver {
  /** Starts to save the session. Returns `undefined` if there is nothing to wait for. */
  commit(): Promise<void> | undefined;
  /** Runs `action`, and ignores the saves that express-session starts from it. */
  withoutSaving<Result>(action: () => Result): Result;
}

/**
 * Delays the response until the session is saved.
 *
 * express-session saves after it has sent the headers. That is too late to send a new session ID or a causal token,
 * to withhold the cookie of a revoked session, or to report a failed save.
 */
export function saveBeforeHeaders(response: ServerResponse, saver: Saver, onError: (error: unknown) => void): void {
  const hold = new ResponseHold(response, saver, onError);
  for (const method of METHODS) {
    Object.assign(response, { [method]: (...args: unknown[]) => hold.intercept({ method, args }) });
  }
}

class ResponseHold {
  readonly #inner: Pick<ServerResponse, Method>;
  #held: Call[] | undefined;
  #heldBytes = 0;
  #hasStarted = false;
  #hasEnded = false;

  constructor(
    readonly response: ServerResponse,
    readonly saver: Saver,
    readonly onError: (error: unknown) => void,
  ) {
    const { writeHead, flushHeaders, write, end } = response;
    this.#inner = { writeHead, flushHeaders, write, end };
  }

  intercept(call: Call): unknown {
    if (this.#held) return this.#hold(this.#held, call);
    // A streaming handler can change the session after the headers, so `end` saves once more.
    const mustSave = !this.#hasStarted || (call.method === "end" && !this.#hasEnded);
    this.#hasStarted = true;
    this.#hasEnded ||= call.method === "end";
    const saving = mustSave ? this.saver.commit() : undefined;
    if (!saving) return this.#forward(call);

    const held: Call[] = [];
    const unfreeze = freezeHead(this.response);
    this.#held = held;
    this.#heldBytes = 0;
    saving
      .finally(() => {
        this.#held = undefined;
        unfreeze();
      })
      .then(() => this.#replay(held))
      .catch((error: unknown) => this.#fail(held, error));
    return this.#hold(held, call);
  }

  #hold(held: Call[], call: Call): unknown {
    held.push(call);
    if (call.method !== "write") return this.response;
    this.#heldBytes += (call.args[0] as string | Uint8Array | undefined)?.length ?? 0;
    return this.#heldBytes < HELD_BYTES_MAX;
  }

  #forward({ method, args }: Call): unknown {
    return this.saver.withoutSaving(() => Reflect.apply(this.#inner[method], this.response, args));
  }

  #replay(held: Call[]): void {
    const owesDrain = this.#heldBytes >= HELD_BYTES_MAX;
    let result: unknown;
    for (const call of held) {
      // Middleware that checks the private `_header` repeats `writeHead` while the response is held.
      if (call.method !== "writeHead" || !this.response.headersSent) result = this.intercept(call);
    }
    if (owesDrain && result === true) this.response.emit("drain");
  }

  #fail(held: Call[], error: unknown): void {
    const { response } = this;
    if (held[0]?.method === "end" && !response.headersSent) {
      for (const name of response.getHeaderNames()) if (HANDLER_HEADERS.test(name)) response.removeHeader(name);
      response.statusCode = 500;
    } else {
      // The handler may still be writing, so an error page would mix with its output.
      response.destroy();
    }
    this.onError(error);
  }
}

/** Makes a held response look sent, so that later handlers leave it alone. Returns a function that undoes this. */
function freezeHead(response: ServerResponse): () => void {
  if (response.headersSent) return () => {};
  const { statusCode, statusMessage } = response;
  const headers: OutgoingHttpHeaders = response.getHeaders();
  Object.defineProperty(response, "headersSent", { configurable: true, value: true });
  return () => {
    Reflect.deleteProperty(response, "headersSent");
    Object.assign(response, { statusCode, statusMessage });
    for (const name of response.getHeaderNames()) if (!(name in headers)) response.removeHeader(name);
    for (const [name, value] of Object.entries(headers)) {
      if (value !== undefined && response.getHeader(name) !== value) response.setHeader(name, value);
    }
  };
}
