// Uses each path of the client's transport, and must then exit although it has idle connections.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { SessionEndedError, Sojourn } from "sojourn-client";
import { apiKey, data, urls } from "./cluster.mjs";

const options = { apiKey, ca: readFileSync(`${data}/tls/ca.pem`), timeoutMs: 20_000 };
if (urls.eu.startsWith("https:")) {
  await new Sojourn({ url: urls.eu, ...options }).getKeys();
  // The certificate names localhost and 127.0.0.1, but not this spelling of it.
  const url = urls.eu.replace("127.0.0.1", "[::ffff:127.0.0.1]");
  await assert.rejects(new Sojourn({ url, attemptsPerNodeMax: 1, ...options }).getKeys(), /ALTNAME_INVALID/);
}
const client = new Sojourn({ urls: [process.env.CLOSED_URL, urls.eu.replace("127.0.0.1", "localhost")], ...options });
const users = Array.from({ length: 50 }, (_, index) => `user${index}`);
await Promise.all(
  users.map(async (user) => {
    const { id } = await client.login(user, { set: { padding: "é".repeat(1_000) } });
    await client.update(id, { increment: { visits: 1 } });
    const { login, counters } = await client.get(id);
    assert.deepEqual([login.principal, counters.visits], [user, 1]);
    // This response takes several reads.
    await client.batchGet(users.map(() => id));
    await client.revoke(id);
    await assert.rejects(client.get(id), SessionEndedError);
  }),
);
console.log("done");
