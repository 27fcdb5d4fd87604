import { promisify } from "node:util";
import { inNextTurn } from "./next-turn.js";

/**
 * Calls `dispatch` with a working `setImmediate`, even if an application's tests have faked it.
 * undici waits for one before it reuses a connection.
 */
export function despiteFakeTimers(dispatch: () => void): void {
  const installed = globalThis.setImmediate;
  // The fakes of Jest, Vitest and Sinon have a clock, and that of node:test lacks the promise variant.
  const isFake = "clock" in installed || !(promisify.custom in installed);
  if (isFake) Object.assign(globalThis, { setImmediate: inNextTurn });
  try {
    dispatch();
  } finally {
    if (isFake) globalThis.setImmediate = installed;
  }
}
