// Uses the site in Chromium as a reader would. Arguments: the site's base URL, and then the diagrams' pages.
import assert from "node:assert/strict";
import path from "node:path";
import puppeteer from "puppeteer-core";

const [base, ...diagramPages] = process.argv.slice(2);
const screenshots = process.env.SCREENSHOTS;

async function search(page) {
  await page.goto(`${base}index.html`);
  await page.click(".md-search__input");
  await page.waitForFunction(() => document.querySelector(".md-search-result__meta").textContent.includes("Type to"));
  await page.type(".md-search__input", "rendezvous hashing", { delay: 20 });
  const result = await page.waitForSelector('.md-search-result__link[href*="internals/membership.html"]', {
    visible: true,
  });
  if (screenshots) await page.screenshot({ path: path.join(screenshots, "search.png") });
  await Promise.all([page.waitForNavigation(), result.evaluate((link) => link.click())]);
  assert.match(await page.$eval("h1", (heading) => heading.textContent), /^Membership/);
}

/** Returns the file names of the page's images that Chromium has decoded. */
async function loadedImages(page, name) {
  await page.goto(base + name);
  if (screenshots) await page.screenshot({ path: path.join(screenshots, `${path.parse(name).name}.png`) });
  return page.$$eval("article img", (images) =>
    images.filter((image) => image.naturalWidth > 0).map((image) => image.src.split("/").pop()),
  );
}

const browser = await puppeteer.launch({
  executablePath: "/usr/bin/chromium",
  // A request to another host is recorded, but cannot be sent.
  args: ["--no-sandbox", "--disable-gpu", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"],
});
try {
  const page = await browser.newPage();
  const seen = { requests: [], errors: [], images: [] };
  page.on("request", (request) => seen.requests.push(request.url()));
  page.on("pageerror", (error) => seen.errors.push(String(error)));
  page.on("response", (response) => response.status() >= 400 && seen.errors.push(`missing: ${response.url()}`));
  await page.setViewport({ width: 1280, height: 900 });
  await search(page);
  for (const name of diagramPages) seen.images.push(...(await loadedImages(page, name)));
  console.log(JSON.stringify(seen));
} finally {
  await browser.close();
}
