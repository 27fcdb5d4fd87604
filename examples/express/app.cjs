// An ordinary Express application with Redis sessions. Only REDIS_URL points it at Sojourn.
const { RedisStore } = require("connect-redis");
const express = require("express");
const session = require("express-session");
const { createClient } = require("redis");

const client = createClient({ url: process.env.REDIS_URL });
client.on("error", (error) => console.error(`Redis: ${error.message}`));

const app = express();
app.use(express.urlencoded({ extended: false }));
app.use(
  session({
    store: new RedisStore({ client }),
    // All regions need the same secret to accept each other's cookies.
    secret: process.env.SESSION_SECRET ?? "for local experiments only",
    resave: false,
    saveUninitialized: false,
    cookie: { maxAge: 30 * 60 * 1000 },
  }),
);

// A real application checks a password here.
app.post("/login", (request, response, next) => {
  request.session.regenerate((error) => {
    if (error) return next(error);
    request.session.user = request.body.user;
    // Save before responding, so that a failed write is reported instead of ignored.
    request.session.save((error) => (error ? next(error) : response.send("logged in\n")));
  });
});

app.get("/me", (request, response) => response.type("text").send(`${request.session.user ?? "nobody"}\n`));

app.post("/visit", (request, response, next) => {
  request.session.visits = (request.session.visits ?? 0) + 1;
  request.session.save((error) => (error ? next(error) : response.send(`${request.session.visits}\n`)));
});

app.post("/logout", (request, response, next) => {
  request.session.destroy((error) => (error ? next(error) : response.send("logged out\n")));
});

client.connect().then(() => app.listen(process.env.PORT, process.env.LISTEN_ADDRESS ?? "127.0.0.1"));
