// Formats numbers and times for display.

/** Formats a value that may be missing. */
export function known(value, format) {
  return Number.isFinite(value) ? format(value) : "unknown";
}

/** 1536 is "1.5 KiB". */
export function bytes(count) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  let unit = 0;
  let value = count;
  while (value >= 1024 && unit + 1 < units.length) {
    value /= 1024;
    unit += 1;
  }
  return `${unit === 0 ? value : value.toFixed(1)} ${units[unit]}`;
}

/** 90000 ms is "1.5 min". */
export function duration(ms) {
  const steps = [
    [86_400_000, "d"],
    [3_600_000, "h"],
    [60_000, "min"],
    [1_000, "s"],
  ];
  for (const [size, unit] of steps) {
    if (ms >= size) return `${short(ms / size)} ${unit}`;
  }
  return ms > 0 && ms < 1 ? `${Math.round(ms * 1_000)} µs` : `${short(ms)} ms`;
}

/** 81234 is "81.2 k". */
export function count(value) {
  if (value >= 1_000_000) return `${short(value / 1_000_000)} M`;
  return value >= 10_000 ? `${short(value / 1_000)} k` : short(value);
}

/** A count, with a "~" before an estimate. */
export function markedCount(value, isEstimate) {
  return `${isEstimate ? "~" : ""}${count(value)}`;
}

/** The time of day. */
export function clock(ms) {
  return new Date(ms).toLocaleTimeString();
}

/** Date and time. */
export function moment(ms) {
  return ms > 0 ? new Date(ms).toLocaleString() : "–";
}

function short(value) {
  return value >= 100 || Number.isInteger(value) ? String(Math.round(value)) : value.toFixed(1);
}
