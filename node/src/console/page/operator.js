// The login, and what needs one.

import { byId, element } from "./dom.js";

/** Button labels of the node actions. */
export const ACTION_LABELS = { drain: "Drain", return: "Undo drain", reweight: "Reweight", remove: "Remove" };

let loggedIn = false;
let onLogin = () => {};

/** Forgets the current login, which the node has ended, and resolves at the next one. */
export function nextLogin() {
  setLoggedIn(false);
  return new Promise((resolve) => {
    onLogin = resolve;
  });
}

/** Whether the page may change things. */
export function isOperator() {
  return loggedIn;
}

/** Calls the node; the answer, or an error with what the node said. */
export async function post(path, message) {
  const response = await fetch(`/console/${path}`, {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify(message ?? {}),
  });
  if (response.status === 401) setLoggedIn(false);
  const answer = response.status === 204 ? {} : await response.json().catch(() => ({}));
  if (!response.ok) throw new Error(answer.error ?? `the node returned HTTP status ${response.status}`);
  return answer;
}

function setLoggedIn(isSo) {
  if (loggedIn && !isSo) {
    for (const content of document.querySelectorAll(".private")) content.replaceChildren();
  }
  loggedIn = isSo;
  byId("login").textContent = isSo ? "Log out" : "Log in";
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

/** Asks for the password, then goes on. */
function logIn(then = () => {}, cancelled = () => {}) {
  const dialog = byId("login-dialog");
  dialog.querySelector("input").value = "";
  const submit = async (form) => {
    await post("login", { password: form.get("password") });
    setLoggedIn(true);
    onLogin();
    then();
  };
  openDialog(dialog, submit, cancelled);
}

/** Makes a call that needs a login, after asking for one if there is none. */
export async function asOperator(call) {
  if (loggedIn) {
    try {
      return await call();
    } catch (problem) {
      // If the login has expired, ask for a new one.
      if (loggedIn) throw problem;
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
    if (!loggedIn) {
      logIn();
      return;
    }
    await post("logout");
    byId("find-user").reset();
    setLoggedIn(false);
  });
}
