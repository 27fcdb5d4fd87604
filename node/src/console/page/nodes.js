// The nodes, what moves between them, and what is wrong with them.

import { byId, element, fillTable } from "./dom.js";
import { ACTION_LABELS, askToChange, hasRole } from "./operator.js";
import { health, isLeader } from "./topology.js";
import { bytes, duration, known, markedCount } from "./units.js";

function actions(node) {
  const offered = node.state === "draining" ? ["return", "remove"] : ["drain", "reweight", "remove"];
  const button = (action) =>
    element(
      "button",
      { type: "button", "aria-label": `${ACTION_LABELS[action]} ${node.name}`, onclick: () => askToChange(node, action) },
      ACTION_LABELS[action],
    );
  return element("div", { class: "actions" }, offered.map(button));
}

function state(cluster, node) {
  const [className, words] = health(cluster, node);
  const roles = [isLeader(cluster, node) ? "Raft leader" : node.voter ? "voter" : ""].filter(Boolean);
  return element("span", { class: className }, [words, ...roles].join(", "));
}

function row(cluster, node) {
  const { status } = node;
  const told = (tell) => (status ? tell(status) : "–");
  const lag = (it) => duration(Math.max(0, ...it.peers.map((peer) => peer.lag_ms)));
  const cells = [
    element("strong", {}, node.name),
    state(cluster, node),
    told((it) => known(it.live_sessions, (value) => markedCount(value, it.live_sessions_estimated))),
    told((it) => `${bytes(it.resident_bytes)} of ${bytes(it.cache_bytes_max)}`),
    told((it) => bytes(it.disk_bytes)),
    told(lag),
    told((it) => `${it.clock_offset_ms} ms`),
    told((it) => duration(it.uptime_ms)),
    told((it) => (it.commit ? `${it.version} (${it.commit})` : it.version)),
  ];
  return hasRole("operate") ? [...cells, actions(node)] : cells;
}

function showLayout(cluster) {
  const { partition_count: partitions, replicas_per_region: replicas, next_layout_version: next } = cluster;
  if (next === 0) {
    byId("layout").replaceChildren(
      `No rebalancing in progress. Layout ${cluster.layout_version} has ${partitions} partitions, with up to ${replicas} replicas per region.`,
    );
    return;
  }
  const progress = cluster.unsynced.map((name) => {
    const sync = cluster.nodes.find((node) => node.name === name)?.status?.sync;
    const [wanted, held] = sync ?? [1, 0];
    return element(
      "span",
      {},
      ` ${name} `,
      element("progress", { max: wanted, value: held, "aria-label": `partitions copied to ${name}` }),
      sync ? ` ${held} of ${wanted}` : " waiting",
    );
  });
  byId("layout").replaceChildren(`Rebalancing. Layout ${next} takes effect when these nodes have copied their partitions:`, ...progress);
}

function problemsOf(cluster, { status }) {
  if (!status) return [`no response to a status request from ${cluster.here}`];
  return [...status.not_ready_reasons, ...status.warnings];
}

/** One list item for each problem, with all nodes that have it. */
function problems(cluster, nodes) {
  const affected = new Map();
  for (const node of nodes) {
    for (const problem of problemsOf(cluster, node)) {
      affected.set(problem, [...(affected.get(problem) ?? []), node]);
    }
  }
  return [...affected].map(([problem, nodes]) => {
    const cause = nodes[0].error ? ` (${nodes[0].name}: ${nodes[0].error})` : "";
    return element("li", {}, `${nodes.map((node) => node.name).join(", ")}: ${problem}${cause}`);
  });
}

/** Shows the nodes. */
export function showNodes(cluster) {
  const headings = ["Node", "State", "Sessions", "Memory", "Disk", "Lag", "Clock offset", "Uptime", "Version"];
  const nodes = [...cluster.nodes].sort((one, other) => one.name.localeCompare(other.name));
  fillTable(byId("node-table"), hasRole("operate") ? [...headings, ""] : headings, nodes.map((node) => row(cluster, node)));
  showLayout(cluster);
  byId("upgrade").textContent = cluster.upgrade_description;
  byId("upgrade").className = cluster.upgrade === "finalized" ? "" : "warn";
  byId("warnings").replaceChildren(...problems(cluster, nodes));
}
