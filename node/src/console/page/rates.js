// Rates and latencies: what has changed since the state before.

import { byId, drawing, element, fillTable } from "./dom.js";
import { isSessionCountEstimated, liveSessions, regionsOf } from "./topology.js";
import { bytes, count, duration, markedCount } from "./units.js";

// Two minutes, at a state a second.
const HISTORY_MAX = 120;
const READS = ["get", "batch_get"];

const tiles = [
  { title: "Reads per second", of: (now) => now.reads, show: count },
  { title: "Writes per second", of: (now) => now.writes, show: count },
  { title: "Errors per second", of: (now) => now.errors, show: count },
  { title: "Read latency, p99", of: (now) => now.readMs, show: duration },
  { title: "Write latency, p99", of: (now) => now.writeMs, show: duration },
  { title: "Live sessions", of: (now) => now.sessions, show: (value, now) => markedCount(value, now.isEstimate) },
  { title: "Cross-region traffic", of: (now) => now.wanBytes, show: (rate) => `${bytes(rate)}/s` },
  { title: "CPU, busiest node", of: (now) => now.cpu, show: (share) => `${Math.round(share * 100)}%` },
];

const history = [];
let before;

/** Pairs of a node's status now and in the state before; a node that has started anew has none before. */
function pairs(cluster) {
  const earlier = new Map((before?.nodes ?? []).map((node) => [node.name, node.status]));
  return cluster.nodes.flatMap(({ name, status }) => {
    const last = earlier.get(name);
    return status && last && last.uptime_ms <= status.uptime_ms ? [[status, last]] : [];
  });
}

/** Calls since the state before, by bucket, of all nodes together. */
function calls(nodes, isMeant) {
  const sums = [];
  let bounds = [];
  for (const [status, last] of nodes) {
    bounds = status.duration_bounds_us.length > 0 ? status.duration_bounds_us : bounds;
    for (const now of status.calls.filter(isMeant)) {
      const then = last.calls.find((it) => it.method === now.method && it.succeeded === now.succeeded);
      now.counts.forEach((value, at) => {
        sums[at] = (sums[at] ?? 0) + value - (then?.counts[at] ?? 0);
      });
    }
  }
  return { sums, bounds, total: sums.reduce((sum, value) => sum + value, 0) };
}

/** The bound of the bucket in which the 99th of a hundred calls is, in milliseconds. */
function slowest({ sums, bounds, total }) {
  let left = total * 0.99;
  const at = sums.findIndex((value) => {
    left -= value;
    return left <= 0;
  });
  const boundUs = bounds[at] ?? bounds.at(-1) ?? 0;
  return total > 0 ? boundUs / 1_000 : undefined;
}

function measure(cluster) {
  const nodes = pairs(cluster);
  const seconds = before ? Math.max(0.001, (cluster.at_ms - before.at_ms) / 1_000) : 1;
  const isRead = (it) => READS.includes(it.method);
  const reads = calls(nodes, (it) => it.succeeded && isRead(it));
  const writes = calls(nodes, (it) => it.succeeded && !isRead(it));
  const errors = calls(nodes, (it) => !it.succeeded);
  const grown = (name) => nodes.reduce((sum, [status, last]) => sum + status[name] - last[name], 0);
  const busy = nodes.map(
    ([now, last]) => (now.cpu_us_total - last.cpu_us_total) / 1e6 / seconds / Math.max(1, now.cores),
  );
  const regions = [...regionsOf(cluster).values()];
  const counts = regions.map((region) => liveSessions(cluster, region)).filter(Number.isFinite);
  const sessions = counts.length > 0 ? Math.max(...counts) : undefined;
  const isEstimate = isSessionCountEstimated(cluster, cluster.nodes);
  // A rate needs two samples of the same node.
  if (nodes.length === 0) return { sessions, isEstimate };
  return {
    reads: reads.total / seconds,
    writes: writes.total / seconds,
    errors: errors.total / seconds,
    readMs: slowest(reads),
    writeMs: slowest(writes),
    sessions,
    isEstimate,
    wanBytes: Math.round(grown("wan_sent_bytes_total") / seconds),
    cpu: Math.max(0, ...busy),
  };
}

function sparkline(values) {
  const most = Math.max(...values, 1e-9);
  const point = (value, at) => `${(at * 100) / (values.length - 1)} ${31 - (28 * value) / most}`;
  const attributes = { viewBox: "0 0 100 34", preserveAspectRatio: "none", "aria-hidden": "true" };
  return drawing("svg", attributes, drawing("path", { d: `M${values.map(point).join("L")}` }));
}

function showEnds(cluster) {
  const answered = cluster.nodes.flatMap((node) => (node.status ? [node.status] : []));
  const sum = (of) => answered.reduce((total, status) => total + of(status), 0);
  // Each replica removes its own copy of a session at the absolute deadline.
  const regions = [...regionsOf(cluster).values()];
  const replicas = regions.reduce((all, nodes) => all + Math.min(cluster.replicas_per_region, nodes.length), 0);
  fillTable(
    byId("ends"),
    ["Cause", "Total since node start"],
    [
      ["Idle timeout", count(sum((status) => status.ends.idle))],
      ["Absolute timeout", count(Math.round(sum((status) => status.ends.absolute) / Math.max(1, replicas)))],
      ["Revoked", count(sum((status) => status.ends.revoked))],
      ["Requests with a rotated ID", count(sum((status) => status.replays_total))],
    ],
  );
}

/** Shows the load of the cluster. */
export function showRates(cluster) {
  const now = measure(cluster);
  if (before) history.push(now);
  if (history.length > HISTORY_MAX) history.shift();
  before = cluster;
  const tile = ({ title, of, show }) =>
    element(
      "div",
      { class: "tile" },
      element("p", {}, title),
      element("strong", {}, of(now) === undefined ? "–" : show(of(now), now)),
      history.length > 1 ? sparkline(history.map((sample) => of(sample) ?? 0)) : undefined,
    );
  byId("tiles").replaceChildren(...tiles.map(tile));
  const responding = cluster.nodes.filter((node) => node.status).length;
  byId("coverage").hidden = responding === cluster.nodes.length;
  byId("coverage").textContent = `Incomplete: only ${responding} of ${cluster.nodes.length} nodes are reporting.`;
  showEnds(cluster);
}
