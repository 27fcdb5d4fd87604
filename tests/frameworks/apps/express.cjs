// An Express application at a node of each region, and a browser that goes from one to the next.
const assert = require("node:assert/strict");
const { once } = require("node:events");
const express = require("express");
const session = require("express-session");

let answerLate;

async function connect(port) {
  if (process.env.STORE === "ioredis") {
    const { Redis } = require("ioredis");
    return new Redis(`redis://127.0.0.1:${port}`);
  }
  const settings = process.env.SETTINGS.replace("PORT", port);
  const client = new Function("createClient", `${settings}; return client;`)(require("redis").createClient);
  await client.connect();
  return client;
}

async function application(port) {
  const client = await connect(port);
  const app = express();
  // Version 11 cannot be required, and version 7 has a default export alone.
  const library = await import("connect-redis");
  const RedisStore = library.RedisStore ?? library.default;
  const store = new RedisStore({ client });
  app.use(session({ store, secret: "a secret", resave: false, saveUninitialized: false, cookie: { maxAge: 600_000 } }));
  app.get("/login", (request, response) =>
    request.session.regenerate(() => {
      request.session.user = "ada";
      response.send("in");
    }),
  );
  app.get("/me", (request, response) => response.send(request.session.user ?? "nobody"));
  app.get("/count", (request, response) => {
    request.session.count = (request.session.count ?? 0) + 1;
    response.send(String(request.session.count));
  });
  app.get("/logout", (request, response) => request.session.destroy(() => response.send("out")));
  // Saves what it has read once it is told to.
  app.get("/late", (request, response) => {
    request.session.late = true;
    answerLate = () => response.send("late");
    response.app.emit("read");
  });
  // Two requests that overlap: each changes one member of the session that it has read.
  app.get("/switch-user", (request, response) => {
    request.session.user = "bob";
    response.app.emit("overlapping", () => response.send("switched"));
  });
  app.get("/pass-mfa", (request, response) => {
    request.session.mfaPassed = true;
    response.app.emit("overlapping", () => response.send("passed"));
  });
  app.get("/state", (request, response) => response.send(`${request.session.user} ${request.session.mfaPassed}`));
  const server = await new Promise((listening) => {
    const server = app.listen(0, "127.0.0.1", () => listening(server));
  });
  return { app, client, server, url: `http://127.0.0.1:${server.address().port}` };
}

// As in Redis, the later save must win whole. A merge would give bob the second factor that ada passed.
async function checkOverlappingRequests(app, ask) {
  await ask("login", 0);
  const requests = [];
  for (const page of ["pass-mfa", "switch-user"]) {
    const started = once(app, "overlapping");
    const response = ask(page, 0);
    const [finish] = await started;
    requests.push({ finish, response });
  }
  for (const { finish, response } of requests) {
    finish();
    await response;
  }
  assert.equal(await ask("state", 0), "bob undefined");
}

async function main() {
  const applications = await Promise.all(process.env.REDIS_PORTS.split(",").map(application));
  let cookie = "";
  let turn = 0;
  const ask = async (page, at = turn++) => {
    const answer = await fetch(`${applications[at % applications.length].url}/${page}`, { headers: { cookie } });
    cookie = answer.headers.get("set-cookie")?.split(";")[0] ?? cookie;
    return answer.text();
  };
  const told = [];
  for (const page of ["login", "me", "count", "count", "me", "logout", "me", "login"]) {
    told.push(`${page}=${await ask(page)}`);
  }
  const read = new Promise((done) => applications[0].app.once("read", done));
  const late = ask("late", 0);
  await read;
  told.push(`late=${await ask("logout", 1)}`);
  answerLate();
  await late;
  told.push(`me=${await ask("me", 0)}`);
  console.log(told.join(" "));
  await checkOverlappingRequests(applications[0].app, ask);
  for (const { client, server } of applications) {
    server.close();
    server.closeAllConnections();
    await client.quit();
  }
}

main();
