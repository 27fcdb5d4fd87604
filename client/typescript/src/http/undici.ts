// undici's entry point would replace the dispatcher of the application's `fetch`, and Bun substitutes a stub for it.
import "./lent-require.js";
import Client from "undici/lib/dispatcher/client.js";
import { takeBackRequire } from "./lent-require.js";

takeBackRequire();

export { Client };
