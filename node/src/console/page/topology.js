// What the responding nodes report about the cluster. Anything that no node reports is unknown, never healthy.

// A link with more replication lag than this is shown as lagging.
const LAG_MS_WARN = 5_000;
// The start of a status warning about rejected or unaudited requests.
const STRESS_WARNING = /^(the node is overloaded|the audit log cannot be written|region .+? (is short of [a-z ]+|has a stalled disk))/;

/** Nodes by region, sorted by region name. */
export function regionsOf(cluster) {
  const regions = new Map();
  for (const node of cluster.nodes) {
    regions.set(node.region, [...(regions.get(node.region) ?? []), node]);
  }
  return new Map([...regions].sort(([one], [other]) => one.localeCompare(other)));
}

/** A region's live sessions, extrapolated from the nodes that report a count; undefined if none does. */
export function liveSessions(cluster, nodes) {
  const counting = nodes.filter((node) => Number.isFinite(node.status?.live_sessions));
  if (counting.length === 0) return undefined;
  const mean = counting.reduce((sum, node) => sum + node.status.live_sessions, 0) / counting.length;
  return Math.round((mean * nodes.length) / Math.min(cluster.replicas_per_region, nodes.length));
}

/** Whether `liveSessions` is an estimate. It is exact if each session's replicas have all counted it. */
export function isSessionCountEstimated(cluster, nodes) {
  const isExact = (node) => node.state === "active" && node.status?.live_sessions_estimated === false;
  return cluster.next_layout_version !== 0 || !nodes.every(isExact);
}

/** A node's state, as a CSS class and a label. */
export function health(cluster, node) {
  if (node.status) {
    if (!node.status.ready) return ["warn", "not ready"];
    return node.state === "active" ? ["good", "ready"] : ["warn", node.state];
  }
  // It is running if another node is connected to it, but its state cannot be seen from here.
  const isLinked = (other) => other.status?.peers.some((peer) => peer.name === node.name && peer.connected);
  return cluster.nodes.some(isLinked) ? ["unknown", "unknown"] : ["bad", "unreachable"];
}

/** Whether a node leads Raft. A leader that has lost its majority still claims the role, but cannot use it. */
export function isLeader(cluster, node) {
  if (!node.leader || !node.status) return false;
  const voters = cluster.nodes.filter((other) => other.voter);
  const isLinked = (voter) => voter === node || node.status.peers.some((it) => it.name === voter.name && it.connected);
  return 2 * voters.filter(isLinked).length > voters.length;
}

/** The link between two regions, as the responding nodes at both ends report it. */
function link(from, to, regions) {
  const reports = [
    [from, to],
    [to, from],
  ].flatMap(([own, other]) =>
    regions
      .get(own)
      .filter((node) => node.status)
      .map((node) => ({
        peers: node.status.peers.filter((peer) => peer.region === other),
        revocationLagMs: node.status.revocations_ages.find((age) => age.region === other)?.age_ms,
      })),
  );
  const peers = reports.flatMap((report) => report.peers);
  if (peers.length === 0) return { from, to, state: "unknown" };

  const connected = peers.filter((peer) => peer.connected);
  const trips = connected.map((peer) => peer.round_trip_us / 1_000).sort((one, other) => one - other);
  const revocationLags = reports.map((report) => report.revocationLagMs);
  const lagMs = Math.max(...peers.map((peer) => peer.lag_ms));
  const isDegraded = connected.length < peers.length || lagMs > LAG_MS_WARN;
  return {
    from,
    to,
    lagMs,
    tripMs: trips[Math.floor(trips.length / 2)],
    revocationLagMs: revocationLags.every(Number.isFinite) ? Math.max(...revocationLags) : undefined,
    state: connected.length === 0 ? "bad" : isDegraded ? "warn" : "good",
  };
}

/** The links between all pairs of regions. */
export function linksOf(regions) {
  const names = [...regions.keys()];
  return names.flatMap((from, at) => names.slice(at + 1).map((to) => link(from, to, regions)));
}

/** One sentence for each reason why ready nodes reject requests. */
function stressCauses(nodes) {
  const causes = nodes.flatMap((node) =>
    (node.status?.warnings ?? []).map((warning) => STRESS_WARNING.exec(warning)?.[0].replace("the node", `a node in ${node.region}`).replace("audit log", `audit log in ${node.region}`)),
  );
  return [...new Set(causes.filter(Boolean))].map((cause) => `${cause[0].toUpperCase()}${cause.slice(1)}.`);
}

/** The cluster's state, as a CSS class and one sentence for each cause. */
export function summary(cluster) {
  const regions = regionsOf(cluster);
  const isUnreachable = (node) => health(cluster, node)[0] === "bad";
  const lost = [...regions.keys()].filter((region) => regions.get(region).every(isUnreachable));
  const links = linksOf(regions).filter((it) => !lost.includes(it.from) && !lost.includes(it.to));
  const down = links.filter((it) => it.state === "bad");
  const causes = down.map((it) => `Network partition between ${it.from} and ${it.to}.`);
  if (lost.length > 0) {
    const subject = lost.length === 1 ? `Region ${lost[0]} is` : `Regions ${lost.join(", ")} are`;
    causes.push(`${subject} unreachable from ${cluster.here} (outage or network partition).`);
  }

  const troubled = cluster.nodes.filter((node) => health(cluster, node)[0] !== "good");
  const byLabel = new Map();
  for (const node of troubled.filter((node) => !lost.includes(node.region))) {
    const label = health(cluster, node)[1];
    byLabel.set(label, [...(byLabel.get(label) ?? []), node.name]);
  }
  causes.push(...[...byLabel].map(([label, names]) => `${names.join(", ")}: ${label}.`));
  causes.push(...stressCauses(cluster.nodes));
  if (causes.length === 0) {
    const degraded = links.filter((it) => it.state === "warn");
    causes.push(...degraded.map((it) => `Replication between ${it.from} and ${it.to} is degraded.`));
  }

  if (causes.length === 0) return ["good", `✓ All ${cluster.nodes.length} nodes are ready`];
  const isBad = down.length > 0 || troubled.some(isUnreachable);
  return [isBad ? "bad" : "warn", `${isBad ? "✗" : "!"} ${causes.join(" ")}`];
}
