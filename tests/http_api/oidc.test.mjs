// Back-channel logout with oidc-provider. The tests share one provider, and run in order.
import assert from "node:assert/strict";
import { createPublicKey } from "node:crypto";
import { after, before, test } from "node:test";
import { decodeJwt, decodeProtectedHeader, SignJWT, UnsecuredJWT } from "jose";
import { data, output, post, run, SESSIONS, waitUntil } from "./cluster.mjs";
import { Browser, generateKey, issuer, logoutUrl, ProviderServer } from "./provider.mjs";

const LIVE = ["live", "live"];
const ENDED = ["oidc_logout", "oidc_logout"];
const EVENTS = { "http://schemas.openid.net/event/backchannel-logout": {} };

const provider = new ProviderServer();
const [key, ...otherKeys] = await Promise.all(["RS256", "PS256", "ES256", "EdDSA"].map(generateKey));
before(() => {
  provider.useKeys([key, ...otherKeys]);
  return provider.listen();
});
after(() => provider.close());

/** Logs a user in at the provider, and creates the session as the guide describes. */
async function login(user, region, clientId = "shop") {
  const browser = new Browser();
  const { sub, sid } = await browser.login(user, clientId);
  const setAttributes = { oidc_sub: { text: sub }, ...(sid && { oidc_sid: { json: JSON.stringify(sid) } }) };
  const changes = { setAuth: { principal: `local-${sub}`, level: 1 }, setAttributes };
  const { status, body } = await post(region, `${SESSIONS}/Create`, { namespace: "shop", changes });
  assert.equal(status, 200, body.message);
  return { browser, sub, sid, sessionId: body.sessionId };
}

async function logout({ browser }) {
  provider.deliveries = [];
  await browser.logout();
  assert.deepEqual(provider.deliveries, ["delivered"]);
  return provider.logoutTokens.at(-1);
}

/** Returns "live", the reason for which the session was revoked, or the reason of another error. */
async function state(region, { sessionId }) {
  const { status, body } = await post(region, `${SESSIONS}/Get`, { namespace: "shop", sessionId });
  return status === 200 ? "live" : (body.metadata.revoke_reason ?? body.reason);
}

function converge() {
  const agree = async () => (await run("sojourn", "--data", data, "status", "--digests")).code === 0;
  return waitUntil(agree, "the replicas agree");
}

async function states(session) {
  return [await state("eu", session), await state("us", session)];
}

function logoutClaims(overrides) {
  const iat = Math.floor(Date.now() / 1000);
  return { iss: issuer, aud: "shop", iat, exp: iat + 120, jti: crypto.randomUUID(), events: EVENTS, ...overrides };
}

function sign(claims, signingKey = key, header = {}) {
  const { alg, kid } = signingKey;
  return new SignJWT(logoutClaims(claims)).setProtectedHeader({ alg, kid, ...header }).sign({ ...signingKey });
}

async function deliver(token, region = "eu", name = "sso") {
  const body = new URLSearchParams({ logout_token: token });
  const response = await fetch(logoutUrl(region, name), { method: "POST", body });
  return { status: response.status, text: await response.text() };
}

async function assertRejected(token, what, region = "eu") {
  const { status, text } = await deliver(token, region);
  assert.equal(status, 400, `${what}: ${text}`);
  assert.equal(JSON.parse(text).error, "invalid_request");
}

test("logouts in eu during a partition end sessions everywhere after the heal, also one unknown to eu", async () => {
  const replicated = await login("ada", "us");
  await converge();
  await output("sojourn", "--data", data, "link", "isolate", "us");
  const unseen = await login("ada", "us");
  const otherDevice = await login("ada", "us");
  try {
    await Promise.all([replicated, unseen].map(({ browser }) => browser.logout()));
    assert.deepEqual(provider.deliveries, ["delivered", "delivered"]);
    assert.deepEqual(await states(replicated), ["oidc_logout", "live"]);
    assert.deepEqual(await states(unseen), ["NOT_YET", "live"]);
  } finally {
    await output("sojourn", "--data", data, "link", "heal", "--all");
  }
  await converge();
  assert.deepEqual(await Promise.all([replicated, unseen, otherDevice].map(states)), [ENDED, ENDED, LIVE]);
});

