// An Express site that stands for all of a test's instances. The header X-Instance has an `Instance` of sites.py.
const { promisify } = require("node:util");
const { RedisStore } = require("connect-redis");
const express = require("express");
const session = require("express-session");
const { createClient } = require("redis");
const { Sojourn } = require("sojourn-client");
const { sojournSession, sweepPreviousStore } = require("sojourn-client/express");

const OPTIONS = { secret: "example", resave: false, saveUninitialized: false, cookie: { maxAge: 3_600_000 } };
const instances = new Map();

async function start({ redis, prefix, url, api_key: apiKey, namespace, switch_at: switchAt }) {
  const store = redis && new RedisStore({ client: await createClient({ url: redis }).connect(), prefix });
  if (!url) return { middleware: session({ ...OPTIONS, store }) };
  const client = new Sojourn({ url, apiKey, namespace, timeoutMs: 60_000, attemptTimeoutMs: 30_000 });
  const previous = store ? { store, switchAt, timeoutMs: 30_000 } : undefined;
  return { client, previous, middleware: sojournSession({ ...OPTIONS, client, previous }) };
}

const app = express();
app.use(async (req, res, next) => {
  const settings = req.get("X-Instance");
  if (!instances.has(settings)) instances.set(settings, start(JSON.parse(settings)));
  req.instance = await instances.get(settings);
  req.instance.middleware(req, res, next);
});
app.get("/login/:user/:sid", async (req, res) => {
  await promisify(req.session.regenerate).call(req.session);
  Object.assign(req.session, { user: req.params.user, oidc_sid: req.params.sid });
  res.json(req.sessionID);
});
app.get("/me", (req, res) => res.json(req.session.user ?? null));
app.get("/logout/:id", async (req, res) => {
  await promisify(req.sessionStore.destroy).call(req.sessionStore, req.params.id);
  res.json(null);
});
app.get("/logout-others", async (req, res) => {
  res.json(await req.instance.client.endAllSessions(req.session.user, { keep: req.sessionID }));
});
app.get("/sweep", async ({ instance: { client, previous } }, res) => {
  res.json(await sweepPreviousStore({ client, previous }));
});
app.listen(process.env.PORT, "127.0.0.1");
