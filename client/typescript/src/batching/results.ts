import { parseObject } from "../validation.js";

const NEWLINE = 0x0a;

/** One line of the response to a batch. */
export interface BatchResult {
  index: number;
  status: number;
  body: object;
}

export class BatchResultReader {
  /** The start of a line whose end has not arrived. */
  #partial: Buffer[] = [];

  /** Returns the results that `chunk` completes. A call whose line is malformed gets no result. */
  read(chunk: Buffer): BatchResult[] {
    const end = chunk.lastIndexOf(NEWLINE);
    if (end < 0) {
      this.#partial.push(chunk);
      return [];
    }
    const ending = chunk.subarray(0, end);
    const lines = this.#partial.length === 0 ? ending : Buffer.concat([...this.#partial, ending]);
    this.#partial = end + 1 < chunk.length ? [chunk.subarray(end + 1)] : [];
    return lines.toString().split("\n").map(parseObject).filter(isResult);
  }
}

function isResult(line: Partial<BatchResult> | undefined): line is BatchResult {
  const { index, status, body } = line ?? {};
  return Number.isInteger(index) && Number.isInteger(status) && typeof body === "object" && body !== null;
}
