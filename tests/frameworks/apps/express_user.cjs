// Express with connect-redis. It reads PORT and REDIS_URL, and STORE selects where a login puts the user.
const { RedisStore } = require("connect-redis");
const express = require("express");
const session = require("express-session");
const { Passport } = require("passport");
const { createClient } = require("redis");

const ID_MEMBERS = ["id", "_id", "sub", "nameID", "email"];
const [field, member] = process.env.STORE.split(".");

/** Members with a lower precedence must not count as the user. */
function profile(id) {
  const decoys = ID_MEMBERS.slice(ID_MEMBERS.indexOf(member) + 1).map((name) => [name, "decoy"]);
  return member ? Object.fromEntries([...decoys, [member, id]]) : id;
}

const passport = new Passport();
passport.serializeUser((user, done) => done(null, user));
passport.deserializeUser((user, done) => done(null, user));

const client = createClient({ url: process.env.REDIS_URL });
// Under the prefix `session:`, the keys look like those of Flask-Session.
const store = new RedisStore({ client, prefix: field === "userId" ? "session:" : "sess:" });
const app = express();
app.use(session({ store, secret: "a secret", resave: false, saveUninitialized: false }), passport.session());
app.post("/login", express.urlencoded({ extended: false }), (request, response, next) => {
  const user = profile(request.body.user);
  if (field === "passport") return request.login(user, (error) => (error ? next(error) : response.end("in")));
  request.session[field] = user;
  response.end("in");
});
app.get("/me", (request, response) => {
  const user = request.user ?? request.session[field];
  response.end((member ? user?.[member] : user) ?? "nobody");
});
client.connect().then(() => app.listen(process.env.PORT, "127.0.0.1"));
