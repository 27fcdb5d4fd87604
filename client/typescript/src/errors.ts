/** What a node, or the client itself, reports about a failure. */
export interface ErrorDetails {
  /** The Connect status code, such as `not_found`. */
  code: string;
  /** A reason from the gRPC reference, such as `SESSION_REVOKED`, or one of the client's own. */
  reason: string;
  message: string;
  metadata?: Record<string, string>;
  retryAfterMs?: number;
  cause?: unknown;
}

/** The base class of all errors. They contain no API keys, session IDs or attribute values, so they are safe to log. */
export class SojournError extends Error {
  readonly code: string;
  readonly reason: string;
  readonly metadata: Readonly<Record<string, string>>;
  /** How long to wait before a retry. 0 if the node did not suggest one. */
  readonly retryAfterMs: number;

  constructor(details: ErrorDetails) {
    super(details.message, details.cause === undefined ? undefined : { cause: details.cause });
    this.name = new.target.name;
    this.code = details.code;
    this.reason = details.reason;
    this.metadata = details.metadata ?? {};
    this.retryAfterMs = details.retryAfterMs ?? 0;
  }
}

/** The client's configuration or an argument is invalid. The client detected this itself. */
export class UsageError extends SojournError {
  constructor(message: string) {
    super({ code: "invalid_argument", reason: "INVALID_USAGE", message });
  }
}

/** The node rejected the request as invalid or unsupported. Nothing was changed. */
export class InvalidRequestError extends SojournError {}
/** A size, a count or a quota exceeds its limit. Nothing was changed. */
export class LimitExceededError extends SojournError {}
/** The API key is unknown or revoked. */
export class AuthenticationError extends SojournError {}
/** The API key's client lacks a grant for the request. */
export class PermissionDeniedError extends SojournError {}

/** The session ID is no longer usable. This is the only error that means "logged out". */
export class SessionEndedError extends SojournError {}
/** The session is unknown or has expired. */
export class SessionNotFoundError extends SessionEndedError {}
/** The session was revoked. `metadata.revoke_reason` has the reason. */
export class SessionRevokedError extends SessionEndedError {}
/** A rotation replaced this ID. */
export class SessionRotatedError extends SessionEndedError {}

/** The session lacks the login that the read requires. */
export class LoginNeededError extends SojournError {}
/** A compare-and-set failed, the ID is taken, or another request rotated it first. Nothing was changed. */
export class ConflictError extends SojournError {}

/** No node could serve the request in time. Nothing was changed, and the session may be valid. */
export class UnavailableError extends SojournError {}
/** The node cannot determine yet whether the session is valid. Keep its cookie. */
export class NotYetError extends UnavailableError {}
/** The node is overloaded, or the client is over its rate limit. */
export class RateLimitedError extends UnavailableError {}

/** A write may or may not have been applied. `cause` is the failure of the attempt that was sent. */
export class OutcomeUnknownError extends SojournError {
  constructor(cause: SojournError) {
    const message = `the write may or may not have been applied: ${cause.message}`;
    super({ code: "unknown", reason: "OUTCOME_UNKNOWN", message, cause });
  }
}

/** The write was applied and continues to replicate, but it did not reach its consistency level in time. */
export class PartialWriteError extends SojournError {
  readonly causalToken: string | undefined;
  readonly #sessionId: string | undefined;

  constructor(details: ErrorDetails) {
    const { session_id: sessionId, ...metadata } = details.metadata ?? {};
    super({ ...details, metadata });
    this.causalToken = metadata.causal_token;
    this.#sessionId = sessionId;
  }

  /** The new ID after `create`, `login` or `rotate`. It is a getter so that loggers do not print it. */
  get sessionId(): string | undefined {
    return this.#sessionId;
  }
}
