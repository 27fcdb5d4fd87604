// Express with Passport and Sojourn's store, on PORT. It is also the account service of all sites.
const express = require("express");
const { Passport } = require("passport");
const { Sojourn } = require("sojourn-client");
const { sojournSession } = require("sojourn-client/express");

const client = new Sojourn();
const passport = new Passport();
passport.serializeUser((user, done) => done(null, user));
passport.deserializeUser((user, done) => done(null, user));

const finish = (response, next) => (error) => (error ? next(error) : response.end());
const app = express();
app.use(express.urlencoded({ extended: false }));
app.post("/global_logout", async ({ body }, response) => {
  await client.endAllSessions(body.username, { namespace: body.namespace });
  response.end();
});
app.post("/erase", async ({ body }, response) => {
  const { token } = await client.erasePrincipal(body.username, { namespace: body.namespace });
  response.end(token);
});

app.use(sojournSession({ client, secret: "a secret" }), passport.session());
app.post("/browse", (request, response) => {
  request.session.cart = "fig";
  response.end();
});
app.post("/login", (request, response, next) => request.login(request.body.username, finish(response, next)));
app.post("/logout", (request, response, next) => request.logout(finish(response, next)));
app.post(["/read", "/write"], ({ body, session, user }, response) => {
  const page = `${user ?? ""}:${session.note ?? ""}`;
  if (user && body.note) session.note = body.note;
  response.end(page);
});
app.listen(process.env.PORT, "127.0.0.1");
