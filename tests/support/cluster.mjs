// The cluster that pytest has started, as `Cluster.environment` describes it.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { readFileSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import { promisify } from "node:util";

const DEADLINE_MS = 60_000;
const POLL_MS = 50;

export const data = process.env.CLUSTER_DATA;
export const urls = { eu: process.env.EU_URL, us: process.env.US_URL };
export const apiKey = readFileSync(`${data}/api-key`, "utf8").trim();
export const SESSIONS = "sojourn.session.v1.SessionService";
export const DIRECTORY = "sojourn.directory.v1.DirectoryService";
export const TOKENS = "sojourn.token.v1.TokenService";

/** Runs a program to its end, and returns its exit code and output. */
export async function run(program, ...words) {
  try {
    return { code: 0, ...(await promisify(execFile)(program, words, { timeout: DEADLINE_MS })) };
  } catch (error) {
    return { code: error.code, stdout: error.stdout, stderr: error.stderr };
  }
}

/** Runs a program that must succeed, and returns its standard output. */
export async function output(program, ...words) {
  const { code, stdout, stderr } = await run(program, ...words);
  assert.equal(code, 0, stderr);
  return stdout;
}

/** Sends a Connect request with a JSON body. */
export async function post(region, method, message, headers = {}) {
  const response = await fetch(`${urls[region]}/${method}`, {
    method: "POST",
    headers: { authorization: `Bearer ${apiKey}`, "content-type": "application/json", ...headers },
    body: JSON.stringify(message),
  });
  return { status: response.status, headers: response.headers, body: await response.json() };
}

export async function waitUntil(condition, what, timeoutMs = DEADLINE_MS) {
  const deadline = Date.now() + timeoutMs;
  while (!(await condition())) {
    assert.ok(Date.now() < deadline, `timed out waiting until ${what}`);
    await setTimeout(POLL_MS);
  }
}
