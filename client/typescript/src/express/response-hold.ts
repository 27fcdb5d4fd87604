import type { OutgoingHttpHeader, ServerResponse } from "node:http";

/** Beyond this, `write` signals backpressure. It is at least the high-water mark of the streams below. */
const HELD_BYTES_MAX = 64 * 1024;
/** The headers that describe the handler's response, and would be wrong on an error page. */
const HANDLER_HEADERS = /^(content-(?!security)|(etag|last-modified|location|cache-control|expires|set-cookie)$)/;
const METHODS = ["writeHead", "flushHeaders", "write", "end"] as const;

type Method = (typeof METHODS)[number];
type Call = { method: Method; args: unknown[] };

export interface Saver {
  /** Decides about the session cookie. Later changes to the session do not affect it. */
  beginResponse(): void;
  /** Starts to save the session as it is now. Returns `undefined` if there is nothing to wait for. */
  commit(isFirst: boolean): Promise<void> | undefined;
  /** Returns the `Set-Cookie` values. */
  cookies(): string[];
}

/**
 * Delays the response until the session is saved. To the application, it behaves as if it had been sent.
 *
 * express-session saves after it has sent the headers. That is too late to send a causal token, to withhold the cookie
 * of a revoked session, or to report a failed save.
 */
export function saveBeforeHeaders(response: ServerResponse, saver: Saver, onError: (error: unknown) => void): void {
  const methods = response as Record<Method, (...args: unknown[]) => unknown>;
  if (typeof response.getHeaders === "function") {
    const hold = new ResponseHold(response, saver, onError);
    for (const method of METHODS) methods[method] = (...args) => hold.intercept({ method, args });
    return;
  }
  // WebSocket servers pass a stub instead of a response, which cannot be held.
  const { writeHead } = response;
  methods.writeHead = (...args) => {
    saver.beginResponse();
    return Reflect.apply(writeHead, response, addCookies(response, args, saver.cookies()));
  };
}

class ResponseHold {
  readonly #inner: Pick<ServerResponse, Method>;
  #held: Call[] | undefined;
  #heldBytes = 0;
  #hasStarted = false;
  #hasEnded = false;
  #hasCookies = false;
  #lastSave: Promise<void> | undefined;

  constructor(
    readonly response: ServerResponse,
    readonly saver: Saver,
    readonly onError: (error: unknown) => void,
  ) {
    const { writeHead, flushHeaders, write, end } = response;
    this.#inner = { writeHead, flushHeaders, write, end };
  }

  intercept(call: Call): unknown {
    const isFirst = !this.#hasStarted;
    const isEnd = call.method === "end";
    // express-session also ignores a second `end`.
    if (isEnd && this.#hasEnded) return this.response;
    if (this.#held && call.method === "writeHead") {
      const error = new Error("Cannot write headers after they are sent to the client");
      throw Object.assign(error, { code: "ERR_HTTP_HEADERS_SENT" });
    }
    this.#hasStarted = true;
    this.#hasEnded ||= isEnd;
    if (isFirst && call.method === "writeHead") this.response.statusCode = call.args[0] as number;
    if (isFirst) this.saver.beginResponse();
    // A streaming handler can change the session after the headers, so `end` saves once more.
    const saving = isFirst || isEnd ? this.saver.commit(isFirst) : undefined;
    if (saving) {
      this.#lastSave = saving;
      // The hold awaits the second save only if the first succeeds.
      if (this.#held) saving.catch(() => {});
      else void this.#holdUntilSaved(saving);
    }
    if (!this.#held) return this.#forward(call);
    this.#held.push(call);
    if (call.method !== "write") return this.response;
    this.#heldBytes += (call.args[0] as string | Uint8Array | undefined)?.length ?? 0;
    return this.#heldBytes < HELD_BYTES_MAX;
  }

  async #holdUntilSaved(saving: Promise<void>): Promise<void> {
    const held: Call[] = [];
    const restore = pretendSent(this.response);
    this.#held = held;
    this.#heldBytes = 0;
    try {
      try {
        await saving;
        if (this.#lastSave !== saving) await this.#lastSave;
      } finally {
        this.#held = undefined;
        restore();
      }
      let result: unknown;
      for (const call of held) result = this.#forward(call);
      if (this.#heldBytes >= HELD_BYTES_MAX && result === true) this.response.emit("drain");
    } catch (error) {
      this.#fail(held, error);
    }
  }

  #forward({ method, args }: Call): unknown {
    const { response } = this;
    const addsCookies = method === "writeHead" && !this.#hasCookies;
    this.#hasCookies ||= addsCookies;
    return Reflect.apply(
      this.#inner[method],
      response,
      addsCookies ? addCookies(response, args, this.saver.cookies()) : args,
    );
  }

  #fail(held: Call[], error: unknown): void {
    const { response } = this;
    if (held[0]?.method === "end" && !response.headersSent) {
      for (const name of response.getHeaderNames()) if (HANDLER_HEADERS.test(name)) response.removeHeader(name);
      response.statusCode = 500;
      // The error page goes out without another save, which would include changes from after the response.
      response.end = this.#inner.end as ServerResponse["end"];
    } else {
      // The handler may still be writing, so an error page would mix with its output.
      response.destroy();
    }
    this.onError(error);
  }
}

/** Makes a held response behave like a sent one. Returns a function that undoes this. */
function pretendSent(response: ServerResponse & { _header?: string | null }): () => void {
  const { _header: header, statusCode, statusMessage, socket } = response;
  // Node.js derives `headersSent` and ERR_HTTP_HEADERS_SENT from this field. express-session relies on it too.
  response._header = header || "held";
  // After an error in a handler that has responded, Express closes the socket. The response must get out first.
  const destroy = socket?.destroy;
  let mustClose = false;
  if (socket && destroy) {
    socket.destroy = (error) => {
      mustClose = true;
      return error ? destroy.call(socket, error) : socket;
    };
  }
  return () => {
    response._header = header;
    if (response.statusCode !== statusCode) response.statusCode = statusCode;
    if (response.statusMessage !== statusMessage) response.statusMessage = statusMessage;
    if (socket && destroy) socket.destroy = destroy;
    if (mustClose) setImmediate(() => socket?.destroy());
  };
}

/** Returns the remaining arguments for `writeHead`. Its headers are applied here, or they would replace the cookies. */
function addCookies(response: ServerResponse, args: unknown[], cookies: string[]): unknown[] {
  if (cookies.length === 0) return args;
  const headers = args[2] ?? args[1];
  if (Array.isArray(headers)) {
    const flat = Array.isArray(headers[0]) ? headers.flat() : headers;
    for (let index = 0; index < flat.length; index += 2) response.removeHeader(flat[index]);
    for (let index = 0; index < flat.length; index += 2) response.appendHeader(flat[index], flat[index + 1]);
  } else if (headers && typeof headers === "object") {
    for (const [name, value] of Object.entries(headers)) response.setHeader(name, value as OutgoingHttpHeader);
  }
  const present = response.getHeader("Set-Cookie");
  response.setHeader("Set-Cookie", present ? [present, cookies].flat().map(String) : cookies);
  return args.slice(0, typeof args[1] === "string" ? 2 : 1);
}
