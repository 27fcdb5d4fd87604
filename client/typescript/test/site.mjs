// Express servers in two regions, and a browser that makes them run a test's handlers.
import assert from "node:assert/strict";
import http from "node:http";
import express from "express";
import session from "express-session";
import { sojournSession } from "sojourn-client/express";
import { deferred, eu, listen, us } from "./support.mjs";

export const SECRET = "for tests only";
export const handlers = [];

/** Starts an application with this middleware, and returns its URL. */
export function startApp(t, ...middleware) {
  const app = express().use(middleware);
  app.get("/:handler", async (request, response) => {
    const result = await handlers[request.params.handler](request, response);
    if (!response.headersSent) response.json(result ?? null);
  });
  app.use((error, _request, response, next) => {
    if (response.headersSent) next();
    else response.status(error.status ?? 500).json(error.name);
  });
  return listen(t, http.createServer(app));
}

export async function startSite(t, options = {}, ...middleware) {
  const start = (client) => startApp(t, sojournSession({ client, secret: SECRET, ...options }), ...middleware);
  return { eu: await start(eu), us: await start(us) };
}

/** The control: the same site with an ordinary store, which both regions share. */
export async function startMemorySite(t, options = {}) {
  const url = await startApp(t, session({ secret: SECRET, resave: false, saveUninitialized: false, ...options }));
  return { eu: url, us: url };
}

export function fieldsOf({ session: { cookie: _, ...fields } }) {
  return fields;
}

/** Calls a method of `req.session` that takes a callback. */
export function call(request, method) {
  return new Promise((resolve, reject) => request.session[method]((error) => (error ? reject(error) : resolve())));
}

export function callStore({ sessionStore }, method, ...args) {
  return new Promise((resolve, reject) =>
    sessionStore[method](...args, (error, result) => (error ? reject(error) : resolve(result))),
  );
}

export class Browser {
  cookies = new Map();

  get cookieHeader() {
    return [...this.cookies].map((pair) => pair.join("=")).join("; ");
  }

  get sessionId() {
    return decodeURIComponent(this.cookies.get("connect.sid")).match(/^s:(.*)\./)[1];
  }

  clone() {
    return Object.assign(new Browser(), { cookies: new Map(this.cookies) });
  }

  /** Sends a request that `handler` serves, and stores the response's cookies. */
  async send(url, handler) {
    const headers = { cookie: this.cookieHeader, "user-agent": "test browser" };
    const response = await fetch(`${url}/${handlers.push(handler) - 1}`, { headers, redirect: "manual" });
    for (const cookie of response.headers.getSetCookie()) {
      const [name, value] = cookie.split(";")[0].split("=");
      if (cookie.includes("; Max-Age=0")) this.cookies.delete(name);
      else this.cookies.set(name, value);
    }
    return response;
  }

  /** Like `send`, but the request must succeed. Returns the handler's result. */
  async visit(url, handler) {
    const response = await this.send(url, handler);
    const body = await response.json();
    assert.equal(response.status, 200, JSON.stringify(body));
    return body;
  }

  read(url) {
    return this.visit(url, fieldsOf);
  }

  write(url, fields) {
    return this.visit(url, (request) => void Object.assign(request.session, fields));
  }

  /** Starts a request, and pauses it after `before`. The returned function continues it with another handler. */
  async pause(url, before = () => {}) {
    const paused = deferred();
    const resumed = deferred();
    const done = this.visit(url, async (request) => {
      await before(request);
      paused.resolve();
      return (await resumed.promise)(request);
    });
    await Promise.race([paused.promise, done]);
    return (handler) => {
      resumed.resolve(handler);
      return done;
    };
  }

  /** Starts a request, and pauses it once it has loaded the session. The returned function lets it write `fields`. */
  async begin(url) {
    const resume = await this.pause(url);
    return (fields) => resume((request) => void Object.assign(request.session, fields));
  }
}

/** Returns a browser with a new session that has these fields. */
export async function browserWith(url, fields) {
  const browser = new Browser();
  await browser.write(url, fields);
  return browser;
}
