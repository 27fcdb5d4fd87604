// Shows each region's progress with an erasure.

import { element } from "./dom.js";
import { isolated } from "./names.js";
import { post } from "./operator.js";
import { watchReceipt } from "./receipts.js";

const SUMMARIES = {
  pending: "The erasure is stored and keeps replicating. Pending nodes may still accept the user.",
  "logged out": "The user is logged out in all regions. Removing their data finishes only while all nodes are reachable.",
  erased: "The data is gone from the records and new exports. Logs and data files keep it until they are purged.",
  purged: "All regions have purged the data from their records, logs and data files.",
};

function isComplete({ stage }) {
  return stage === "purged";
}

function regionItem(progress, receipt) {
  const { region, stage, waiting_for } = progress;
  if (isComplete(progress)) return element("li", { class: "good" }, `✓ ${region} purged`);
  // The nodes of a region that is ahead are not the cause of the wait.
  const nodes = stage === receipt.stage && waiting_for.length > 0 ? `: waiting for ${waiting_for.join(", ")}` : "";
  return element("li", { class: "warn" }, `${region} ${stage}${nodes}`);
}

/** Adds an erasure to the page, and calls `onStage` whenever the whole cluster has reached another stage. */
export function watchErasure({ user, namespace }, firstReceipt, onStage) {
  let { stage } = firstReceipt;
  const poll = async (token) => {
    const receipt = await post("watch-erasure", { namespace, token });
    if (receipt.stage !== stage) onStage();
    stage = receipt.stage;
    return receipt;
  };
  const command = element("code", {}, `sojourn principal erasure --namespace ${namespace} ${firstReceipt.token}`);
  const title = ["Erasure of ", isolated(user), ` in ${namespace}`, element("small", {}, "To check later, run ", command)];
  return watchReceipt(title, firstReceipt, { poll, isComplete, regionItem, summary: (it) => SUMMARIES[it.stage] });
}
