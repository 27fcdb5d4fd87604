// Compiles the package. npm runs this before it packs it, and when it installs it from a directory or a git URL.
import { execFileSync, execSync } from "node:child_process";
import { copyFileSync, existsSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { fileURLToPath } from "node:url";

const TSC = "node_modules/typescript/bin/tsc";
// The standard output belongs to npm, which prints the tarball's name there.
const OUTPUT = { stdio: ["ignore", process.stderr, process.stderr] };

process.chdir(fileURLToPath(new URL(".", import.meta.url)));
const { dependencies, devDependencies } = JSON.parse(readFileSync("package.json", "utf8"));
// npm links a directory without installing its dependencies. The flags override inherited settings.
if (!Object.keys({ ...dependencies, ...devDependencies }).every((name) => existsSync(`node_modules/${name}`))) {
  execSync(
    "npm install --prefix . --no-global --include=dev --include=optional --ignore-scripts --no-audit --no-package-lock",
    OUTPUT,
  );
}
rmSync("dist", { recursive: true, force: true });
execFileSync(process.execPath, [TSC], OUTPUT);
// Only bundlers use these modules. Node.js always loads CommonJS, so `import` and `require` share the error classes.
const esm = "--module es2022 --moduleResolution bundler --declaration false --noCheck --outDir dist/esm";
execFileSync(process.execPath, [TSC, ...esm.split(" ")], OUTPUT);
writeFileSync("dist/esm/package.json", '{ "type": "module" }\n');
if (existsSync("../../LICENSE")) copyFileSync("../../LICENSE", "LICENSE");
