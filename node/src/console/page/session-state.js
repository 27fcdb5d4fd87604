// Describes a session's state, and why it ended.

import { element } from "./dom.js";
import { moment } from "./units.js";

// Applications choose their own reasons, so a plain object would also match "constructor".
const REASONS = new Map([
  ["logout", "Logout"],
  ["console", "Ended in the console"],
  ["everywhere", "Global logout"],
  ["erased", "User erased"],
  ["namespace", "Namespace logout"],
  ["oidc_logout", "OIDC logout"],
  ["sessions_max", "Evicted by the session limit"],
  ["policy_timeout", "Timeout of a tightened policy"],
  ["replaced_id", "Token reuse detected"],
  ["token_revoked", "Token revoked"],
  ["replaced", "Replaced by a new session"],
  ["login_conflict", "Conflicting concurrent logins"],
  ["redis.del", "Redis key deleted or renamed"],
  ["renamed_during_logout", "Logout under the Redis key's previous name"],
]);

/** A CSS class, a label and details. */
function describe(session) {
  const ended = session.ended_at_ms ? `Ended ${moment(session.ended_at_ms)}` : "Ended";
  // An expired record no longer shows whether the application had removed the user from it.
  const expired = session.is_listed ? ended : `${ended}, unless the user had logged out earlier`;
  switch (session.state) {
    case "active":
      return ["good", "Active", `Last used ${moment(session.last_seen_ms)}`];
    case "idle":
      return ["warn", "Idle here", "It may be in use at an unreachable replica"];
    case "unavailable":
      return ["warn", "Unknown", "No reachable replica has this login, so it may be active"];
    case "revoked":
      return ["", REASONS.get(session.reason) ?? `Revoked with the reason "${session.reason}"`, ended];
    case "idle_timeout":
      return ["", "Idle timeout or TTL", expired];
    case "absolute_timeout":
      return ["", "Absolute timeout", expired];
    case "flushed":
      return ["", "FLUSHDB or namespace logout", ended];
    case "user_left":
      return ["", "User removed from the session", "The application logged the user out, or changed the user"];
    default:
      return ["unknown", "Cause no longer known", "Ended, and its record was deleted or reused"];
  }
}

/** The content of a session's status cell. */
export function stateOf(session) {
  const [className, label, details] = describe(session);
  return element("div", {}, element("strong", { class: className }, label), element("small", {}, details));
}

/** Whether the session may still be in use. */
export function canEnd(session) {
  return session.is_listed && ["active", "idle", "unavailable"].includes(session.state);
}
