export { Sojourn } from "./client";
export type { ClientOptions } from "./config";
export * from "./errors";
export type * from "./options";
export type * from "./results";
