// Verifies the JWT on standard input as a backend would, and prints its claims. Arguments: ISSUER AUDIENCE
import { text } from "node:stream/consumers";
import { createRemoteJWKSet, jwtVerify } from "jose";
import { urls } from "./cluster.mjs";

const [issuer, audience] = process.argv.slice(2);
// The token comes from eu. Every region must publish the same keys.
const keys = createRemoteJWKSet(new URL("/.well-known/jwks.json", urls.us));
const { payload } = await jwtVerify(await text(process.stdin), keys, { issuer, audience, algorithms: ["EdDSA"] });
console.log(JSON.stringify(payload));
