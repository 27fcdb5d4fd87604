// Opens the console in Chromium.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import path from "node:path";
import puppeteer from "puppeteer-core";
import { data, waitUntil } from "./cluster.mjs";

const [scenario, url] = process.argv.slice(2);
export const screenshots = process.argv[4];
export const SIZES = {
  desk: { width: 1280, height: 800 },
  phone: { width: 390, height: 844, isMobile: true, hasTouch: true },
};
const PATIENCE_MS = 20_000;

/** The page that is in use: a picture of it tells why a step has failed. */
let shown;

export const sojourn = (...args) => execFileSync("sojourn", ["--data", data, "--json", ...args], { encoding: "utf8" });

export const until = (what, condition) => waitUntil(condition, what, PATIENCE_MS);

export async function open(browser, size, scheme, url, health = "good") {
  const page = await browser.newPage();
  shown = page;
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
export async function tabTo(page, selector) {
  for (let steps = 0; steps < 200; steps += 1) {
    if (await page.evaluate((wanted) => document.activeElement?.matches(wanted), selector)) return;
    await page.keyboard.press("Tab");
  }
  assert.fail(`the keyboard does not reach ${selector}`);
}

/** Runs the scenario that the command line names. */
export async function runScenario(scenarios) {
  const browser = await puppeteer.launch({
    executablePath: "/usr/bin/chromium",
    args: ["--no-sandbox", "--disable-gpu"],
  });
  try {
    await scenarios[scenario](browser, url);
  } catch (error) {
    if (screenshots) await shown?.screenshot({ path: path.join(screenshots, "failure.png"), fullPage: true });
    throw error;
  } finally {
    await browser.close();
  }
}
