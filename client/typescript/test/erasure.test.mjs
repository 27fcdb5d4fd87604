// Erasure and its receipt.
import assert from "node:assert/strict";
import { test } from "node:test";
import { InvalidRequestError, SessionEndedError, UsageError } from "sojourn-client";
import { waitUntil } from "./cluster.mjs";
import { browserWith, startSite } from "./site.mjs";
import { eu, fails, partitioned, uniqueName, us } from "./support.mjs";

test("the receipt shows a partitioned region until it has the erasure", async () => {
  const where = { namespace: uniqueName() };
  const erased = await us.login("ada", where);
  const other = await us.login("bob", where);
  const receipt = await partitioned(() => eu.erasePrincipal("ada", where));
  assert.deepEqual([receipt.stage, receipt.sessionsEnded, receipt.regions[0].stage], ["pending", 1, "logged-out"]);
  assert.deepEqual(receipt.regions[1], { region: "us", stage: "pending", nodes: 1, waitingFor: ["us-1"] });
  assert.ok(receipt.erasedAtMs >= erased.createdAtMs);
  await waitUntil(async () => (await us.erasureReceipt(receipt.token, where)).stage === "erased", "it is erased");
  assert.equal((await fails(us.get(erased.id, where), SessionEndedError)).metadata.revoke_reason, "erased");
  await us.get(other.id, where);
});

test("a malformed token and an unsupported wait are errors", async () => {
  await fails(eu.erasureReceipt("garbage"), InvalidRequestError);
  await fails(eu.erasePrincipal(uniqueName(), { wait: "all" }), UsageError);
});

test("an Express request in flight does not write an erased user back", async (t) => {
  const site = await startSite(t);
  const user = uniqueName();
  const browser = await browserWith(site.eu, { user, address: "private" });
  const finish = await browser.begin(site.eu);
  await eu.erasePrincipal(user);
  await finish({ visits: 1 });
  assert.deepEqual([await browser.read(site.eu), await eu.listSessions(user)], [{}, []]);
});
