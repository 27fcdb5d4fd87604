const HEAD_BYTES_MAX = 16 * 1024;
const BODY_BYTES_MAX = 128 * 1024 * 1024;
const STATUS_LINE = /^HTTP\/1\.[01] [1-5]\d\d(?: |\r|$)/;
const RELEVANT_HEADER = /\r\n(?:content-length|transfer-encoding|connection|sojourn-request-id):[^\r]*/g;
const CHUNK_SIZE = /^[\da-f]{1,8}(?:;|$)/i;

/** The message never quotes the response. */
export class ProtocolError extends Error {}

type State = "head" | "body" | "until-close" | "chunk-size" | "chunk" | "chunk-end" | "trailer" | "complete";

/** Parses one HTTP/1.1 response to a POST (RFC 9112), and the interim responses before it. */
export class ResponseParser {
  status = 0;
  hasContinue = false;
  /** The echoed IDs, in lowercase. */
  readonly requestIds: string[] = [];
  /** False unless the next byte on the connection certainly starts the next response. */
  isReusable = false;
  #state: State = "head";
  #unparsed: Buffer | undefined;
  #remainingBytes = 0;
  #bodyBytes = 0;
  readonly #chunks: Buffer[] = [];
  #text: string | undefined;

  get text(): string {
    return this.#text ?? Buffer.concat(this.#chunks).toString();
  }

  get endsAtClose(): boolean {
    return this.#state === "until-close";
  }

  /** Returns whether the response is complete. It keeps no reference to `received`, which the caller may overwrite. */
  push(received: Buffer): boolean {
    const data = this.#unparsed ? Buffer.concat([this.#unparsed, received]) : received;
    this.#unparsed = undefined;
    let offset = 0;
    while (offset < data.length && this.#state !== "complete") {
      offset = this.#remainingBytes > 0 ? this.#readBody(data, offset) : this.#readFraming(data, offset);
    }
    if (offset < data.length) this.isReusable = false;
    return this.#state === "complete";
  }

  #readBody(data: Buffer, start: number): number {
    const end = Math.min(data.length, start + this.#remainingBytes);
    this.#remainingBytes -= end - start;
    this.#bodyBytes += end - start;
    if (this.#bodyBytes > BODY_BYTES_MAX) throw new ProtocolError(`more than ${BODY_BYTES_MAX} bytes`);
    if (this.#remainingBytes === 0) this.#state = this.#state === "chunk" ? "chunk-end" : "complete";
    if (this.#state === "complete" && this.#chunks.length === 0) this.#text = data.toString("utf8", start, end);
    else this.#chunks.push(Buffer.from(data.subarray(start, end)));
    return end;
  }

  #readFraming(data: Buffer, start: number): number {
    const delimiter = this.#state === "head" ? "\r\n\r\n" : "\r\n";
    const end = data.indexOf(delimiter, start, "latin1");
    if ((end < 0 ? data.length : end) - start > HEAD_BYTES_MAX) throw new ProtocolError("oversized headers");
    if (end < 0) {
      this.#unparsed = Buffer.from(data.subarray(start));
      return data.length;
    }
    const text = data.toString("latin1", start, end);
    this.#state = this.#state === "head" ? this.#parseHead(text) : this.#parseChunkLine(text);
    return end + delimiter.length;
  }

  #parseHead(head: string): State {
    if (!STATUS_LINE.test(head)) throw new ProtocolError("a response that is not HTTP/1.1");
    this.status = Number(head.slice(9, 12));
    this.hasContinue ||= this.status === 100;
    if (this.status < 200) return "head";
    this.isReusable = head.startsWith("HTTP/1.1");
    let length: string | undefined;
    for (const header of head.toLowerCase().match(RELEVANT_HEADER) ?? []) {
      const value = header.slice(header.indexOf(":") + 1).trim();
      if (header.startsWith("\r\nconnection")) {
        this.isReusable &&= !value.includes("close");
        continue;
      }
      if (header.startsWith("\r\nsojourn-request-id")) {
        this.requestIds.push(value);
        continue;
      }
      const isValid = header.startsWith("\r\ncontent-length") ? /^\d{1,15}$/.test(value) : value === "chunked";
      if (!isValid || length !== undefined) throw new ProtocolError("a response with an ambiguous length");
      length = value;
    }
    if (this.status === 204 || this.status === 304) return "complete";
    if (length === "chunked") return "chunk-size";
    this.#remainingBytes = Number(length ?? Number.POSITIVE_INFINITY);
    if (length !== undefined) return this.#remainingBytes > 0 ? "body" : "complete";
    this.isReusable = false;
    return "until-close";
  }

  #parseChunkLine(line: string): State {
    if (this.#state === "trailer") return line === "" ? "complete" : "trailer";
    if (this.#state === "chunk-end" && line === "") return "chunk-size";
    if (this.#state === "chunk-end" || !CHUNK_SIZE.test(line)) throw new ProtocolError("a malformed chunk");
    this.#remainingBytes = Number.parseInt(line, 16);
    return this.#remainingBytes > 0 ? "chunk" : "trailer";
  }
}
