// A mock OpenID Connect provider on PORT that logs everyone in as ada. /refreshes counts its token refreshes.
const crypto = require("node:crypto");
const http = require("node:http");
const { text } = require("node:stream/consumers");

const issuer = `http://127.0.0.1:${process.env.PORT}`;
const { privateKey, publicKey } = crypto.generateKeyPairSync("rsa", { modulusLength: 2048 });
let refreshes = 0;

function idToken() {
  const encode = (object) => Buffer.from(JSON.stringify(object)).toString("base64url");
  const exp = Math.floor(Date.now() / 1000) + 3600;
  const claims = { iss: issuer, aud: "shop", sub: "ada", email: "ada@example.com", email_verified: true, exp };
  const payload = `${encode({ alg: "RS256" })}.${encode(claims)}`;
  return `${payload}.${crypto.sign("sha256", Buffer.from(payload), privateKey).toString("base64url")}`;
}

const documents = {
  "/.well-known/openid-configuration": () => ({
    issuer,
    authorization_endpoint: `${issuer}/authorize`,
    token_endpoint: `${issuer}/token`,
    jwks_uri: `${issuer}/keys`,
    id_token_signing_alg_values_supported: ["RS256"],
  }),
  "/keys": () => ({ keys: [publicKey.export({ format: "jwk" })] }),
  "/token": (form) => {
    if (form.get("grant_type") === "refresh_token") refreshes += 1;
    return { token_type: "Bearer", access_token: "a", refresh_token: "r", expires_in: 3600, id_token: idToken() };
  },
  "/refreshes": () => refreshes,
};

async function respond(request, response) {
  const { pathname, searchParams } = new URL(request.url, issuer);
  if (pathname === "/authorize") {
    const query = new URLSearchParams({ code: "code", state: searchParams.get("state") });
    response.writeHead(302, { location: `${searchParams.get("redirect_uri")}?${query}` }).end();
  } else if (pathname in documents) {
    const document = documents[pathname](new URLSearchParams(await text(request)));
    response.writeHead(200, { "content-type": "application/json" }).end(JSON.stringify(document));
  } else {
    response.writeHead(404).end();
  }
}

http.createServer(respond).listen(process.env.PORT, "127.0.0.1");
