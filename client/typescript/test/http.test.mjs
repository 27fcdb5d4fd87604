// The client's HTTP/1.1 parser and connection pool.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import https from "node:https";
import { json } from "node:stream/consumers";
import { test } from "node:test";
import { UnavailableError } from "sojourn-client";
import { data } from "./cluster.mjs";
import { ProtocolError, ResponseParser } from "./node_modules/sojourn-client/dist/http/response-parser.js";
import { seeded } from "./random.mjs";
import { connect, fails, listen } from "./support.mjs";

const OK = "HTTP/1.1 200 OK\r\n";
/** Each has the body `aé`, and whether its connection can be reused. */
const RESPONSES = [
  [`${OK}Content-Length: 3\r\n\r\naé`, true],
  [`HTTP/1.1 100 Continue\r\n\r\n${OK}x-content-length: 9\r\ncontent-length:3\r\n\r\naé`, true],
  [`${OK}Transfer-Encoding: chunked\r\n\r\n1;x=y\r\na\r\n2\r\né\r\n0\r\ntrailer: 1\r\n\r\n`, true],
  [`${OK}Connection: Close\r\nContent-Length: 3\r\n\r\naé`, false],
  ["HTTP/1.0 200 OK\r\n\r\naé", false],
];

function parse(bytes, nextSize = () => bytes.length) {
  const parser = new ResponseParser();
  let isComplete = false;
  try {
    for (let offset = 0; offset < bytes.length; ) {
      const piece = Buffer.from(bytes.subarray(offset, offset + nextSize()));
      isComplete = parser.push(piece);
      offset += piece.fill(0).length;
    }
  } catch (error) {
    assert.ok(error instanceof ProtocolError, error);
    return "rejected";
  }
  return isComplete || parser.endsAtClose ? [parser.text, parser.isReusable] : "incomplete";
}

test("fuzz: the result does not depend on how a valid or corrupt response is split", () => {
  const random = seeded("parser");
  for (let round = 0; round < 1_000; round += 1) {
    const [text, isReusable] = RESPONSES[random(RESPONSES.length)];
    const bytes = Buffer.from(text);
    const size = () => 1 + random(20);
    assert.deepEqual(parse(bytes, size), ["aé", isReusable]);
    bytes[random(bytes.length)] = random(2) ? random(256) : bytes[random(bytes.length)];
    assert.deepEqual(parse(bytes, size), parse(bytes));
  }
});

test("ambiguous framing is rejected, and surplus bytes end the connection", () => {
  for (const headers of [
    "content-length: -1",
    "content-length: 1\r\ntransfer-encoding: chunked",
    "transfer-encoding: gzip",
    "x".repeat(20_000),
  ]) {
    assert.equal(parse(Buffer.from(`${OK}${headers}\r\n\r\n`)), "rejected");
  }
  assert.deepEqual(parse(Buffer.from(`${OK}content-length: 1\r\n\r\nab`)), ["a", false]);
});

test("requests share a limited number of TLS connections, and each gets its own response", async (t) => {
  const [ca, cert, key] = ["ca.pem", "eu-1.pem", "eu-1.key"].map((name) => readFileSync(`${data}/tls/${name}`));
  const sockets = new Set();
  const server = https.createServer({ cert, key }, async (request, response) => {
    const { accessToken } = await json(request);
    if (accessToken === "hang") return;
    sockets.add(request.socket);
    response.write(JSON.stringify({ active: true, claims: JSON.stringify(accessToken) }));
    response.end();
  });
  const client = connect(await listen(t, server, "https"), { ca, connectionsMax: 2 });
  const hanging = [200, 200, 50].map((timeoutMs) => fails(client.introspect("hang", { timeoutMs }), UnavailableError));
  const tokens = Array.from({ length: 20 }, (_, index) => `é${index}`.repeat(1 + index * 2_000));
  const results = await Promise.all(tokens.map((token) => client.introspect(token)));
  await Promise.all(hanging);
  assert.ok(results.every(({ claims }, index) => claims === tokens[index]));
  assert.equal(sockets.size, 2);
});
