// Reads a JSON list of Cookie headers, and prints the session ID that express-session loads for each.
import { json } from "node:stream/consumers";
import session from "express-session";

const store = new session.MemoryStore();
const middleware = session({ name: "sid", secret: "secret", store, resave: false, saveUninitialized: false });
const ids = [];
for (const cookie of await json(process.stdin)) {
  const loaded = new Promise((resolve) => {
    store.get = resolve;
    middleware({ url: "/", headers: { cookie } }, {}, () => resolve(null));
  });
  ids.push([await loaded]);
}
console.log(JSON.stringify(ids));
