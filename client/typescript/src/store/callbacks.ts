import { UnavailableError } from "../errors.js";

export type Callback<Result = void> = (error?: unknown, result?: Result) => void;

/** Calls back outside the promise chain, so that an exception in the callback is not mistaken for a store error. */
export function notify<Result>(operation: Promise<Result>, callback: Callback<Result> = () => {}): void {
  operation.then(
    (result) => process.nextTick(callback, null, result),
    (error: unknown) => process.nextTick(callback, withHttpStatus(error)),
  );
}

/** Express and Fastify respond with an error's `status`. */
export function withHttpStatus(error: unknown): unknown {
  return error instanceof UnavailableError ? Object.assign(error, { status: 503 }) : error;
}
