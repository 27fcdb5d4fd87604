// Converts arguments to the JSON form of the requests in proto/sojourn.
import { randomBytes } from "node:crypto";
import { UsageError } from "./errors.js";
import type * as options from "./options.js";
import { mapValues } from "./records.js";
import type { Effect, Request } from "./transport.js";
import { checkInteger, rejectUnknownOptions } from "./validation.js";
import type * as wire from "./wire.js";

const KEY_BYTES = 16;
/** Its length is a multiple of 3, so a key in base64 starts with it too. */
const PINNED_KEY_PREFIX = bytes("sojourn-pinned:");
/** Random bytes are fetched in bulk, because each call has a high fixed cost. */
let unusedRandom = Buffer.alloc(0);

/** The settings of a request that are not part of its message. */
export interface Delivery extends Pick<Request, "waitsForReplicas">, options.RequestOptions {
  /** Whether the request must not be routed, as with an idempotency key that protects only retries at the same node. */
  isPinned?: boolean;
}

/** Takes the last options of a request, and rejects any that remain. */
export function delivery(given: options.RequestOptions, waitsForReplicas = false, encodedKey = ""): Delivery {
  const { namespace, timeoutMs, traceparent, ...rest } = given;
  rejectUnknownOptions(rest);
  if (traceparent !== undefined && !/^[!-~]{1,512}$/.test(traceparent)) {
    throw new UsageError("traceparent must be a W3C trace context");
  }
  return { namespace, timeoutMs, traceparent, waitsForReplicas, isPinned: encodedKey.startsWith(PINNED_KEY_PREFIX) };
}

interface WriteFields {
  consistency: string | undefined;
  durability: string | undefined;
  idempotencyKey: string;
}

export function write(given: options.WriteOptions, waits = false): { options: WriteFields; delivery: Delivery } {
  const { consistency, durability, idempotencyKey: key, ...rest } = given;
  const encodedKey = idempotencyKey(key);
  return {
    options: {
      consistency: enumValue("CONSISTENCY", consistency),
      durability: enumValue("DURABILITY", durability),
      idempotencyKey: encodedKey,
    },
    delivery: delivery(rest, waits || involvesOtherReplicas(consistency), encodedKey),
  };
}

export function read(given: Omit<options.BatchGetOptions, "causalToken">): { options: object; delivery: Delivery } {
  const {
    consistency,
    attributes,
    loginLevelMin,
    loginAgeMsMax,
    revocationsStalenessMsMax,
    reportRevocationsStaleness,
    ...rest
  } = given;
  return {
    options: {
      consistency: enumValue("CONSISTENCY", consistency),
      attributes,
      loginLevelMin,
      loginAgeMsMax,
      revocationsStalenessMsMax,
      reportRevocationsStaleness,
    },
    delivery: delivery(rest, involvesOtherReplicas(consistency)),
  };
}

/** Takes the changes out of `given`. Applying `set` or `remove` a second time has no further effect. */
export function changes<Given extends options.Changes>(
  given: Given,
): { changes: object; effect: Effect; rest: Omit<Given, keyof options.Changes> } {
  const { set = {}, remove, increment = {}, addToSets = {}, removeFromSets = {}, login, ...rest } = given;
  const additions = new Map(Object.entries(addToSets));
  const removals = new Map(Object.entries(removeFromSets));
  const changeSets = [...new Set([...additions.keys(), ...removals.keys()])].map((name) => ({
    name,
    add: additions.get(name)?.map(bytes),
    remove: removals.get(name)?.map(bytes),
  }));
  const addCounters = mapValues(increment, (amount) =>
    checkInteger("an increment", amount, Number.MIN_SAFE_INTEGER, Number.MAX_SAFE_INTEGER),
  );
  const hasCounters = Object.keys(addCounters).length > 0;
  const isIdempotent = !hasCounters && changeSets.length === 0 && !login;
  return {
    changes: {
      setAttributes: mapValues(set, value),
      removeAttributes: unlessEmpty(remove),
      addCounters: hasCounters ? addCounters : undefined,
      changeSets: unlessEmpty(changeSets),
      ...(login && auth(login)),
    },
    effect: isIdempotent ? "idempotent" : "non-idempotent",
    rest,
  };
}

