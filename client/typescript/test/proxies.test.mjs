// Real proxies: HAProxy in HTTP mode in front of a node, and Tinyproxy as a forward proxy.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import net from "node:net";
import { test } from "node:test";
import { inspect } from "node:util";
import { UnavailableError } from "sojourn-client";
import { urls, waitUntil } from "./cluster.mjs";
import { startProxy } from "./proxy.mjs";
import { connect, eu, fails, nodeTls, uniqueName } from "./support.mjs";

const PORT = process.env.APP_PORT;
const ADDRESS = `127.0.0.1:${PORT}`;
const NODE = new URL(urls.eu).host;

function isListening() {
  const socket = net.connect(PORT, "127.0.0.1");
  return once(socket, "connect").then(
    () => socket.destroy(),
    () => false,
  );
}

/** Runs a program until the test ends. Its last argument is the configuration file. Returns a reader of its log. */
async function start(t, [program, ...words], config) {
  writeFileSync("proxy.conf", config);
  const child = spawn(program, [...words, "proxy.conf"], { stdio: ["ignore", "pipe", "ignore"] });
  let log = "";
  child.stdout.on("data", (data) => {
    log += data;
  });
  t.after(() => child.kill("SIGKILL") && once(child, "exit"));
  await waitUntil(isListening, `${program} listens`);
  return () => log;
}

function startHaproxy(t, settings) {
  const config = `listen sojourn\n bind ${ADDRESS}\n mode http\n option httplog\n log stdout format raw local0\n`;
  return start(t, ["haproxy", "-db", "-f"], `${config} ${settings}\n`);
}

function startTinyproxy(t) {
  return start(t, ["tinyproxy", "-d", "-c"], `Listen 127.0.0.1\nPort ${PORT}\nBasicAuth shop pass-word\n`);
}

async function useSession(client) {
  const { id } = await client.login(uniqueName());
  await client.update(id, { increment: { visits: 1 } });
  assert.deepEqual((await client.get(id)).counters, { visits: 1 });
  return id;
}

for (const option of ["http-keep-alive", "httpclose"]) {
  test(`a reverse proxy with ${option} logs each request, and no session ID`, async (t) => {
    const log = await startHaproxy(t, `option ${option}\n server node ${NODE}`);
    const id = await useSession(connect(`http://${ADDRESS}`));
    await waitUntil(() => log().includes("/Get "), "the last request is logged");
    assert.deepEqual(log().match(/(?<=SessionService\/)\w+/g), ["Create", "Update", "Get"]);
    assert.ok(!log().includes(id));
  });
}

test("a reverse proxy may deny the probe's path", async (t) => {
  await startHaproxy(t, `http-request deny unless { path_beg /sojourn. }\n server node ${NODE}`);
  await useSession(connect(`http://${ADDRESS}`));
});

test("a login fails over past a reverse proxy that has no node", async (t) => {
  await startHaproxy(t, `server node ${NODE} disabled`);
  await useSession(connect([`http://${ADDRESS}`, urls.eu]));
});

test("a forward proxy tunnels TLS connections, and never gets a plain request", async (t) => {
  const log = await startTinyproxy(t);
  const { ca, ...tls } = nodeTls();
  const node = await startProxy(t, urls.eu, { tls });
  const proxy = `http://shop:pass%2Dword@${ADDRESS}`;
  await useSession(connect(urls.eu, { proxy }));
  await useSession(connect(node.url, { ca, proxy }));
  await waitUntil(() => log().includes("HTTP/1.1"), "the tunnel is logged");
  assert.deepEqual(log().match(/\S+ \S+ HTTP\/1.1/g), [`CONNECT ${new URL(node.url).host} HTTP/1.1`]);
  // The node's certificate is still verified.
  await fails(connect(node.url, { proxy, attemptsPerNodeMax: 1 }).create(), UnavailableError, "CONNECTION_FAILED");
});

test("a write that a forward proxy rejects is known to be unsent, and the error hides the password", async (t) => {
  await startTinyproxy(t);
  const { ca, ...tls } = nodeTls();
  const node = await startProxy(t, urls.eu, { tls });
  const client = connect(node.url, { ca, proxy: `http://shop:mistyped@${ADDRESS}`, attemptsPerNodeMax: 1 });
  const error = await fails(client.revoke((await eu.create()).id), UnavailableError, "CONNECTION_FAILED");
  assert.match(error.message, /PROXY_STATUS_40[17]$/);
  assert.doesNotMatch(inspect(error), /mistyped/);
});
