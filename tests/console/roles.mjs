// Two operators with their own API keys and roles. Arguments: SCENARIO URL [SCREENSHOTS]
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import path from "node:path";
import { open, runScenario, screenshots } from "./browser.mjs";
import { data } from "./cluster.mjs";

const { keys, cli } = JSON.parse(readFileSync(path.join(data, "operators.json"), "utf8"));
const sojourn = (...args) => execFileSync(cli[0], [...cli.slice(1), ...args]);

const visible = (page, selector) => page.$$eval(selector, (all) => all.filter((it) => it.checkVisibility()).length);

const waitForText = (page, selector, text) =>
  page.waitForFunction((it, wanted) => document.querySelector(it)?.textContent === wanted, {}, selector, text);

/** Opens the console with its own cookies, and logs in with an operator's key. */
async function logInAs(browser, url, name, health = "good") {
  const { page } = await open(await browser.createBrowserContext(), "desk", "light", url, health);
  await page.click("#login");
  await page.keyboard.sendCharacter(keys[name]);
  await page.keyboard.press("Enter");
  await waitForText(page, "#operator", `Logged in as ${name}`);
  return page;
}

async function twoOperators(browser, url) {
  const ada = await logInAs(browser, url, "ada");
  await ada.type("#find-user [name=user]", "kim\n");
  await ada.waitForFunction(() => document.querySelectorAll(".sessions .good").length === 2);
  assert.equal(await visible(ada, "[data-namespace=payroll], [data-namespace=blog] button"), 0);
  assert.equal(await visible(ada, "#node-table button, #api-keys, #explain, #log-filter"), 0);
  if (screenshots) await ada.screenshot({ path: path.join(screenshots, "operator-ada.png"), fullPage: true });
  await ada.click("[data-namespace=shop] .sessions button");
  await ada.click("#end-dialog button.main");
  await ada.waitForSelector("#logouts .confirmed");

  const bob = await logInAs(browser, url, "bob");
  await bob.reload();
  await waitForText(bob, "#operator", "Logged in as bob");
  await bob.waitForSelector("#node-table button");
  assert.equal(await visible(bob, "#users, #explain"), 0);
  await bob.click("#list-keys");
  await bob.waitForSelector("#keys table");
  if (screenshots) await bob.screenshot({ path: path.join(screenshots, "operator-bob.png"), fullPage: true });

  sojourn("api-key", "revoke", keys.ada.split("_")[1]);
  sojourn("access", "revoke", "bob");
  for (const page of [ada, bob]) {
    await page.bringToFront();
    await waitForText(page, "#login", "Log in");
    assert.equal(await visible(page, "#operator, .private > *"), 0);
  }
}

async function endsSessionsWithoutAuditLog(browser, url) {
  const page = await logInAs(browser, url, "cy", "warn");
  await page.type("#find-user [name=user]", "kim\n");
  await page.waitForFunction(() => document.getElementById("user").textContent.includes("enter their namespace"));
  await page.type("#find-user [name=namespace]", "shop\n");
  await page.locator("[aria-label='End all sessions in shop']").click();
  await page.click("#end-dialog button.main");
  await page.waitForSelector("#logouts .confirmed");
  if (screenshots) await page.screenshot({ path: path.join(screenshots, "audit-log-failed.png"), fullPage: true });
}

await runScenario({ twoOperators, endsSessionsWithoutAuditLog });
