const SUCCESSES_PER_RETRY = 10;
const CREDIT_MAX = 20 * SUCCESSES_PER_RETRY;
const LOGOUT_PATH = /\/(Revoke|End\w+|ErasePrincipal)$/;

/** Limits the retries after `OVERLOADED`, which would multiply the load on a busy region. Logouts are exempt. */
export class RetryBudget {
  #credit = CREDIT_MAX;

  recordSuccess(): void {
    this.#credit = Math.min(this.#credit + 1, CREDIT_MAX);
  }

  trySpend(path: string): boolean {
    if (LOGOUT_PATH.test(path)) return true;
    if (this.#credit < SUCCESSES_PER_RETRY) return false;
    this.#credit -= SUCCESSES_PER_RETRY;
    return true;
  }
}
