// Lists the API keys.

import { byId, element, fillTable } from "./dom.js";
import { asOperator, post } from "./operator.js";
import { moment } from "./units.js";

const STATE_CLASSES = { active: "good", expired: "warn", revoked: "bad" };

function row(key) {
  const revokedAt = key.revoked_at_ms > 0 ? element("small", {}, moment(key.revoked_at_ms)) : undefined;
  return [
    element("code", {}, key.id),
    key.client || "unknown",
    element("span", {}, element("strong", { class: STATE_CLASSES[key.state] }, key.state), revokedAt),
    key.from_file ? "this node's file" : "cluster",
    moment(key.created_at_ms),
    key.expires_at_ms > 0 ? moment(key.expires_at_ms) : "never",
    key.last_used_at_ms > 0 ? moment(key.last_used_at_ms) : "no use recorded",
  ];
}

function show(keys) {
  if (keys.length === 0) return element("p", {}, "There are no API keys.");
  const table = element("table", { class: "cards" });
  const activeFirst = [...keys].sort((one, other) => one.state.localeCompare(other.state));
  fillTable(table, ["ID", "Client", "State", "Source", "Created", "Expires", "Last used"], activeFirst.map(row));
  return table;
}

/** Wires the button. Each listing is audited, so the page never refreshes it by itself. */
export function startApiKeys() {
  byId("list-keys").addEventListener("click", async () => {
    const showProblem = (problem) => element("p", { class: "bad", role: "alert" }, problem.message);
    byId("keys").replaceChildren(await asOperator(() => post("api-keys")).then(show, showProblem));
  });
}
