import * as errors from "./errors.js";

type ErrorClass = new (details: errors.ErrorDetails) => errors.SojournError;

const CLASS_BY_REASON = new Map<string, ErrorClass>([
  ["SESSION_NOT_FOUND", errors.SessionNotFoundError],
  ["SESSION_REVOKED", errors.SessionRevokedError],
  ["SESSION_ROTATED", errors.SessionRotatedError],
  ["SESSION_ALREADY_ROTATED", errors.ConflictError],
  ["LOGIN_NEEDED", errors.LoginNeededError],
  ["LIMIT_EXCEEDED", errors.LimitExceededError],
  ["TOO_MANY_SESSIONS", errors.LimitExceededError],
  ["NAMESPACE_FULL", errors.LimitExceededError],
  ["ADOPTED_ID_REFUSED", errors.InvalidRequestError],
  ["NOT_YET", errors.NotYetError],
  ["STORE_FAILED", errors.UnavailableError],
  ["CONSISTENCY_NOT_REACHED", errors.PartialWriteError],
]);

// `not_found` is absent on purpose: only a known reason may log a user out.
const CLASS_BY_CODE = new Map<string, ErrorClass>([
  ["invalid_argument", errors.InvalidRequestError],
  ["unimplemented", errors.InvalidRequestError],
  ["out_of_range", errors.LimitExceededError],
  ["unauthenticated", errors.AuthenticationError],
  ["permission_denied", errors.PermissionDeniedError],
  ["already_exists", errors.ConflictError],
  ["aborted", errors.ConflictError],
  ["resource_exhausted", errors.RateLimitedError],
  ["unavailable", errors.UnavailableError],
  ["deadline_exceeded", errors.UnavailableError],
]);

const CODES_BY_GRPC_NUMBER = [
  "ok",
  "canceled",
  "unknown",
  "invalid_argument",
  "deadline_exceeded",
  "not_found",
  "already_exists",
  "permission_denied",
  "resource_exhausted",
  "failed_precondition",
  "aborted",
  "out_of_range",
  "unimplemented",
  "internal",
  "unavailable",
  "data_loss",
  "unauthenticated",
];

/** An error body, or an error in a batch, where the code is a gRPC number. */
export type WireError = Omit<errors.ErrorDetails, "code" | "cause"> & { code: string | number };

/** Selects the error class by reason, and by status code for reasons that a later release may add. */
export function errorFromWire(wire: WireError): errors.SojournError {
  const code = typeof wire.code === "number" ? (CODES_BY_GRPC_NUMBER[wire.code] ?? "unknown") : wire.code;
  const errorClass = CLASS_BY_REASON.get(wire.reason) ?? CLASS_BY_CODE.get(code) ?? errors.SojournError;
  const { reason, message, metadata, retryAfterMs } = wire;
  return new errorClass({ code, reason, message, metadata, retryAfterMs });
}

export function isMalformedId(error: unknown): boolean {
  return error instanceof errors.InvalidRequestError && /^(adopted_)?session_id$/.test(error.metadata.field ?? "");
}

/** Whether the node works, but lacks the writes that decide whether this one session is valid. */
export function isSessionUndetermined(error: unknown): boolean {
  if (error instanceof errors.NotYetError) return true;
  return error instanceof errors.SojournError && error.reason === "SESSION_INCOMPLETE";
}
