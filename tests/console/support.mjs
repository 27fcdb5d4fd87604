// Handles support requests in a real browser. Arguments: SCENARIO URL [SCREENSHOTS]
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import path from "node:path";
import { open, runScenario, screenshots, sojourn, tabTo, until } from "./browser.mjs";
import { apiKey, data, post, SESSIONS } from "./cluster.mjs";

const MARKUP = `<img src=x onerror="document.title='x'"><b>'&amp;`;
const REVERSING = "invoice\u202Efdp.exe";
const RIGHT_TO_LEFT = "هاتف العمل (2)";
const LONGEST_DEVICE = "W".repeat(128);
const PURGE_TIMEOUT_MS = 120_000;

async function createSession(region, namespace, principal, device) {
  const changes = { setAuth: { principal, level: 1 }, device };
  const { status, body } = await post(region, `${SESSIONS}/Create`, { namespace, changes });
  assert.equal(status, 200, JSON.stringify(body));
  return { namespace, sessionId: body.sessionId };
}

/** "live", or the revocation reason. */
async function stateIn(region, session) {
  const { status, body } = await post(region, `${SESSIONS}/Get`, session);
  return status === 200 ? "live" : body.metadata?.revoke_reason;
}

const texts = (page, selector) => page.$$eval(selector, (all) => all.map((it) => it.textContent));

async function expectTexts(page, selector, expected) {
  const matches = async () => JSON.stringify(await texts(page, selector)) === JSON.stringify(expected);
  await until(selector, matches).catch(async () => assert.deepEqual(await texts(page, selector), expected));
}

/** Activates a control: by touch on a phone, and otherwise by keyboard. */
async function activate(page, selector) {
  await page.waitForFunction(() => !document.querySelector("[aria-busy=true]"));
  if (page.viewport().hasTouch) return page.tap(selector);
  await tabTo(page, selector);
  return page.keyboard.press("Enter");
}

async function logIn(page) {
  await page.waitForSelector("#login-dialog[open]");
  await page.keyboard.sendCharacter(readFileSync(path.join(data, "console-password"), "utf8").trim());
  await page.keyboard.press("Enter");
  await page.waitForSelector("#login-dialog:not([open])");
}

/** Logs in, and repeats the search until the expected number of rows have replicated. */
async function find(page, user, rows) {
  await tabTo(page, "#find-user [name=user]");
  await page.keyboard.sendCharacter(user);
  await page.keyboard.press("Enter");
  await logIn(page);
  await until("the sessions are listed", async () => {
    await page.waitForFunction(() => !/^$|Searching…|Loading…/.test(document.getElementById("user").textContent));
    if ((await texts(page, ".sessions .good")).length === rows) return true;
    await page.keyboard.press("Enter");
    return false;
  });
}

async function checkLayout(page, name, selector = "#users") {
  if (screenshots) await (await page.$(selector)).screenshot({ path: path.join(screenshots, `${name}.png`) });
  assert((await page.evaluate(() => document.documentElement.scrollWidth)) <= page.viewport().width, name);
  assert(await page.$eval(selector, (it) => it.scrollWidth <= it.clientWidth), name);
  assert.equal(await page.$("img, b"), null, "markup was interpreted");
}

