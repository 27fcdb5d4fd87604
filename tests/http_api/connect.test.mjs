// Connect's own client, with code generated from proto/.
import assert from "node:assert/strict";
import { existsSync, mkdirSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { Code, createClient } from "@connectrpc/connect";
import { createConnectTransport, createGrpcTransport } from "@connectrpc/connect-node";
import { apiKey, output, urls } from "./cluster.mjs";

// The standard message, from google/rpc/error_details.proto.
const ERROR_INFO = `syntax = "proto3";
package google.rpc;
message ErrorInfo { string reason = 1; string domain = 2; map<string, string> metadata = 3; }`;

async function generate() {
  mkdirSync("generated");
  writeFileSync("generated/package.json", '{"type": "module"}');
  writeFileSync("generated/error_info.proto", ERROR_INFO);
  const plugin = { local: "node_modules/.bin/protoc-gen-es", out: "generated", opt: "target=js,import_extension=js" };
  const inputs = [{ directory: "proto" }, { directory: "generated" }];
  const template = { version: "v2", plugins: [{ ...plugin, strategy: "all" }], inputs };
  await output("buf", "generate", "--template", JSON.stringify(template));
}

if (!existsSync("generated")) await generate();
const { SessionService } = await import("./generated/sojourn/session/v1/session_pb.js");
const { DirectoryService } = await import("./generated/sojourn/directory/v1/directory_pb.js");
const { TokenService } = await import("./generated/sojourn/token/v1/token_pb.js");
const { ErrorInfoSchema } = await import("./generated/error_info_pb.js");

function rejects(request, code, reason, metadata = {}) {
  return assert.rejects(request, (error) => {
    const [info] = error.findDetails(ErrorInfoSchema);
    assert.deepEqual([error.code, info?.domain, info?.reason], [code, "sojourn", reason]);
    assert.deepEqual({ ...info.metadata, ...metadata }, { ...info.metadata });
    assert.equal(error.metadata.get("sojourn-reason"), reason);
    return true;
  });
}

async function exercise(createTransport) {
  const eu = createTransport(urls.eu);
  const us = createTransport(urls.us);
  const options = { headers: { authorization: `Bearer ${apiKey}` }, timeoutMs: 30_000 };
  const principal = crypto.randomUUID();
  const bytes = new Uint8Array([0, 251, 255]);
  // A JSON number cannot represent this value.
  const large = -(2n ** 62n) - 1n;
  const changes = {
    setAuth: { principal, level: 1 },
    setAttributes: { raw: { kind: { case: "data", value: bytes } }, name: { kind: { case: "text", value: "Zoë 🙂" } } },
    addCounters: { balance: large },
  };
  const created = await createClient(SessionService, eu).create({ namespace: "shop", changes }, options);
  const id = { namespace: "shop", sessionId: created.sessionId };
  const sessions = createClient(SessionService, us);
  const { session } = await sessions.get({ ...id, options: { causalToken: created.causalToken } }, options);
  assert.deepEqual(new Uint8Array(session.attributes.raw.kind.value), bytes);
  assert.equal(session.attributes.name.kind.value, "Zoë 🙂");
  assert.equal(session.counters.balance, large);

  const tokens = createClient(TokenService, us);
  const { accessToken } = await tokens.mint({ ...id, audience: "orders" }, options);
  assert.equal((await tokens.introspect({ namespace: "shop", accessToken }, options)).active, true);

  const logout = { namespace: "shop", principal, wait: { all: true } };
  await createClient(DirectoryService, eu).endAllSessions(logout, options);
  await rejects(sessions.get(id, options), Code.FailedPrecondition, "SESSION_REVOKED", { revoke_reason: "everywhere" });
  await rejects(sessions.create({ namespace: "?" }, options), Code.InvalidArgument, "INVALID_FIELD", {
    field: "namespace",
  });
  await rejects(sessions.get(id), Code.Unauthenticated, "BAD_API_KEY");
}

for (const httpVersion of ["1.1", "2"]) {
  for (const useBinaryFormat of [false, true]) {
    test(`connect-node: ${useBinaryFormat ? "binary" : "JSON"} over HTTP/${httpVersion}, with error details`, () =>
      exercise((baseUrl) => createConnectTransport({ baseUrl, httpVersion, useBinaryFormat })));
  }
}

test("connect-node: gRPC, with error details", () => exercise((baseUrl) => createGrpcTransport({ baseUrl })));
