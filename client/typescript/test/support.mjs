// Clients, fault injection and assertions for the cluster that tests/typescript starts.
// That suite also copies tests/support/cluster.mjs next to these files.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { Sojourn } from "sojourn-client";
import { apiKey, data, output, run, urls, waitUntil } from "./cluster.mjs";

/** Long enough that a loaded machine causes no failover. Tests of timeouts set their own. */
const PATIENT = { timeoutMs: 60_000, attemptTimeoutMs: 30_000 };

export const cli = (...words) => output("sojourn", "--data", data, ...words);
export const uniqueName = () => `test-${randomUUID()}`;

export function connect(url, options = {}) {
  return new Sojourn({ urls: [url].flat(), apiKey, ...PATIENT, ...options });
}

export const eu = connect(urls.eu);
export const us = urls.us && connect(urls.us);

/** Asserts the class and reason of a failure, and returns the error. */
export async function fails(request, errorClass, reason) {
  const error = await request.then(
    () => assert.fail(`expected ${errorClass.name}, but the request succeeded`),
    (thrown) => thrown,
  );
  assert.ok(error instanceof errorClass, `expected ${errorClass.name}, got ${error.stack}`);
  if (reason) assert.equal(error.reason, reason);
  return error;
}

export function replicasAgree() {
  const agree = async () => (await run("sojourn", "--data", data, "status", "--digests")).code === 0;
  return waitUntil(agree, "the replicas agree");
}

/** Runs `action` during a network partition, and returns once the regions have merged their writes. */
export async function partitioned(action) {
  await replicasAgree();
  await cli("link", "cut", "eu", "us", "--reset");
  try {
    return await action();
  } finally {
    await cli("link", "heal", "--all");
    await replicasAgree();
  }
}

/** Serves on a free loopback port until the test ends. Returns the URL. */
export async function listen(t, server, scheme = "http") {
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().closeAllConnections());
  return `${scheme}://127.0.0.1:${server.address().port}`;
}

/** The cluster's CA, and a certificate for 127.0.0.1 and localhost. */
export function nodeTls() {
  const [ca, cert, key] = ["ca.pem", "eu-1.pem", "eu-1.key"].map((name) => readFileSync(`${data}/tls/${name}`));
  return { ca, cert, key };
}

export function deferred() {
  let resolve;
  const promise = new Promise((settle) => {
    resolve = settle;
  });
  return { promise, resolve };
}
