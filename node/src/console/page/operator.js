// The login, and what needs one.

import { byId, element } from "./dom.js";

/** Button labels of the node actions. */
export const ACTION_LABELS = { drain: "Drain", return: "Undo drain", reweight: "Reweight", remove: "Remove" };

const OPERATOR_POLL_MS = 2_000;

/** The name and grants of whoever is logged in, or null. */
let operator = null;
/** Counts logins and logouts, so that a slow poll cannot undo one. */
let changes = 0;
let canLogIn = false;
let onChange = () => {};

/** Resolves when the operator or their grants change. */
export function nextOperator() {
  return new Promise((resolve) => {
    onChange = resolve;
  });
}

/** Whether the operator has a role in a namespace, or in any if none is given. The node checks this again. */
export function hasRole(role, namespace) {
  const matches = (pattern) => (pattern.endsWith("*") ? namespace.startsWith(pattern.slice(0, -1)) : pattern === namespace);
  const includes = (granted) => granted === role || (granted === "app" && role === "read");
  return operator?.grants.some((it) => includes(it.role) && (namespace === undefined || matches(it.namespaces))) ?? false;
}

/** Shows the sections that the operator may use. A visitor sees all of them, and is asked to log in. */
export function offerSections(isLoginEnabled = canLogIn) {
  canLogIn = isLoginEnabled;
  byId("login").hidden = !canLogIn && !operator;
  for (const section of document.querySelectorAll("[data-role]")) {
    section.hidden = operator ? !hasRole(section.dataset.role) : !canLogIn;
  }
}

/** Calls the node; the answer, or an error with what the node said. */
export async function post(path, message) {
  const response = await fetch(`/console/${path}`, {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify(message ?? {}),
  });
  if (response.status === 401) setOperator(null);
  const answer = response.status === 204 ? {} : await response.json().catch(() => ({}));
  if (!response.ok) throw new Error(answer.error ?? `the node returned HTTP status ${response.status}`);
  return answer;
}

function setOperator(next) {
  if (JSON.stringify(next) === JSON.stringify(operator)) return;
  // The results and their buttons belong to the previous grants.
  if (operator) for (const content of document.querySelectorAll(".private")) content.replaceChildren();
  operator = next;
  changes += 1;
  const name = element("strong", {}, next?.name ?? "the shared password");
  byId("operator").replaceChildren(...(next ? [next.name ? "Logged in as " : "Logged in with ", name] : []));
  byId("login").textContent = next ? "Log out" : "Log in";
  offerSections();
  onChange();
}

/** Notices a login from before a reload, a change of grants, and the end of the login. */
async function pollOperator() {
  const changesBefore = changes;
  // The event stream reports an unreachable node.
  const current = await post("operator").catch(() => operator);
  if (changes === changesBefore) setOperator(current);
  setTimeout(pollOperator, OPERATOR_POLL_MS);
}

/** Opens a dialog; `submit` is called at its main button and by Enter, and keeps it open by throwing. */
export function openDialog(dialog, submit, cancelled = () => {}) {
  const form = dialog.querySelector("form");
  const error = dialog.querySelector(".error");
  error.textContent = "";
  let isDone = false;
  let isSubmitting = false;
  dialog.querySelector(".cancel").onclick = () => dialog.close();
  dialog.onclose = () => {
    if (!isDone) cancelled();
  };
  form.onsubmit = async (event) => {
    event.preventDefault();
    if (isSubmitting) return;
    isSubmitting = true;
    try {
      await submit(new FormData(form));
      isDone = true;
      dialog.close();
    } catch (problem) {
      error.textContent = problem.message;
    }
    isSubmitting = false;
  };
  dialog.showModal();
}

/** Asks for an API key or the password, and then continues. */
function logIn(then = () => {}, cancelled = () => {}) {
  const dialog = byId("login-dialog");
  dialog.querySelector("input").value = "";
  const submit = async (form) => {
    await post("login", { password: form.get("password") });
    setOperator(await post("operator"));
    then();
  };
  openDialog(dialog, submit, cancelled);
}

/** Makes a call that needs a login, after asking for one if there is none. */
export async function asOperator(call) {
  if (operator) {
    try {
      return await call();
    } catch (problem) {
      // If the login has expired, ask for a new one.
      if (operator) throw problem;
    }
  }
  return new Promise((resolve, reject) => {
    logIn(
      () => call().then(resolve, reject),
      () => reject(new Error("log in first")),
    );
  });
}

function planned(plan, node) {
  const regions = plan.regions
    .filter((region) => region.region === node.region || region.replicas !== region.replicas_after)
    .map((it) => `Replicas per partition in ${it.region}: ${it.replicas} now, ${it.replicas_after} afterward`);
  const lost = plan.lost_partitions > 0 ? [`${plan.lost_partitions} partitions would be lost`] : [];
  const missing = plan.missing_entries > 0 ? [`${plan.missing_entries} writes have not been replicated to this node`] : [];
  const lines = [`${plan.moved_partitions} partitions will move`, ...regions, ...missing, ...lost];
  return element("ul", {}, lines.map((line) => element("li", {}, line)));
}

/** Shows what a change would do, and makes it if that is wanted. */
export function askToChange(node, action) {
  const dialog = byId("change-dialog");
  const [plan, weight, loss] = [byId("plan"), byId("weight"), byId("accept-loss")];
  byId("change-title").textContent = `${ACTION_LABELS[action]}: ${node.name}`;
  dialog.querySelector("button.main").textContent = ACTION_LABELS[action];
  weight.hidden = action !== "reweight";
  loss.hidden = true;
  loss.querySelector("input").checked = false;
  const chosen = weight.querySelector("input");
  chosen.value = node.weight;
  const change = () => ({ node: node.name, action, weight: action === "reweight" ? Number(chosen.value) : 0 });
  const show = async () => {
    plan.textContent = "Computing the plan…";
    try {
      const answer = await post("plan", change());
      plan.replaceChildren(planned(answer, node));
      loss.hidden = answer.lost_partitions === 0;
    } catch (problem) {
      plan.textContent = problem.message;
    }
  };
  chosen.onchange = show;
  show();
  openDialog(dialog, (form) => post("change", { ...change(), accept_loss: form.get("accept_loss") === "on" }));
}

/** Wires the login button. */
export function startOperator() {
  byId("login").addEventListener("click", async () => {
    if (!operator) {
      logIn();
      return;
    }
    await post("logout");
    byId("find-user").reset();
    setOperator(null);
  });
  pollOperator();
}
