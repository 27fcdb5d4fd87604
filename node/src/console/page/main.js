// Follows the cluster and shows it.

import { startApiKeys } from "./api-keys.js";
import { byId, element } from "./dom.js";
import { startExplain } from "./explain.js";
import { showMap } from "./map.js";
import { showNodes } from "./nodes.js";
import { asOperator, nextOperator, offerSections, post, startOperator } from "./operator.js";
import { showRates } from "./rates.js";
import { summary } from "./topology.js";
import { clock } from "./units.js";
import { startUsers } from "./users.js";

const LOG_MAX = 200;

function say(className, text) {
  const line = byId("health");
  line.className = className;
  if (line.textContent !== text) line.textContent = text;
}

function addToLog(events) {
  const log = byId("log");
  const levels = { ERROR: "bad", WARN: "warn" };
  for (const { at_ms, level, text } of events) {
    const moment = element("time", { datetime: new Date(at_ms).toISOString() }, clock(at_ms));
    log.prepend(element("li", {}, moment, " ", element("span", { class: levels[level] }, level), ` ${text}`));
  }
  while (log.children.length > LOG_MAX) log.lastChild.remove();
}

function show({ cluster, log, log_filter, can_log_in }) {
  document.title = `${cluster.cluster_id} – Sojourn`;
  byId("cluster-id").textContent = cluster.cluster_id;
  byId("here").textContent = cluster.here;
  offerSections(can_log_in);
  if (log_filter === null) byId("log-filter").hidden = true;
  const filter = byId("log-filter").elements.log_filter;
  if (document.activeElement !== filter) filter.value = log_filter ?? "";
  document.body.classList.remove("stale", "restricted");
  say(...summary(cluster));
  showMap(cluster);
  showRates(cluster);
  showNodes(cluster);
  addToLog(log);
}

function follow() {
  const events = new EventSource("/console/events");
  events.onopen = () => byId("log").replaceChildren();
  events.onmessage = (event) => show(JSON.parse(event.data));
  events.onerror = async () => {
    events.close();
    document.body.classList.add("stale");
    const change = nextOperator();
    const status = await streamStatus();
    if (status === 401 || status === 403) {
      say("warn", status === 401 ? "! Log in to see the cluster" : "! Viewing the cluster requires the operate role");
      document.body.classList.replace("stale", "restricted");
      offerSections(true);
      await change;
      follow();
      return;
    }
    say("bad", "✗ Lost the connection to this node. The data below is stale. Reconnecting…");
    setTimeout(follow, 2_000);
  };
}

/** An EventSource does not reveal the status of its response. */
async function streamStatus() {
  const response = await fetch("/console/events", { method: "HEAD" }).catch(() => undefined);
  return response?.status;
}

byId("log-filter").addEventListener("submit", async (event) => {
  event.preventDefault();
  const filter = event.target.elements.log_filter;
  try {
    await asOperator(() => post("log-filter", { log_filter: filter.value }));
    filter.setCustomValidity("");
  } catch (problem) {
    filter.setCustomValidity(problem.message);
    filter.reportValidity();
    filter.addEventListener("input", () => filter.setCustomValidity(""), { once: true });
  }
});
startOperator();
startExplain();
startUsers();
startApiKeys();
follow();
