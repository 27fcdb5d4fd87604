// Shows each region's confirmation of the logouts that this page has requested.

import { byId, element } from "./dom.js";
import { post } from "./operator.js";
import { clock } from "./units.js";

// Each poll adds a line to the audit log, so polls slow down during a long network partition.
const PAUSE_MS_MAX = 10_000;
const PAUSE_MS_STEP = 250;

function regionItem({ region, confirmed_nodes, nodes, is_complete }) {
  const text = is_complete ? `✓ ${region} confirmed` : `${region} pending: ${confirmed_nodes} of ${nodes} nodes`;
  return element("li", { class: is_complete ? "good" : "warn" }, text);
}

function regionsView({ regions }, problem) {
  const pending = "The logout is stored and keeps replicating. Pending nodes may still accept the user.";
  const summary = regions.every((it) => it.is_complete) ? "All regions have confirmed." : pending;
  return element(
    "div",
    {},
    element("ul", { class: "regions" }, regions.map(regionItem)),
    element("small", {}, problem ? `Cannot check the progress: ${problem.message}. Retrying…` : summary),
  );
}

/** Adds a logout to the page, and resolves when all regions have confirmed it or the operator has logged out. */
export async function watchLogout(title, firstProgress) {
  let progress = firstProgress;
  const status = element("div", { role: "status" }, regionsView(progress));
  const item = element("li", { tabindex: -1 }, element("p", {}, element("time", {}, clock(Date.now())), " ", title), status);
  byId("logouts").prepend(item);
  for (let polls = 0; !progress.regions.every((it) => it.is_complete); polls += 1) {
    await new Promise((resolve) => setTimeout(resolve, Math.min(polls * PAUSE_MS_STEP, PAUSE_MS_MAX)));
    if (!item.isConnected) return;
    let view;
    try {
      progress = await post("watch-logout", { token: progress.token });
      view = regionsView(progress);
    } catch (problem) {
      view = regionsView(progress, problem);
    }
    // A screen reader announces every replacement.
    if (view.textContent !== status.textContent) status.replaceChildren(view);
  }
  item.classList.add("confirmed");
}

/** Removes the logouts that need no more attention. */
export function clearConfirmedLogouts() {
  for (const item of byId("logouts").querySelectorAll(".confirmed")) item.remove();
}
