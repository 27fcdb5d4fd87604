import type { Attributes, Login, PolicySettings, SetMember } from "./options.js";

export interface CausalResult {
  /** Pass it to a later request, in any process and region, to see at least this state. It is base64url. */
  causalToken: string;
}

/** A session's state. Times are in milliseconds since the Unix epoch. */
export interface Session extends CausalResult {
  /** The session ID. It is a credential, so do not log it. */
  id: string;
  namespace: string;
  /** JSON values are parsed, text is a string, and bytes are a `Buffer`. */
  attributes: Attributes;
  /** Values beyond `Number.MAX_SAFE_INTEGER` are rounded. */
  counters: Record<string, number>;
  /** Members are strings if they are valid UTF-8. */
  sets: Record<string, SetMember[]>;
  login: Required<Omit<Login, "device">> | undefined;
  createdAtMs: number;
  lastSeenMs: number;
  expiresAtMs: number;
  absoluteDeadlineMs: number;
  idleTimeoutMs: number;
  /** 0 if the ID was never rotated. */
  rotatedAtMs: number;
  /** The session's key in the change feed, in hexadecimal. It cannot be used as a session ID. */
  feedKey: string;
  /** How often a user has left the session. Older nodes do not report it. */
  userGeneration?: number;
}

export interface ReadResult extends Session {
  /** True if the ID was rotated, and is accepted only until its grace period ends. */
  idReplaced: boolean;
  /** The node's clock. Compare the session's times with it. */
  answeredAtMs: number;
  /** The revocation lag by region, if requested. `undefined` means unknown. */
  revocationsStalenessMs: Record<string, number | undefined>;
}

export interface UpdateResult extends CausalResult {
  /** Present if `returnSession` was set. */
  session: Session | undefined;
}

export interface RotateResult extends UpdateResult {
  /** The new session ID. */
  id: string;
}

export interface TouchResult extends CausalResult {
  expiresAtMs: number;
}

/** Shows which regions have applied a logout. */
export interface Receipt {
  /** True if every region has applied it. */
  complete: boolean;
  regions: { region: string; applied: boolean; replicasApplied: number; replicas: number }[];
  /** Pass it to `receipt` or `logoutReceipt` to check again. */
  token: string;
}

export interface EndAllSessionsResult extends Receipt {
  /** How many of the sessions known to the responding node have ended. Older nodes do not report it. */
  sessionsEnded?: number;
}

/**
 * Each stage includes the previous ones.
 * - `pending`: a node is not known to have received the erasure.
 * - `logged-out`: the user's sessions are rejected.
 * - `erased`: the data is gone from the records, and so from new exports.
 * - `purged`: it is also gone from the replication logs and data files.
 */
export type ErasureStage = "pending" | "logged-out" | "erased" | "purged";

/** Shows how far an erasure has progressed. It does not name the user. */
export interface ErasureReceipt {
  /** The lowest stage of all regions. */
  stage: ErasureStage;
  /** `waitingFor` names the nodes that have not reached the region's next stage. */
  regions: { region: string; stage: ErasureStage; nodes: number; waitingFor: string[] }[];
  erasedAtMs: number;
  /** Pass it to `erasureReceipt`, in any region, to check again. */
  token: string;
}

export interface ErasureResult extends ErasureReceipt {
  /** How many of the sessions known to the responding node have ended. */
  sessionsEnded: number;
}

export interface RevokeResult extends CausalResult {
  revokedAtMs: number;
  reason: string;
  receipt: Receipt;
}

export interface SessionSummary {
  /** Pass it to `endSession`. It cannot be used as a session ID. */
  ref: string;
  loginAtMs: number;
  createdAtMs: number;
  lastSeenMs: number;
  absoluteDeadlineMs: number;
  region: string;
  device: string;
  level: number;
}

export interface Policy extends PolicySettings {
  /** 0 if no policy was ever set. */
  version: number;
}

export interface AccessToken extends CausalResult {
  accessToken: string;
  expiresAtMs: number;
}

export interface RefreshResult extends AccessToken {
  /** The new session ID. The old one is invalid, and reusing it revokes the session. */
  id: string;
}

export type Introspection = { active: true; claims: Record<string, unknown> } | { active: false };

/** A JSON Web Key Set. */
export interface KeySet {
  keys: Record<string, unknown>[];
}
