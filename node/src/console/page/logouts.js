// Shows each region's confirmation of a logout.

import { element } from "./dom.js";
import { post } from "./operator.js";
import { watchReceipt } from "./receipts.js";

function regionItem({ region, confirmed_nodes, nodes, is_complete }) {
  const text = is_complete ? `✓ ${region} confirmed` : `${region} pending: ${confirmed_nodes} of ${nodes} nodes`;
  return element("li", { class: is_complete ? "good" : "warn" }, text);
}

function isComplete({ regions }) {
  return regions.every((it) => it.is_complete);
}

function summary(progress) {
  const pending = "The logout is stored and keeps replicating. Pending nodes may still accept the user.";
  return isComplete(progress) ? "All regions have confirmed." : pending;
}

/** Adds a logout to the page, and resolves when all regions have confirmed it or the operator has logged out. */
export function watchLogout(title, progress) {
  const poll = (token) => post("watch-logout", { token });
  return watchReceipt(title, progress, { poll, isComplete, regionItem, summary });
}
