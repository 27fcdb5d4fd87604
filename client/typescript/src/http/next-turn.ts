import { scheduler } from "node:timers/promises";

let pending: (() => void)[] = [];

/**
 * Runs `action` after the event loop's next I/O phase, together with all others.
 *
 * Separate callbacks would each run a request's whole promise chain. In one callback, concurrent requests take each
 * step together, which makes better use of the CPU's caches.
 */
export function inNextTurn(action: () => void): void {
  // Fake timers replace `setImmediate`, but not this equivalent. One lost callback would block all later actions.
  if (pending.push(action) === 1) void scheduler.yield().then(runPending);
}

function runPending(): void {
  const actions = pending;
  pending = [];
  for (const action of actions) action();
}