function auth(login: options.Login): object {
  const { principal, level = 1, methods, authTimeMs = Date.now(), roles, csrfSecret, device, ...rest } = login;
  rejectUnknownOptions(rest);
  if (typeof principal !== "string") throw new UsageError("a login's principal must be a string");
  return {
    setAuth: { principal, level, methods, authTimeMs, roles, csrfSecret: csrfSecret && bytes(csrfSecret) },
    device,
  };
}

export function expectations(expected: options.Attributes): object[] | undefined {
  const entries = unlessEmpty(Object.entries(expected));
  return entries?.map(([name, it]) => ({ name, value: it === undefined ? undefined : value(it) }));
}

/** An empty list means the same as an absent one, but the node would have to parse it. */
function unlessEmpty<Item>(list: readonly Item[] | undefined): readonly Item[] | undefined {
  return Array.isArray(list) && list.length === 0 ? undefined : list;
}

function value(attribute: unknown): wire.Value {
  if (attribute instanceof Uint8Array) return { data: bytes(attribute) };
  const text = json(attribute);
  if (text === undefined) throw new UsageError("an attribute cannot be undefined or a function; use remove instead");
  return { json: text };
}

/** Like `JSON.stringify`, but its error does not quote parts of the value. */
export function json(attribute: unknown): string | undefined {
  try {
    return JSON.stringify(attribute);
  } catch {
    throw new UsageError("a value cannot be converted to JSON; it may be circular or contain a BigInt");
  }
}

export function wait(regions: options.WaitOptions["wait"]): object | undefined {
  if (regions === undefined) return undefined;
  return regions === "all" ? { all: true } : { regions };
}

export function policy(settings: options.PolicySettings): object {
  const { writeConsistency, readConsistency, durability, tokenClaims, ...rest } = settings;
  return {
    policy: {
      ...rest,
      writeConsistency: enumValue("CONSISTENCY", writeConsistency),
      readConsistency: enumValue("CONSISTENCY", readConsistency),
      durability: enumValue("DURABILITY", durability),
    },
    tokenClaims: tokenClaims && { attributes: tokenClaims },
  };
}

export function idempotencyKey(key?: string | Uint8Array): string {
  if (key !== undefined) return bytes(key);
  if (unusedRandom.length === 0) unusedRandom = randomBytes(256 * KEY_BYTES);
  const generated = unusedRandom.toString("base64", 0, KEY_BYTES);
  unusedRandom = unusedRandom.subarray(KEY_BYTES);
  return generated;
}

/** `Buffer.from` would silently skip invalid characters. */
export function isToken(base64url: unknown): boolean {
  return typeof base64url === "string" && /^[\w-]{2,}$/.test(base64url);
}

/** Converts a token or reference from an earlier result. */
export function token(name: string, base64url: string): string {
  if (!isToken(base64url)) throw new UsageError(`${name} must be the base64url text from an earlier result`);
  return Buffer.from(base64url, "base64url").toString("base64");
}

function bytes(data: string | Uint8Array): string {
  if (typeof data !== "string" && !(data instanceof Uint8Array)) {
    throw new UsageError("set members, keys and secrets must be strings or bytes");
  }
  return Buffer.from(data).toString("base64");
}

function enumValue(prefix: string, name: string | undefined): string | undefined {
  return name === undefined ? undefined : `${prefix}_${name.toUpperCase().replaceAll("-", "_")}`;
}

function involvesOtherReplicas(consistency: options.Consistency | undefined): boolean {
  return consistency !== undefined && consistency !== "local-one";
}
