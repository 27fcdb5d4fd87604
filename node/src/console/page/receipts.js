// Lists the logouts and erasures that this page has requested, and polls their receipts.

import { byId, element } from "./dom.js";
import { clock } from "./units.js";

// Each poll adds a line to the audit log, so polls slow down during a long wait.
const PAUSE_MS_MAX = 10_000;
const PAUSE_MS_STEP = 250;

/** Adds a receipt to the page, and resolves when it is complete or the operator has logged out. */
export async function watchReceipt(title, firstReceipt, { poll, isComplete, regionItem, summary }) {
  let receipt = firstReceipt;
  const render = (problem) =>
    element(
      "div",
      {},
      element("ul", { class: "regions" }, receipt.regions.map((region) => regionItem(region, receipt))),
      element("small", {}, problem ? `Cannot check the progress: ${problem.message}. Retrying…` : summary(receipt)),
    );
  const status = element("div", { role: "status" }, render());
  const item = element("li", { tabindex: -1 }, element("p", {}, element("time", {}, clock(Date.now())), " ", title), status);
  byId("logouts").prepend(item);
  for (let polls = 0; !isComplete(receipt); polls += 1) {
    await new Promise((resolve) => setTimeout(resolve, Math.min(polls * PAUSE_MS_STEP, PAUSE_MS_MAX)));
    if (!item.isConnected) return;
    let view;
    try {
      receipt = await poll(receipt.token);
      view = render();
    } catch (problem) {
      view = render(problem);
    }
    // A screen reader announces every replacement.
    if (view.textContent !== status.textContent) status.replaceChildren(view);
  }
  item.classList.add("confirmed");
}

/** Removes the receipts that need no more attention. */
export function clearCompleteReceipts() {
  for (const item of byId("logouts").querySelectorAll(".confirmed")) item.remove();
}
