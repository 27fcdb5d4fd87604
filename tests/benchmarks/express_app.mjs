// The application that express_cost.py measures. Arguments: the store's name and a port.
import { RedisStore } from "connect-redis";
import express from "express";
import session from "express-session";
import { createClient } from "redis";
import { sojournSession } from "sojourn-client/express";

const [kind, port] = process.argv.slice(2);
const options = { secret: "benchmark", resave: false, saveUninitialized: false, cookie: { maxAge: 3_600_000 } };
const app = express();
if (kind === "sojourn") {
  app.use(sojournSession(options));
} else {
  const client = await createClient({ url: process.env.REDIS_URL }).connect();
  app.use(session({ ...options, store: new RedisStore({ client }) }));
}
app.get("/login/:user", (request, response) => {
  Object.assign(request.session, { user: request.params.user, views: 0 });
  for (let index = 0; index < 8; index += 1) request.session[`field${index}`] = "a".repeat(64);
  response.send("ok");
});
app.get("/:action", (request, response) => {
  if (request.params.action === "write") request.session.views += 1;
  response.status(request.session.user ? 200 : 401).send("ok");
});
app.listen(port, "127.0.0.1");
