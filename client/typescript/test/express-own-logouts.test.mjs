// A request that logs its own user out, with sessions in Sojourn and in the previous store.
import assert from "node:assert/strict";
import { test } from "node:test";
import { sojournSession } from "sojourn-client/express";
import { startRollout } from "./rollout.mjs";
import { browserWith, call, SECRET, startApp } from "./site.mjs";

const ADA = { user: "ada" };
const logIn = (request) => call(request, "regenerate").then(() => void Object.assign(request.session, ADA));

async function start(t, phase) {
  const { client, ...urls } = await startRollout(t);
  return { client, url: urls[phase] ?? (await startApp(t, sojournSession({ client, secret: SECRET }))) };
}

for (const phase of ["without", "before", "after"]) {
  test(`the other devices are logged out even if the caller cannot be kept (${phase} a switch)`, async (t) => {
    const { client, url } = await start(t, phase);
    for (const interfere of [logIn, (it) => call(it, "destroy"), (it) => void delete it.session.user]) {
      for (const prepare of [logIn, () => {}]) {
        const [browser, device] = [await browserWith(url, ADA), await browserWith(url, ADA)];
        const copy = browser.clone();
        const resume = await browser.pause(url);
        await copy.visit(url, interfere);
        await resume(async (request) => {
          await prepare(request);
          await client.endAllSessions("ada", { keep: request.sessionID });
        });
        assert.deepEqual([await copy.read(url), await device.read(url)], [{}, {}]);
      }
    }
    const browser = await browserWith(url, ADA);
    const mistyped = await browser.send(url, (it) => client.endAllSessions("ada", { keep: `${it.sessionID}x` }));
    assert.deepEqual([await mistyped.json(), await browser.read(url)], ["SessionNotFoundError", ADA]);
  });

  test(`a login can follow the request's own logout (${phase} a switch)`, async (t) => {
    const { client, url } = await start(t, phase);
    for (const logOut of [
      () => client.endAllSessions("ada"),
      () => client.erasePrincipal("ada"),
      () => client.endNamespace(),
    ]) {
      const browser = await browserWith(url, ADA);
      const copy = browser.clone();
      const resumeCopy = await copy.pause(url);
      await browser.visit(url, (request) => logOut().then(() => logIn(request)));
      await resumeCopy(logIn);
      assert.deepEqual([await browser.read(url), await copy.read(url)], [ADA, {}], String(logOut));
    }
  });

  test(`a request's own logout does not excuse another one (${phase} a switch)`, async (t) => {
    const { client, url } = await start(t, phase);
    const endAll = () => client.endAllSessions("ada");
    const destroy = (request) => call(request, "destroy");
    const nothing = async () => {};
    for (const [first, other, last] of [
      [nothing, endAll, endAll],
      [nothing, destroy, endAll],
      [nothing, (it) => void delete it.session.user, endAll],
      [endAll, endAll, nothing],
      [endAll, () => client.endNamespace(), nothing],
      [() => client.endAllSessions("ada", { namespace: "other" }), destroy, nothing],
    ]) {
      const browser = await browserWith(url, ADA);
      const resume = await browser.pause(url, first);
      await browser.clone().visit(url, other);
      await resume((request) => last().then(() => logIn(request)));
      assert.deepEqual(await browser.read(url), {}, String([first, other, last]));
    }
  });
}