test("a sub-only token ends all of the user's sessions; a new login survives, also replays in eu and us", async () => {
  const first = await login("grace", "us", "sub-only");
  const second = await login("grace", "eu");
  const bystander = await login("alan", "us");
  const token = await logout(first);
  assert.equal(decodeJwt(token).sid, undefined);
  const later = await login("grace", "us", "sub-only");
  await converge();
  for (const region of ["eu", "us"]) {
    const { status, text } = await deliver(token, region, "sub-only");
    assert.equal(status, 400, `replay in ${region}: ${text}`);
  }
  await converge();
  assert.deepEqual(await Promise.all([first, second, bystander, later].map(states)), [ENDED, ENDED, LIVE, LIVE]);
});

// oidc-provider always includes `sub`, so these tokens are signed here with its keys.
test("sid-only tokens (RS256, PS256, ES256, EdDSA) end only their session", async () => {
  const bystander = await login("edsger", "us");
  const sessions = await Promise.all(
    [key, ...otherKeys].map(async (signingKey) => {
      const session = await login("edsger", "us");
      const { status, text } = await deliver(await sign({ sid: session.sid }, signingKey));
      assert.equal(status, 200, `${signingKey.alg}: ${text}`);
      return session;
    }),
  );
  await converge();
  assert.deepEqual(await Promise.all([bystander, ...sessions].map(states)), [LIVE, ENDED, ENDED, ENDED, ENDED]);
});

test("forged, expired, wrong-audience, wrong-issuer and ID tokens are rejected and change nothing", async () => {
  const session = await login("barbara", "eu");
  const target = { sub: session.sub, sid: session.sid, jti: crypto.randomUUID() };
  const now = Math.floor(Date.now() / 1000);
  const stranger = await generateKey("RS256");
  const publicPem = createPublicKey({ key, format: "jwk" }).export({ type: "spki", format: "pem" });
  const hmacKey = { kty: "oct", k: Buffer.from(publicPem).toString("base64url"), alg: "HS256", kid: key.kid };
  const strangerJwk = { kty: stranger.kty, n: stranger.n, e: stranger.e };
  const invalid = {
    "wrong key": sign(target, { ...stranger, kid: key.kid }),
    "key in the header": sign(target, stranger, { kid: undefined, jwk: strangerJwk }),
    "alg none": new UnsecuredJWT(logoutClaims(target)).encode(),
    "HS256 with the public key": sign(target, hmacKey),
    expired: sign({ ...target, iat: now - 240, exp: now - 120 }),
    "old, without exp": sign({ ...target, iat: now - 3600, exp: undefined }),
    "from the future": sign({ ...target, iat: now + 3600, exp: now + 3720 }),
    "wrong audience": sign({ ...target, aud: "sub-only" }),
    "wrong issuer": sign({ ...target, iss: `${issuer}/other` }),
    "real ID token": session.browser.idToken,
    nonce: sign({ ...target, nonce: "nonce" }),
    "no event": sign({ ...target, events: undefined }),
    "other event": sign({ ...target, events: { other: {} } }),
    "no jti": sign({ ...target, jti: undefined }),
    "no sub or sid": sign({}),
    "not a JWT": "logout",
  };
  for (const [what, token] of Object.entries(invalid)) await assertRejected(await token, what);
  assert.equal((await deliver(await sign(target), "eu", "no-grant")).status, 403);
  assert.equal((await deliver(await sign(target), "eu", "unknown")).status, 404);
  await converge();
  assert.deepEqual(await states(session), LIVE);

  // The same claims are valid without a defect, and the rejected tokens have not used up their `jti`.
  assert.equal((await deliver(await sign(target))).status, 200);
  assert.equal(await state("eu", session), "oidc_logout");
});

test("after a key rotation, the provider's new key is accepted and its old key is rejected", async () => {
  const newKey = await generateKey("RS256");
  provider.useKeys([newKey]);
  assert.equal((await deliver(await sign({ sub: "nobody" }, newKey))).status, 200);
  const session = await login("donald", "eu");
  // Without a key ID, the node tries all keys that it still trusts.
  await assertRejected(await sign({ sid: session.sid }, key, { kid: undefined }), "old key");
  assert.equal(await state("eu", session), "live");
  assert.equal(decodeProtectedHeader(await logout(session)).kid, newKey.kid);
  assert.equal(await state("eu", session), "oidc_logout");
});
