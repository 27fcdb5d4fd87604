export { Sojourn } from "./client.js";
export type { ClientOptions } from "./config.js";
export * from "./errors.js";
export type * from "./options.js";
export type * from "./results.js";
