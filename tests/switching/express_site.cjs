// A site that keeps its sessions in STORE_URL, in Sojourn, or in both while it switches at SWITCH_AT.
const express = require("express");
const session = require("express-session");
const { Sojourn } = require("sojourn-client");
const { sojournSession } = require("sojourn-client/express");

const { STORE_URL: url, SOJOURN_URL, SWITCH_AT: switchAt, PORT } = process.env;

const stores = {
  "redis:": async () => {
    const client = await require("redis").createClient({ url }).connect();
    return new (require("connect-redis").RedisStore)({ client });
  },
  "postgresql:": () => new (require("connect-pg-simple")(session))({ conString: url, createTableIfMissing: true }),
  "mongodb:": () => require("connect-mongo").MongoStore.create({ mongoUrl: url }),
  "memcached:": () => new (require("connect-memcached")(session))({ hosts: [new URL(url).host] }),
};

async function main() {
  const store = url && (await stores[new URL(url).protocol]());
  const client = SOJOURN_URL && new Sojourn();
  const options = { secret: "example", resave: false, saveUninitialized: false, cookie: { maxAge: 3_600_000 } };
  const previous = store ? { store, switchAt } : undefined;
  const copies = new Map();
  const finish = (res, next) => (error) => (error ? next(error) : res.send("ok"));

  const app = express();
  app.use(client ? sojournSession({ ...options, client, previous }) : session({ ...options, store }));
  app.get("/login/:user", (req, res, next) =>
    req.session.regenerate((error) => {
      Object.assign(req.session, { user: req.params.user, cart: "empty" });
      finish(res, next)(error);
    }),
  );
  app.get("/me", (req, res) => res.send(req.session.user ? `${req.session.user} ${req.session.cart}` : "nobody"));
  app.get("/buy/:item", (req, res) => {
    req.session.cart = req.params.item;
    res.send("ok");
  });
  app.get("/logout", (req, res, next) => req.session.destroy(finish(res, next)));
  app.get("/logout-everywhere/:user", async (req, res) => {
    await client.endAllSessions(req.params.user, { wait: "all" });
    res.send("ok");
  });
  // These two routes are the beginning and the end of a slow request, which saves its session after a logout.
  app.get("/copy", (req, res) => {
    copies.set(req.session.user, req.session);
    res.send("ok");
  });
  app.get("/restore/:user", (req, res, next) => copies.get(req.params.user).save(finish(res, next)));
  app.listen(PORT, "127.0.0.1");
}

main();
