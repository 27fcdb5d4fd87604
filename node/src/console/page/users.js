// Finds a user, lists their sessions, and ends or erases them.

import { byId, element, fillTable } from "./dom.js";
import { watchErasure } from "./erasures.js";
import { watchLogout } from "./logouts.js";
import { isolated, printable } from "./names.js";
import { asOperator, hasRole, openDialog, post } from "./operator.js";
import { clearCompleteReceipts } from "./receipts.js";
import { canEnd, stateOf } from "./session-state.js";
import { moment } from "./units.js";

const UNNAMED_DEVICE = "Unnamed device";

function button(label, onclick, attributes = {}) {
  return element("button", { type: "button", onclick, ...attributes }, label);
}

function askToEnd(title, facts, end) {
  const dialog = byId("end-dialog");
  byId("end-title").textContent = `${title}?`;
  dialog.querySelector("button.main").textContent = title;
  askToConfirm(dialog, facts, end);
}

function askToConfirm(dialog, facts, action) {
  dialog.querySelector("form").reset();
  const terms = Object.entries(facts).flatMap(([term, value]) => [element("dt", {}, term), element("dd", {}, value)]);
  dialog.querySelector("dl").replaceChildren(...terms);
  openDialog(dialog, async () => {
    await action();
    // The button that opened the dialog is about to be replaced, so the focus goes to the result.
    dialog.close();
    byId("logouts").firstChild?.focus();
  });
}

/** A user's sessions in one namespace. */
class SessionList {
  #body = element("div", {}, "Loading…");
  #offset = 0;
  #latestRequest;

  constructor(user, namespace) {
    this.name = { user, namespace };
    const endAll = button("End all sessions", () => askToEndAll(user, [this]), {
      class: "danger",
      "aria-label": `End all sessions in ${namespace}`,
    });
    const facts = { User: isolated(user), Namespace: namespace };
    const erase = button("Erase user", () => askToConfirm(byId("erase-dialog"), facts, () => this.#erase()), {
      class: "danger erase",
      "aria-label": `Erase user in ${namespace}`,
    });
    this.mayEnd = hasRole("app", namespace);
    const heading = element("div", { class: "bar" }, element("h4", {}, `Namespace ${namespace}`), this.mayEnd ? [endAll, erase] : []);
    this.element = element("article", { "data-namespace": namespace, tabindex: -1 }, heading, this.#body);
    this.#load(0);
  }

  async endAll() {
    const progress = await post("end-all-sessions", this.name);
    const hint = "No active session was found. Check the name and the namespace. Redis sessions need a readable user. ";
    const action =
      progress.sessions_ended === 0
        ? [element("strong", { class: "warn" }, hint), "Recorded a logout of "]
        : [`Ended all sessions (${progress.sessions_ended} known here) of `];
    this.#watch(element("span", {}, ...action), progress);
  }

  async #erase() {
    const reload = () => this.element.isConnected && this.#load(0);
    watchErasure(this.name, await post("erase-user", this.name), reload);
    reload();
  }

