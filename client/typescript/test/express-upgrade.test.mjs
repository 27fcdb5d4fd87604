// Sessions and cookies from the package of release 08c6f67b, which tests/typescript builds from git history.
import assert from "node:assert/strict";
import { test } from "node:test";
import { Sojourn } from "sojourn-released";
import { sojournSession } from "sojourn-released/express";
import { apiKey, urls } from "./cluster.mjs";
import { browserWith, call, SECRET, startApp, startSite } from "./site.mjs";

test("the released package and this one serve the same browser in turn", async (t) => {
  for (const cookie of [{}, { maxAge: 3_600_000, sameSite: "lax" }]) {
    const client = new Sojourn({ url: urls.eu, apiKey, timeoutMs: 60_000 });
    const released = await startApp(t, sojournSession({ client, secret: SECRET, cookie }));
    const { us: current } = await startSite(t, { cookie });
    const browser = await browserWith(released, { user: "ada", cart: ["fig"] });
    const issued = browser.cookieHeader;
    assert.deepEqual([await browser.read(current), browser.cookieHeader], [{ user: "ada", cart: ["fig"] }, issued]);
    await browser.write(current, { user: "bob" });
    await browser.write(released, { step: 1 });
    await browser.write(current, { cart: undefined });
    assert.deepEqual(await browser.read(released), { user: "bob", step: 1 });
    await browser.visit(current, (request) => call(request, "destroy"));
    assert.deepEqual(await browser.read(released), {});
  }
});