async function endsSessions(browser, url, size, scheme) {
  const user = `${MARKUP} \u202E${size} ${"x".repeat(3_000)} שלום`;
  const sessions = [];
  for (const device of [LONGEST_DEVICE, RIGHT_TO_LEFT, REVERSING, MARKUP]) {
    sessions.unshift(await createSession("us", "shop", user, device));
  }
  sessions.push(await createSession("eu", "wiki", user, ""));
  const { page, problems } = await open(browser, size, scheme, url);
  const responses = [];
  page.on("response", (response) => responses.push(response));
  await find(page, user, 5);
  const devices = [MARKUP, "invoice[U+202E]fdp.exe", RIGHT_TO_LEFT, LONGEST_DEVICE, "Unnamed device"];
  await expectTexts(page, ".sessions td:first-child", devices);
  await expectTexts(page, ".sessions td:nth-child(2)", ["us", "us", "us", "us", "eu"]);

  // Cancel has the focus, so pressing Enter twice ends nothing.
  await activate(page, "#end-everywhere");
  await page.waitForSelector("#end-dialog[open]");
  await page.keyboard.press("Enter");
  await page.waitForSelector("#end-dialog:not([open])");

  await activate(page, ".sessions button");
  await page.waitForSelector("#end-dialog[open]");
  await checkLayout(page, `confirm-${size}`, "#end-dialog");
  await activate(page, "#end-dialog .main");
  await expectTexts(page, ".regions li", ["✓ ap confirmed", "✓ eu confirmed", "✓ us confirmed"]);
  assert(await page.$("#logouts > li:focus"), "the result has the focus");
  const states = () => Promise.all(sessions.map((session) => stateIn("us", session)));
  assert.deepEqual(await states(), ["console", "live", "live", "live", "live"]);
  await expectTexts(page, ".sessions strong", ["Active", "Active", "Active", "Ended in the console", "Active"]);
  await checkLayout(page, `sessions-${size}`);

  await activate(page, "#end-everywhere");
  await page.waitForSelector("#end-dialog[open]");
  await activate(page, "#end-dialog .main");
  await expectTexts(page, "#logouts small", Array(3).fill("All regions have confirmed."));
  assert.deepEqual(await states(), ["console", ...Array(4).fill("everywhere")]);
  await expectTexts(page, ".sessions strong", ["Ended in the console", ...Array(4).fill("Global logout")]);
  assert.deepEqual(await texts(page, "#logouts strong.warn"), []);

  await activate(page, "[data-namespace=wiki] .bar .danger");
  await page.waitForSelector("#end-dialog[open]");
  await activate(page, "#end-dialog .main");
  await expectTexts(page, "#logouts small", Array(4).fill("All regions have confirmed."));
  assert.match((await texts(page, "#logouts strong.warn")).join(), /^No active session was found/);

  for (const response of responses) {
    assert.match(response.url().slice(url.length), /^console\/[a-z-]+$/);
    const body = response.status() === 204 ? "" : await response.text();
    assert(sessions.every(({ sessionId }) => !body.includes(sessionId)));
  }
  await activate(page, "#login");
  await page.waitForFunction(() => !document.body.textContent.includes("onerror"));
  assert.deepEqual(problems, []);
}

async function watchesPartition(browser, url) {
  const user = "ada@example.com";
  const old = await createSession("eu", "shop", user, "Firefox on Linux");
  await post("eu", `${SESSIONS}/Revoke`, { ...old, reason: "logout" });
  await createSession("eu", "shop", user, "Chrome on Windows");
  const session = await createSession("us", "shop", user, "Safari on iPhone");
  const { page } = await open(browser, "desk", "light", url);
  await find(page, user, 2);
  sojourn("link", "isolate", "us");
  await activate(page, ".sessions button");
  await activate(page, "#end-dialog .main");
  await expectTexts(page, ".regions li", ["✓ ap confirmed", "✓ eu confirmed", "us pending: 0 of 2 nodes"]);
  await expectTexts(page, ".sessions strong", ["Active", "Ended in the console", "Logout"]);
  assert.equal(await stateIn("us", session), "live");
  await page.evaluate(() => document.activeElement.blur());
  await checkLayout(page, "console-user");
  sojourn("link", "rejoin", "us");
  await page.waitForSelector("#logouts .confirmed");
  assert.equal(await stateIn("us", session), "console");
}

