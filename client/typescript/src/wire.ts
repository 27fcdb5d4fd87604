// The JSON form of the responses in proto/sojourn, with only the fields that the client reads.
import type { WireError } from "./error-mapping.js";

type Int64 = string;
type Base64 = string;

export type Value = { json: string } | { text: string } | { data: Base64 };

export interface Session {
  namespace: string;
  createdAtMs: Int64;
  absoluteDeadlineMs: Int64;
  idleTimeoutMs: Int64;
  lastSeenMs: Int64;
  expiresAtMs: Int64;
  rotatedAtMs: Int64;
  feedKey: Base64;
  userGeneration?: number;
  auth?: {
    principal: string;
    level: number;
    methods: string[];
    authTimeMs: Int64;
    roles: string[];
    csrfSecret: Base64;
  };
  attributes: Record<string, Value>;
  counters: Record<string, Int64>;
  sets: Record<string, { members: Base64[] }>;
}

export interface CausalResponse {
  causalToken: Base64;
}

export interface CreateResponse extends CausalResponse {
  sessionId: string;
  session: Session;
}

export interface GetResponse extends CausalResponse {
  session: Session;
  idReplaced: boolean;
  answeredAtMs: Int64;
  revocationsStaleness: { region: string; stalenessMs?: Int64 }[];
}

export interface BatchGetResponse {
  results: ({ found: GetResponse } | { error: WireError })[];
}

export interface UpdateResponse extends CausalResponse {
  session?: Session;
}

export interface RotateResponse extends UpdateResponse {
  sessionId: string;
}

export interface TouchResponse extends CausalResponse {
  expiresAtMs: Int64;
}

export interface ReceiptResponse {
  receipt: {
    regions: { region: string; applied: boolean; replicasApplied: number; replicas: number }[];
    token: Base64;
  };
}

export interface EndAllSessionsResponse extends ReceiptResponse {
  sessionsEnded?: number;
}

export interface ErasureReceiptResponse {
  receipt: {
    token: string;
    erasedAtMs: Int64;
    stage: string;
    regions: { region: string; stage: string; nodes: number; waitingFor: string[] }[];
  };
}

export interface ErasePrincipalResponse extends ErasureReceiptResponse {
  sessionsEnded: number;
}

export interface RevokeResponse extends CausalResponse, ReceiptResponse {
  revokedAtMs: Int64;
  reason: string;
}

export interface SessionSummary {
  sessionRef: Base64;
  loginAtMs: Int64;
  createdAtMs: Int64;
  lastSeenMs: Int64;
  absoluteDeadlineMs: Int64;
  region: string;
  device: string;
  level: number;
}

export interface PolicyResponse {
  policy: Record<string, string | boolean>;
  tokenClaims?: { attributes: string[] };
}

export interface ListPoliciesResponse {
  policies: (PolicyResponse & { namespace: string })[];
  nextPageToken: Base64;
}

export interface MintResponse extends CausalResponse {
  accessToken: string;
  expiresAtMs: Int64;
  sessionId: string;
}