  async #watch(action, progress) {
    this.#load(this.#offset);
    await watchLogout([action, isolated(this.name.user), ` in ${this.name.namespace}`], progress);
    // A region that was unreachable may have brought more sessions.
    if (this.element.isConnected) this.#load(this.#offset);
  }

  async #load(offset) {
    const request = post("user-sessions", { ...this.name, offset });
    this.#latestRequest = request;
    this.#offset = offset;
    this.element.ariaBusy = "true";
    const content = await request.then(
      (page) => this.#render(page, offset),
      (problem) => [element("p", { class: "bad", role: "alert" }, problem.message)],
    );
    if (request !== this.#latestRequest) return;
    if (this.#body.contains(document.activeElement)) this.element.focus();
    this.#body.replaceChildren(...content);
    this.element.ariaBusy = "false";
  }

  #render({ sessions, total, page_size }, offset) {
    if (total === 0) return [element("p", {}, "This node knows no login of this user in this namespace.")];
    const table = element("table", { class: "cards sessions" });
    fillTable(table, ["Device", "Login region", "Logged in", "Status", ""], sessions.map((it) => this.#row(it)));
    if (offset === 0 && total <= page_size) return [table];
    const end = offset + sessions.length;
    const pages = element(
      "div",
      { class: "bar" },
      element("p", {}, `${offset + 1}–${end} of ${total}`),
      button("Previous", () => this.#load(offset - page_size), { class: "previous", disabled: offset === 0 }),
      button("Next", () => this.#load(offset + page_size), { class: "next", disabled: end >= total }),
    );
    return [table, pages];
  }

  #row(session) {
    const device = session.device || UNNAMED_DEVICE;
    const loggedIn = moment(session.login_at_ms);
    const { user, namespace } = this.name;
    const facts = { User: isolated(user), Namespace: namespace, Device: isolated(device), "Logged in": loggedIn };
    const end = async () => {
      this.#watch("Ended one session of ", await post("end-session", { ...this.name, reference: session.reference }));
    };
    const attributes = { class: "danger", "aria-label": `End session from ${loggedIn} on ${printable(device)}` };
    return [
      session.device ? isolated(device) : element("span", { class: "unknown" }, device),
      session.region,
      loggedIn,
      stateOf(session),
      this.mayEnd && canEnd(session) ? button("End session", () => askToEnd("End session", facts, end), attributes) : undefined,
    ];
  }
}

function askToEndAll(user, lists) {
  const namespaces = lists.map((list) => list.name.namespace).join(", ");
  const facts = { User: isolated(user), [lists.length > 1 ? "Namespaces" : "Namespace"]: namespaces };
  if (lists.length > 1) facts.Caution = "Different applications can use one name or ID for different people.";
  askToEnd("End all sessions", facts, () => Promise.all(lists.map((list) => list.endAll())));
}

function results(user, namespace, matches) {
  // A namespace that the operator names is always shown, because a global logout also ends logins that are unknown here.
  const lists = (namespace ? [namespace] : matches.namespaces).map((it) => new SessionList(user, it));
  const warnings = [];
  if (lists.length === 0) {
    warnings.push("No logins found. The name must match exactly what the application stores, which is often a user ID.");
  }
  if (!matches.is_complete && !namespace) warnings.push("Some namespaces were not searched. Enter one to search it.");
  if (matches.lagging_regions.length > 0) {
    warnings.push(
      `Recent logins in ${matches.lagging_regions.join(", ")} may be missing, because a node there is unreachable or lagging. Ending all sessions in a namespace also ends those.`,
    );
  }
  const endable = lists.filter((list) => list.mayEnd);
  const endAll = button(`End all sessions in ${endable.length} namespaces`, () => askToEndAll(user, endable), {
    id: "end-everywhere",
    class: "danger",
  });
  return [
    element("div", { class: "bar" }, element("h3", {}, isolated(user)), endable.length > 1 ? endAll : undefined),
    ...warnings.map((warning) => element("p", { class: "warn", role: "alert" }, warning)),
    ...lists.map((list) => list.element),
  ];
}

/** Wires the search form. */
export function startUsers() {
  const form = byId("find-user");
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    const { user, namespace } = Object.fromEntries(new FormData(form));
    // Each search has its own element, so that a slow response cannot replace a later one.
    const found = element("div", {}, "Searching…");
    clearCompleteReceipts();
    try {
      const matches = await asOperator(() => {
        byId("user").replaceChildren(found);
        return post("find-user", { user });
      });
      if (found.isConnected) found.replaceChildren(...results(user, namespace.trim(), matches));
    } catch (problem) {
      // A logout needs no lookup, so it must stay available when the node rejects lookups.
      if (namespace.trim() && hasRole("app", namespace.trim())) {
        found.replaceChildren(...results(user, namespace.trim(), { lagging_regions: [] }));
        return;
      }
      const hint = !namespace.trim() && hasRole("app") ? ". To end the user's sessions anyway, enter their namespace." : "";
      found.replaceChildren(element("p", { class: "bad", role: "alert" }, problem.message, hint));
    }
  });
}
