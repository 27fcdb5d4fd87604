// Runs the played blocks of the guides and the README, which tests/typescript copies to pages/.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { build } from "esbuild";
import { apiKey, output, urls, waitUntil } from "./cluster.mjs";
import { uniqueName } from "./support.mjs";

const FIRST_SESSION_LINES_MAX = 10;
/** A played block, and the output that the page shows directly below it. */
const EXAMPLE = /^```(js|sh) played\n(.*?)^```\n(?:\n```text\n(.*?)^```\n)?/gms;

Object.assign(process.env, { SOJOURN_URL: urls.eu, SOJOURN_API_KEY: apiKey, SOJOURN_NAMESPACE: uniqueName() });

function examples(page) {
  // tests/frameworks plays the part about connect-redis.
  const [text] = readFileSync(`pages/${page}`, "utf8").split("\n## connect-redis\n");
  return [...text.matchAll(EXAMPLE)].map(([, language, code, shown = ""]) => ({ language, code, shown }));
}

function save(code) {
  const file = `${uniqueName()}.mjs`;
  writeFileSync(file, code.replaceAll("http://127.0.0.1:7301", urls.eu).replaceAll("http://127.0.0.1:7304", urls.us));
  return file;
}

/** Runs a page's blocks as one module, because later blocks continue earlier ones. */
async function play(blocks) {
  const printed = await output("node", save(blocks.map(({ code }) => code).join("")));
  assert.equal(printed, blocks.map(({ shown }) => shown).join(""));
}

for (const page of ["node.md", "README.md"]) {
  test(`${page}: the first session takes at most ${FIRST_SESSION_LINES_MAX} lines, and every block runs`, async (t) => {
    const blocks = examples(page);
    const lines = blocks[0].code.trimEnd().split("\n").length;
    t.diagnostic(`${lines} lines print ${blocks[0].shown.trim()}`);
    assert.ok(lines <= FIRST_SESSION_LINES_MAX);
    await play(blocks.slice(0, 1));
    if (blocks.length > 1) await play(blocks);
  });
}

test("the first example and both stores run from an ESM or CommonJS bundle", async () => {
  const [{ code, shown }] = examples("node.md");
  const stores = `
    import { sojournSession } from "sojourn-client/express";
    import { SojournStore } from "sojourn-client/fastify";
    console.log(typeof sojournSession({ secret: "secret" }), typeof new SojournStore().get);`;
  // express-session itself is CommonJS, so it does not work inside an ESM bundle.
  for (const [format, source, external, expected] of [
    ["esm", code, [], shown],
    ["esm", stores, ["express-session"], "function function\n"],
    ["cjs", stores, [], "function function\n"],
  ]) {
    const outfile = `${uniqueName()}.${format === "esm" ? "mjs" : "cjs"}`;
    await build({ entryPoints: [save(source)], bundle: true, platform: "node", format, external, outfile });
    assert.equal(await output("node", outfile), expected);
  }
});

test("express.md: the application serves the requests that the page shows", async (t) => {
  const port = process.env.APP_PORT;
  const blocks = examples("express.md").map((block) => ({ ...block, code: block.code.replaceAll("3000", port) }));
  const source = blocks.flatMap(({ language, code }) => (language === "js" ? code : [])).join("");
  const app = spawn("node", [save(source)], { env: { ...process.env, SESSION_SECRET: "secret" }, stdio: "inherit" });
  t.after(() => app.kill());
  await waitUntil(() => {
    assert.equal(app.exitCode, null);
    return fetch(`http://127.0.0.1:${port}`).catch(() => false);
  }, "the application listens");
  const sessions = blocks.filter(({ language }) => language === "sh");
  assert.ok(sessions.length > 0);
  for (const { code, shown } of sessions) assert.equal(await output("bash", "-ec", code), shown);
});
