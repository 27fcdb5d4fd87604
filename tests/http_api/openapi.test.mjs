// The OpenAPI description, checked by third-party validators against the standard and against real responses.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { Validator } from "@seriousme/openapi-schema-validator";
import Ajv from "ajv/dist/2020.js";
import { DIRECTORY, post, SESSIONS, TOKENS, urls } from "./cluster.mjs";

const description = await (await fetch(`${urls.eu}/openapi.json`)).json();
const validator = new Validator();
const verdict = await validator.validate(structuredClone(description));
const ajv = new Ajv({ strict: false, validateFormats: false });
// For each path that was called, a request with only the required fields.
const called = new Map();

/** Forbids unlisted properties everywhere, so that a field that is missing from the description is an error. */
function closed(schema) {
  if (Array.isArray(schema)) return schema.map(closed);
  if (typeof schema !== "object" || schema === null) return schema;
  const copy = Object.fromEntries(Object.entries(schema).map(([key, value]) => [key, closed(value)]));
  return schema.type === "object" ? { additionalProperties: false, ...copy } : copy;
}

function assertMatches(content, value, what) {
  const validate = ajv.compile(closed(content["application/json"].schema));
  assert.ok(validate(value), `${what}: ${ajv.errorsText(validate.errors)}`);
}

/** Sends a request, and validates it and its response. */
async function call(paths, method, request, expectedStatus = 200) {
  const { requestBody, responses } = paths[`/${method}`].post;
  const { required = [] } = requestBody.content["application/json"].schema;
  // These two return an empty result instead of an error.
  for (const name of /BatchGet|Introspect/.test(method) ? [] : required) {
    const { body } = await post("eu", method, { ...request, [name]: undefined });
    assert.equal(body.code, "invalid_argument", `${method} does not require ${name}`);
  }
  const { status, body } = await post("eu", method, request);
  assert.equal(status, expectedStatus, `${method}: ${body.message}`);
  assertMatches(requestBody.content, request, `request of ${method}`);
  assertMatches((responses[status] ?? responses.default).content, body, `response of ${method}`);
  called.set(`/${method}`, Object.fromEntries(required.map((name) => [name, request[name]])));
  return body;
}

test("/openapi.json is valid OpenAPI 3.1, and equals proto/openapi.json", () => {
  assert.deepEqual(verdict, { valid: true });
  assert.equal(validator.version, "3.1");
  assert.deepEqual(description, JSON.parse(readFileSync("proto/openapi.json", "utf8")));
});

test("real requests, responses and errors match the schemas, for every method", async () => {
  const { paths } = validator.resolveRefs();
  const namespace = "openapi";
  const sessions = (name, request, status) => call(paths, `${SESSIONS}/${name}`, request, status);
  const directory = (name, request) => call(paths, `${DIRECTORY}/${name}`, request);
  const erasures = (name, request) => call(paths, `sojourn.directory.v1.ErasureService/${name}`, request);
  const adoptions = (name, request) => call(paths, `sojourn.directory.v1.AdoptionService/${name}`, request);
  const tokens = (name, request) => call(paths, `${TOKENS}/${name}`, request);

  const policy = { idleTimeoutMs: "600000", writeConsistency: "CONSISTENCY_LOCAL_ONE" };
  await directory("SetPolicy", { namespace, policy, tokenClaims: { attributes: ["name"] } });
  await directory("GetPolicy", { namespace });
  await directory("ListPolicies", {});

  const changes = {
    setAuth: { principal: "ada", level: 1, roles: ["admin"], csrfSecret: "+/8=" },
    setAttributes: { name: { text: "Ada" }, cart: { json: "[1]" }, raw: { data: "+/8=" } },
    addCounters: { visits: "-1" },
    changeSets: [{ name: "seen", add: ["+/8="] }],
  };
  const create = async () => ({ namespace, sessionId: (await sessions("Create", { namespace, changes })).sessionId });
  const id = await create();
  await sessions("Get", { ...id, options: { reportRevocationsStaleness: true } });
  await sessions("Update", { ...id, changes: { removeAttributes: ["raw"] }, returnSession: true });
  await sessions("Touch", id);
  await sessions("BatchGet", { namespace, sessionIds: [id.sessionId, "A".repeat(43)] });
  await sessions("Rotate", { ...(await create()), returnSession: true });

  const { accessToken } = await tokens("Mint", { ...id, audience: "orders" });
  await tokens("Introspect", { namespace, accessToken });
  await tokens("Refresh", { ...(await create()), audience: "orders", idempotencyKey: "A".repeat(24) });
  await tokens("GetKeys", {});

  const revoked = await sessions("Revoke", { ...id, reason: "logout" });
  await sessions("Receipt", { ...id, token: revoked.receipt.token });
  await sessions("Get", id, 400);
  await sessions("Get", { namespace, sessionId: "A".repeat(43) }, 404);

  const user = { namespace, principal: "ada" };
  const [{ sessionRef }] = (await directory("ListSessions", user)).sessions;
  await directory("EndSession", { ...user, sessionRef, reason: "logout" });
  const ended = await directory("EndAllSessions", user);
  await directory("Receipt", { token: ended.receipt.token });
  const { loginProof } = await adoptions("IssueLoginProof", user);
  await adoptions("CheckPreviousSession", { namespace, sessionId: "B".repeat(43), changes, loginProof });
  const erased = await erasures("ErasePrincipal", user);
  await erasures("GetErasureReceipt", { namespace, token: erased.receipt.token });
  await directory("EndNamespace", { namespace });

  const described = Object.keys(paths).filter((path) => path.startsWith("/sojourn."));
  assert.deepEqual([...called.keys()].sort(), described.sort());
  for (const [path, request] of [...called]) {
    // An update needs either `changes` or `touch`.
    if (path.endsWith("/Update")) request.touch = true;
    const live = request.sessionId && !request.token ? await create() : {};
    const { body } = await post("eu", path.slice(1), { ...request, ...live });
    assert.notEqual(body.code, "invalid_argument", `${path} requires more: ${body.message}`);
  }
});
