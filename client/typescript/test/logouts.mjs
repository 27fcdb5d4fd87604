// Every way to end a session, in the namespace that the OIDC provider is configured for.
import assert from "node:assert/strict";
import { urls } from "./cluster.mjs";
import { connect } from "./support.mjs";

export const shop = { eu: connect(urls.eu, { namespace: "shop" }), us: connect(urls.us, { namespace: "shop" }) };

/** Limits each user to one session until the test ends. */
export async function allowOneSession(t, refuseBeyondSessionsMax = false) {
  await shop.eu.setPolicy({ sessionsMax: 1, refuseBeyondSessionsMax });
  t.after(() => shop.eu.setPolicy({}, { consistency: "all" }));
}

async function logOutAtProvider(sid) {
  const token = await fetch(`${process.env.PROVIDER_URL}/logout-token/${sid}`);
  const body = new URLSearchParams({ logout_token: await token.text() });
  assert.equal((await fetch(`${urls.eu}/oidc/sso/backchannel-logout`, { method: "POST", body })).status, 200);
}

/** Each ends a session in eu. Its `oidc_sid` must equal its user, and an eviction needs `allowOneSession`. */
export const LOGOUTS = Object.entries({
  revoke: (_, id) => shop.eu.revoke(id),
  "global logout": (user) => shop.eu.endAllSessions(user),
  endSession: async (user) => shop.eu.endSession(user, (await shop.eu.listSessions(user))[0].ref),
  "OIDC logout": logOutAtProvider,
  "namespace logout": () => shop.eu.endNamespace(),
  erasure: (user) => shop.eu.erasePrincipal(user),
  eviction: (user) => shop.eu.login(user),
});