/** Erases a user during a network partition. */
async function erasesUser(browser, url, size, scheme) {
  const user = `${MARKUP} ${REVERSING} ${size}`;
  const erased = await createSession("us", "shop", user, "Safari on iPhone");
  const kept = await createSession("eu", "wiki", user, "Firefox on Linux");
  const { page, problems } = await open(browser, size, scheme, url);
  const paths = [];
  page.on("request", (request) => paths.push(request.url().slice(url.length)));
  await find(page, user, 2);
  const confirm = async (text) => {
    await page.waitForFunction(() => document.activeElement.matches("#erase-dialog[open] input"));
    await page.keyboard.type(text);
    await activate(page, "#erase-dialog .main");
  };

  // A canceled confirmation does not carry over, and neither an empty nor a partial one counts.
  await activate(page, "[data-namespace=wiki] .erase");
  await page.type("#erase-dialog[open] input", "erase");
  await checkLayout(page, `erase-confirm-${size}`, "#erase-dialog");
  await activate(page, "#erase-dialog .cancel");
  await activate(page, "[data-namespace=shop] .erase");
  await confirm("");
  await confirm("eras");
  assert(!paths.includes("console/erase-user"));

  sojourn("link", "isolate", "us");
  await confirm("e");
  await expectTexts(page, ".regions li", ["ap logged out", "eu logged out", "us pending: waiting for us-1"]);
  assert.equal(await stateIn("us", erased), "live");
  await checkLayout(page, `erase-pending-${size}`);
  sojourn("link", "rejoin", "us");
  await page.waitForSelector("#logouts .confirmed", { timeout: PURGE_TIMEOUT_MS });
  await expectTexts(page, ".regions li", ["✓ ap purged", "✓ eu purged", "✓ us purged"]);
  await expectTexts(page, ".sessions bdi", ["Firefox on Linux"]);
  assert.deepEqual([await stateIn("us", erased), await stateIn("us", kept)], ["erased", "live"]);
  const [command] = await texts(page, "#logouts code");
  assert.match(sojourn(...command.split(" ").slice(1)), /"purged"/);
  await checkLayout(page, `erase-purged-${size}`);

  for (const requested of paths) assert.match(requested, /^console\/[a-z-]+$/);
  assert.equal(page.url(), url);
  await activate(page, "#login");
  await page.waitForFunction(() => !document.body.textContent.includes("onerror") && !document.querySelector(".erase"));
  assert.deepEqual(problems, []);
}

async function turnsPages(browser, url) {
  for (let number = 0; number < 22; number += 1) await createSession("eu", "shop", "kiosk", `terminal ${number}`);
  const { page } = await open(browser, "desk", "light", url);
  await find(page, "kiosk", 20);
  await activate(page, "#user .next");
  await expectTexts(page, ".sessions bdi", ["terminal 1", "terminal 0"]);
  await activate(page, "#user .previous");
  await expectTexts(page, "#user .bar p", ["1–20 of 22"]);
}

async function listsApiKeys(browser, url) {
  const [kept, revoked] = ["billing", "retired"].map((client) => JSON.parse(sojourn("api-key", "create", client)));
  sojourn("api-key", "revoke", revoked.id);
  for (const size of ["desk", "phone"]) {
    const { page, problems } = await open(await browser.createBrowserContext(), size, "light", url);
    const response = page.waitForResponse(`${url}console/api-keys`);
    await activate(page, "#list-keys");
    await logIn(page);
    const body = await (await response).text();
    assert([apiKey, kept.key, revoked.key].every((key) => !body.includes(key.slice(-20))));
    await expectTexts(page, "#keys strong", ["active", "active", "revoked"]);
    await expectTexts(page, "#keys td:nth-child(4)", ["this node's file", "cluster", "cluster"]);
    assert.deepEqual((await texts(page, "#keys code")).slice(1), [kept.id, revoked.id]);
    await checkLayout(page, `keys-${size}`, "#api-keys");
    assert.deepEqual(problems, []);
    await page.close();
  }
}

await runScenario({
  endsSessionsByKeyboard: (browser, url) => endsSessions(browser, url, "desk", "light"),
  endsSessionsOnPhone: (browser, url) => endsSessions(browser, url, "phone", "dark"),
  erasesUserByKeyboard: (browser, url) => erasesUser(browser, url, "desk", "light"),
  erasesUserOnPhone: (browser, url) => erasesUser(browser, url, "phone", "dark"),
  watchesPartition,
  turnsPages,
  listsApiKeys,
});
