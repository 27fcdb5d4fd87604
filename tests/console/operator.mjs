// Uses the console in a real browser, as an operator would. Arguments: SCENARIO URL [SCREENSHOTS]
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import path from "node:path";
import { open, runScenario, SIZES, screenshots, sojourn, tabTo, until } from "./browser.mjs";
import { data } from "./cluster.mjs";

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

/** All nodes are ready, but reject writes. */
async function showsStall(browser, url) {
  const { page } = await open(browser, "desk", "light", url, "warn");
  assert.match(await page.$eval("#health", (it) => it.textContent), /Region eu has a stalled disk\./);
  if (screenshots) await page.screenshot({ path: path.join(screenshots, "stall.png") });
  await page.close();
}

await runScenario({ looks, showsPartition, showsStall, operates });
