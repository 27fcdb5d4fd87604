export function mapValues<From, To>(record: Record<string, From>, map: (value: From) => To): Record<string, To> {
  // Once `__proto__` is an own property, assigning to it stores ordinary data.
  const mapped: Record<string, To> = Object.hasOwn(record, "__proto__") ? JSON.parse('{"__proto__":0}') : {};
  for (const name of Object.keys(record)) mapped[name] = map(record[name] as From);
  return mapped;
}
