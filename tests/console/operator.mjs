// Uses the console in a real browser, as an operator would. Arguments: SCENARIO URL [SCREENSHOTS]
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import path from "node:path";
import puppeteer from "puppeteer-core";
import { data, waitUntil } from "./cluster.mjs";

const [scenario, url, screenshots] = process.argv.slice(2);
const SIZES = {
  desk: { width: 1280, height: 800 },
  phone: { width: 390, height: 844, isMobile: true, hasTouch: true },
};
const PATIENCE_MS = 20_000;

/** The page that is in use: a picture of it tells why a step has failed. */
let shown;

const sojourn = (...args) => execFileSync("sojourn", ["--data", data, "--json", ...args], { encoding: "utf8" });

const until = (what, condition) => waitUntil(condition, what, PATIENCE_MS);

async function open(browser, size, scheme, url, health = "good") {
  const page = await browser.newPage();
  page.setDefaultTimeout(PATIENCE_MS);
  const problems = [];
  page.on("pageerror", (error) => problems.push(String(error)));
  page.on("console", (message) => {
    if (["error", "warn"].includes(message.type())) problems.push(message.text());
  });
  await page.setViewport(SIZES[size]);
  await page.emulateMediaFeatures([{ name: "prefers-color-scheme", value: scheme }]);
  await page.goto(url);
  await page.waitForSelector(`#health.${health}`);
  // Rates are there with the second state.
  await page.waitForSelector("#tiles svg");
  return { page, problems };
}

/** Presses Tab until what a selector names has the focus. */
async function tabTo(page, selector) {
  for (let steps = 0; steps < 200; steps += 1) {
    if (await page.evaluate((wanted) => document.activeElement?.matches(wanted), selector)) return;
    await page.keyboard.press("Tab");
  }
  assert.fail(`the keyboard does not reach ${selector}`);
}

async function looks(browser, url, health = "good") {
  for (const size of Object.keys(SIZES)) {
    for (const scheme of ["light", "dark"]) {
      const { page, problems } = await open(browser, size, scheme, url, health);
      const overflow = await page.evaluate(() => document.documentElement.scrollWidth - window.innerWidth);
      assert(overflow <= 0, `${size}: the page is ${overflow} pixels too wide`);
      if (screenshots) {
        await page.screenshot({
          path: path.join(screenshots, `${health}-${size}-${scheme}.png`),
          fullPage: size === "phone",
        });
      }
      assert.deepEqual(problems, [], `${size}, ${scheme}`);
      await page.close();
    }
  }
}

/** By the keyboard alone: logs in, explains a session, looks at a plan, drains a node and takes it back. */
async function operates(browser, url) {
  const { session_id: id } = JSON.parse(sojourn("session", "create", "--attr", "cart=apples"));
  const { page } = await open(browser, "desk", "light", url);
  shown = page;
  const requests = [];
  page.on("request", (request) => requests.push(request.url()));
  await tabTo(page, "[name=session_id]");
  await page.keyboard.type(id);
  await page.keyboard.press("Enter");
  await page.waitForSelector("#login-dialog[open]");
  await page.keyboard.type("not the password");
  await page.keyboard.press("Enter");
  await page.waitForFunction(() => document.querySelector("#login-dialog .error").textContent.includes("password"));
  await until("let in", async () => {
    const field = await page.$("#login-dialog[open] [name=password]");
    if (!field) return true;
    await field.click({ count: 3 });
    await page.keyboard.type(readFileSync(path.join(data, "console-password"), "utf8").trim());
    await page.keyboard.press("Enter");
    await new Promise((resolve) => setTimeout(resolve, 300));
    return !(await page.$("#login-dialog[open]"));
  });
  await page.waitForFunction(() => document.getElementById("explained").textContent.includes("live"));
  assert((await page.$eval("#explained", (it) => it.textContent)).includes("cart"));
  if (screenshots) await page.screenshot({ path: path.join(screenshots, "explained.png"), fullPage: true });

  await tabTo(page, "#node-table button");
  await page.keyboard.press("Enter");
  await page.waitForSelector("#change-dialog[open]");
  await page.waitForFunction(() => /partition/.test(document.getElementById("plan").textContent));
  if (screenshots) await page.screenshot({ path: path.join(screenshots, "drain.png") });
  await tabTo(page, "#change-dialog button.main");
  await page.keyboard.press("Enter");
  const weights = () => JSON.parse(sojourn("members")).members.map((member) => member.state);
  await until("drained", () => weights().some((state) => /drain/i.test(state)));
  assert(
    requests.every((request) => !request.includes(id)),
    "the id is in no address",
  );
  await page.close();
}

/** From inside an isolated region, the console reports the partition and marks what it cannot see as unknown. */
async function showsPartition(browser, url) {
  const { page } = await open(browser, "desk", "light", url);
  shown = page;
  sojourn("link", "isolate", "eu");
  await page.waitForFunction(() =>
    /Regions ap, us are unreachable/.test(document.getElementById("health").textContent),
  );
  const cells = (rows) => rows.map((row) => [...row.cells].slice(0, 2).map((cell) => cell.textContent));
  assert.deepEqual(await page.$$eval("#links tbody tr", cells), [
    ["ap – eu", "down"],
    ["ap – us", "unknown"],
    ["eu – us", "down"],
  ]);
  assert.equal((await page.$eval("#map", (it) => it.textContent)).match(/sessions unknown/g).length, 2);
  assert.match(await page.$eval("#coverage:not([hidden])", (it) => it.textContent), /only 2 of 6 nodes/);
  await page.close();
  await looks(browser, url, "bad");
}

const browser = await puppeteer.launch({
  executablePath: "/usr/bin/chromium",
  args: ["--no-sandbox", "--disable-gpu"],
});
try {
  await { looks, showsPartition, operates }[scenario](browser, url);
} catch (error) {
  if (screenshots) await shown?.screenshot({ path: path.join(screenshots, "failure.png"), fullPage: true });
  throw error;
} finally {
  await browser.close();
}
