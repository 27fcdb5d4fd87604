// buf curl and grpcurl on the HTTP port.
import assert from "node:assert/strict";
import { test } from "node:test";
import { apiKey, DIRECTORY, output, post, run, SESSIONS, TOKENS, urls } from "./cluster.mjs";

const authorization = ["-H", `Authorization: Bearer ${apiKey}`];
const address = new URL(urls.eu).host;
const create = JSON.stringify({ namespace: "shop", changes: { setAttributes: { theme: { text: "dark" } } } });

async function revokedSession() {
  const { body } = await post("eu", `${SESSIONS}/Create`, { namespace: "shop" });
  const session = { namespace: "shop", sessionId: body.sessionId };
  await post("eu", `${SESSIONS}/Revoke`, { ...session, reason: "logout" });
  return JSON.stringify(session);
}

// Reflection is a stream, which the port serves only over gRPC.
const bufModes = {
  "Connect with the schema from proto/": ["--schema", "proto"],
  "gRPC with reflection": ["--protocol", "grpc", "--http2-prior-knowledge", "--reflect-header", "*"],
};
for (const [name, mode] of Object.entries(bufModes)) {
  test(`buf curl: ${name}, with error details`, async () => {
    const flags = ["curl", ...mode, ...authorization];
    const created = JSON.parse(await output("buf", ...flags, "-d", create, `${urls.eu}/${SESSIONS}/Create`));
    assert.equal(created.session.attributes.theme.text, "dark");

    const { stderr } = await run("buf", ...flags, "-d", await revokedSession(), `${urls.eu}/${SESSIONS}/Get`);
    const error = JSON.parse(stderr);
    assert.equal(error.code, "failed_precondition");
    assert.match(Buffer.from(error.details[0].value, "base64").toString(), /SESSION_REVOKED/);
  });
}

test("grpcurl: unary and streaming requests, and sojourn-reason in the trailers", async () => {
  const flags = ["-plaintext", ...authorization];
  const created = JSON.parse(await output("grpcurl", ...flags, "-d", create, address, `${SESSIONS}/Create`));
  const calls = JSON.stringify({ calls: [{ id: 7, get: { namespace: "shop", sessionId: created.sessionId } }] });
  const { replies } = JSON.parse(await output("grpcurl", ...flags, "-d", calls, address, `${SESSIONS}/Pipeline`));
  assert.equal(replies[0].get.session.attributes.theme.text, "dark");

  const failed = await run("grpcurl", ...flags, "-v", "-d", await revokedSession(), address, `${SESSIONS}/Get`);
  assert.match(failed.stderr, /Code: FailedPrecondition/);
  assert.match(failed.stdout.split("Response trailers received:")[1], /^sojourn-reason: SESSION_REVOKED$/m);
});

test("grpcurl: requests and reflection need a valid API key", async () => {
  const schema = ["-import-path", "proto", "-proto", "sojourn/session/v1/session.proto"];
  for (const key of [[], ["-H", `Authorization: Bearer ${apiKey.slice(0, -4)}AAAA`]]) {
    const failed = await run("grpcurl", "-plaintext", "-v", ...key, ...schema, address, `${SESSIONS}/Create`);
    assert.match(failed.stderr, /Code: Unauthenticated/);
    assert.match(failed.stdout, /^sojourn-reason: BAD_API_KEY$/m);
    assert.match((await run("grpcurl", "-plaintext", ...key, address, "list")).stderr, /Unauthenticated/);
  }
});

test("node-to-node, cluster, feed and export services are unreachable", async () => {
  const served = [
    "sojourn.directory.v1.AdoptionService",
    DIRECTORY,
    "sojourn.directory.v1.ErasureService",
    SESSIONS,
    TOKENS,
  ];
  const listed = (await output("grpcurl", "-plaintext", ...authorization, address, "list")).split("\n");
  assert.deepEqual(
    listed.filter((name) => name.startsWith("sojourn.")),
    served,
  );

  await output("buf", "build", "proto", "--as-file-descriptor-set", "-o", "all.binpb");
  const { file: files } = JSON.parse(await output("buf", "build", "all.binpb", "-o", "-#format=json"));
  const methods = files.flatMap((file) =>
    (file.service ?? []).flatMap((service) =>
      service.method.map(({ name }) => `${file.package}.${service.name}/${name}`),
    ),
  );
  const hidden = methods.filter((method) => !served.includes(method.split("/")[0]));
  for (const name of ["replication", "membership", "cluster", "feed", "export"]) {
    assert.ok(hidden.some((method) => method.startsWith(`sojourn.${name}.`)));
  }
  for (const method of hidden) {
    const { status, body } = await post("eu", method, {});
    assert.deepEqual([method, status, body.code], [method, 404, "unimplemented"]);
    const flags = ["-plaintext", ...authorization, "-protoset", "all.binpb"];
    assert.match((await run("grpcurl", ...flags, address, method)).stderr, /Code: Unimplemented/, method);
  }
});
