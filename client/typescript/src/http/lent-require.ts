// In an ESM bundle from esbuild, CommonJS code such as undici can load built-in modules only through a global `require`.
import { createRequire } from "node:module";

const isLent = !("require" in globalThis) && Reflect.set(globalThis, "require", createRequire(process.execPath));

export function takeBackRequire(): void {
  if (isLent) Reflect.deleteProperty(globalThis, "require");
}
