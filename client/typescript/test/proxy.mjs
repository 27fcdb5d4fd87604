// A reverse proxy in front of a real node, which records requests and can lose responses.
import http from "node:http";
import https from "node:https";
import { buffer } from "node:stream/consumers";
import { listen } from "./support.mjs";

/**
 * `intercept` gets each request after the node has served it, its number from 1, and the response. It can return a
 * function that handles the response instead of the proxy. The proxy responds to probes itself, and does not record them.
 */
export async function startProxy(t, target, { intercept = () => undefined, tls } = {}) {
  const requests = [];
  const forward = async (request, response) => {
    if (request.method === "HEAD") return response.writeHead(200, { "content-length": 0 }).end();
    const body = await buffer(request);
    const messages = `${body}`.split("\n").map((line) => JSON.parse(line));
    const seen = { method: request.url.split("/").at(-1), headers: request.headers, message: messages[0], messages };
    const number = requests.push(seen);
    const { headers } = request;
    http
      .request(target + request.url, { method: "POST", headers }, (served) => {
        const replacement = intercept(seen, number, served);
        if (replacement) served.resume().on("end", () => replacement(response));
        else served.pipe(response.writeHead(served.statusCode, served.headers));
      })
      .end(body);
  };
  const server = tls ? https.createServer(tls, forward) : http.createServer(forward);
  return { url: await listen(t, server, tls ? "https" : "http"), requests };
}

export const dropConnection = (response) => response.destroy();
