import { UsageError } from "./errors.js";

/** Rejects the options that remain after destructuring, so that a misspelled requirement is never ignored. */
export function rejectUnknownOptions(rest: object): void {
  const [name] = Object.keys(rest);
  if (name !== undefined) throw new UsageError(`unknown option "${name}"`);
}

export function checkInteger(name: string, value: number, min: number, max: number): number {
  if (Number.isInteger(value) && value >= min && value <= max) return value;
  throw new UsageError(`${name} must be an integer from ${min} to ${max}`);
}

/** JSON would turn `NaN` into `null`, which the node reads as "not set". */
export function stringifyMessage(message: object): string {
  const text = JSON.stringify(message);
  // A replacer is several times slower.
  return text.includes("null") ? JSON.stringify(message, rejectNonFiniteNumbers) : text;
}

function rejectNonFiniteNumbers(name: string, value: unknown): unknown {
  if (typeof value === "number" && !Number.isFinite(value)) throw new UsageError(`${name} must be a finite number`);
  return value;
}

export function parseObject(text: string): object | undefined {
  try {
    const value: unknown = JSON.parse(text);
    return typeof value === "object" && value !== null ? value : undefined;
  } catch {
    return undefined;
  }
}
