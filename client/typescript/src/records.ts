/** `Object.fromEntries` defines own properties, so a name such as `__proto__` stays ordinary data. */
export function mapValues<From, To>(record: Record<string, From>, map: (value: From) => To): Record<string, To> {
  return Object.fromEntries(Object.entries(record).map(([name, value]) => [name, map(value)]));
}
