/** How many replicas take part in a request. `each-quorum` is for writes only. */
export type Consistency = "local-one" | "local-quorum" | "each-quorum" | "all";
export type Durability = "buffered" | "synced";
/** A set member. Strings are stored as UTF-8. */
export type SetMember = string | Uint8Array;
/** Attributes by name. A `Uint8Array` is stored as bytes, and any other value as `JSON.stringify` returns it. */
export type Attributes = Record<string, unknown>;

export interface RequestOptions {
  /** Overrides the client's namespace. */
  namespace?: string;
  /** Overrides the client's deadline. */
  timeoutMs?: number;
  /** The W3C trace context. */
  traceparent?: string;
}

export interface CausalOptions {
  /** A token from an earlier result. It is used instead of the token that the client remembers. */
  causalToken?: string;
  /** Continue without the causal token if it is malformed, or if its writes do not arrive within one attempt. */
  allowStale?: boolean;
}

export interface WriteOptions extends RequestOptions {
  consistency?: Consistency;
  durability?: Durability;
  /** At most 64 bytes, and at least 16 random ones for `rotate`. Default: a random key. */
  idempotencyKey?: string | Uint8Array;
}

export interface WaitOptions {
  /** The regions that must apply the logout before the node responds. The receipt lists those that are pending. */
  wait?: "all" | readonly string[];
}

export interface Login {
  principal: string;
  /** The assurance level. Default: 1. */
  level?: number;
  methods?: readonly string[];
  /** Default: now. */
  authTimeMs?: number;
  roles?: readonly string[];
  csrfSecret?: Uint8Array;
  /** The name to show in the principal's session list, at most 128 bytes. */
  device?: string;
}

/** Changes that are applied atomically. */
export interface Changes {
  set?: Attributes;
  remove?: readonly string[];
  /** Amounts to add to counters. */
  increment?: Record<string, number>;
  addToSets?: Record<string, readonly SetMember[]>;
  removeFromSets?: Record<string, readonly SetMember[]>;
  /** Replaces the login. Use it with `rotate`, so that the ID from before the login stops working. */
  login?: Login;
}

export interface CreateOptions extends Omit<Changes, "remove" | "removeFromSets">, WriteOptions, CausalOptions {
  /** An ID that the application generated. The namespace must allow adopted IDs. */
  id?: string;
  idleTimeoutMs?: number;
  absoluteTimeoutMs?: number;
  /** Clamp the timeouts to the namespace's limits instead of failing. */
  clampTimeouts?: boolean;
  /**
   * Adopts the session `id` from a store that the application stopped using at this time. If Sojourn has the session,
   * it is returned unchanged. If it has ended, or a logout covers it, the request fails with `SessionEndedError`.
   */
  switchedAtMs?: number;
  /** With `switchedAtMs`: the result of `issueLoginProof` at the login. Without it, every logout covers the session. */
  loginProof?: string;
}

/** The session as it would be adopted. Of its attributes, only `oidc_sid`, `oidc_sub` and `oidc_iss` matter. */
export interface CheckPreviousSessionOptions
  extends Pick<CreateOptions, "set" | "login" | "loginProof">,
    RequestOptions {}

export interface LoginOptions extends Omit<CreateOptions, "login" | "switchedAtMs" | "loginProof"> {
  /**
   * The ID of the previous session. A live session of the same user is renewed: it gets a new ID and the given content,
   * keeps its absolute deadline, and ends with any concurrent logout. Any other session is revoked first.
   */
  replaces?: string;
}

export interface BatchGetOptions extends RequestOptions {
  consistency?: Exclude<Consistency, "each-quorum">;
  /** A token from an earlier result. It applies only to the sessions in its partition. */
  causalToken?: string;
  /** Return only these attributes, and no counters or sets. */
  attributes?: readonly string[];
  /** Fail with `LoginNeededError` unless the login has at least this level. */
  loginLevelMin?: number;
  /** Fail with `LoginNeededError` if the login is older than this. */
  loginAgeMsMax?: number;
  /** Fail if the node may be missing logouts that are older than this. */
  revocationsStalenessMsMax?: number;
  reportRevocationsStaleness?: boolean;
}

export interface GetOptions extends BatchGetOptions, CausalOptions {
  /** Also extend the idle timeout. A plain read does not. */
  touch?: boolean;
  /** Whether to retry while the node cannot find out if the session exists, for lack of replicas. Default: true. */
  retryLookup?: boolean;
  /** Called if `allowStale` drops the causal token. Discard the token then, or the next read waits for it again. */
  onStale?: () => void;
}

export interface TouchOptions extends WriteOptions, CausalOptions {
  /** A new idle timeout, which is clamped to the namespace's limits. */
  idleTimeoutMs?: number;
  /** Write the touch even if it moves the deadline by less than 5% of the idle timeout. */
  exactDeadline?: boolean;
}

export interface UpdateOptions extends Changes, TouchOptions {
  /** Also extend the idle timeout. A plain write does not. */
  touch?: boolean;
  returnSession?: boolean;
  /** Compare-and-set at one replica: the JSON or bytes that attributes must have. `undefined` means absent. */
  expect?: Attributes;
}

export interface RotateOptions extends Changes, WriteOptions, CausalOptions {
  /** How long the old ID remains valid. Default: 30,000, or 0 with a login. */
  graceMs?: number;
  touch?: boolean;
  returnSession?: boolean;
  /** Revoke the session if the ID was already replaced, which suggests that it was stolen. */
  endIfReplaced?: boolean;
}

export interface RevokeOptions extends WriteOptions, WaitOptions {
  /** For auditing: up to 64 characters from `a-z`, `0-9`, `_`, `.` and `-`. Default: `logout`. */
  reason?: string;
}

export interface EndAllSessionsOptions extends WriteOptions, WaitOptions {
  /** The ID of one session that stays valid. */
  keep?: string;
}

/** A namespace's settings. Absent ones follow the node's configuration. */
export interface PolicySettings {
  idleTimeoutMs?: number;
  absoluteTimeoutMs?: number;
  attributesMax?: number;
  valueBytesMax?: number;
  sessionBytesMax?: number;
  sessionsMax?: number;
  refuseBeyondSessionsMax?: boolean;
  adoptedIdsAllowed?: boolean;
  tightenAtOnce?: boolean;
  writeConsistency?: Consistency;
  readConsistency?: Exclude<Consistency, "each-quorum">;
  durability?: Durability;
  /** The attributes that become claims of access tokens. If absent, `setPolicy` leaves them unchanged. */
  tokenClaims?: readonly string[];
}

export interface SetPolicyOptions extends WriteOptions {
  preset?: "aal1" | "aal2" | "aal3";
}

export interface TokenOptions extends RequestOptions, CausalOptions {
  /** The `aud` claim. */
  audience: string;
  /** Default: five minutes. */
  lifetimeMs?: number;
  /** Binds the token to a DPoP key. */
  keyThumbprint?: string;
  /** Binds the token to a client certificate. */
  certificateThumbprint?: string;
}

export interface RefreshOptions extends TokenOptions {
  /** At least 16 random bytes. A request with the same key returns the same new ID. Default: a random key. */
  idempotencyKey?: string | Uint8Array;
}
