import type { Sojourn } from "../client.js";

const REFRESH_INTERVAL_MS = 1_000;
const TIMEOUT_MS = 1_000;

/**
 * A login proof without a user, which shows only a time. A session that loads afterward has survived every logout
 * before that time, so its sibling may too. An outdated or missing proof only lets more logouts deny a sibling.
 */
export class RecentProof {
  value: string | undefined;
  #refreshAtMs = 0;
  #refresh: Promise<void> | undefined;

  async refresh(client: Sojourn): Promise<void> {
    if (performance.now() >= this.#refreshAtMs) {
      this.#refreshAtMs = performance.now() + REFRESH_INTERVAL_MS;
      this.#refresh = this.#issue(client);
    }
    await this.#refresh;
  }

  async #issue(client: Sojourn): Promise<void> {
    this.value = await client.issueLoginProof("", { timeoutMs: TIMEOUT_MS }).catch(() => this.value);
  }
}
