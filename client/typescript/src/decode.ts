// Converts the JSON form of responses to results.
import { isUtf8 } from "node:buffer";
import type { SetMember } from "./options.js";
import { mapValues } from "./records.js";
import type * as results from "./results.js";
import type * as wire from "./wire.js";

export function token(base64: string): string {
  return Buffer.from(base64, "base64").toString("base64url");
}

export function session(id: string, state: wire.Session, causalToken: string): results.Session {
  const { auth } = state;
  return {
    id,
    namespace: state.namespace,
    attributes: mapValues(state.attributes, value),
    counters: mapValues(state.counters, Number),
    sets: mapValues(state.sets, (set) => set.members.map(member)),
    login: auth && { ...auth, authTimeMs: Number(auth.authTimeMs), csrfSecret: Buffer.from(auth.csrfSecret, "base64") },
    createdAtMs: Number(state.createdAtMs),
    lastSeenMs: Number(state.lastSeenMs),
    expiresAtMs: Number(state.expiresAtMs),
    absoluteDeadlineMs: Number(state.absoluteDeadlineMs),
    idleTimeoutMs: Number(state.idleTimeoutMs),
    rotatedAtMs: Number(state.rotatedAtMs),
    feedKey: Buffer.from(state.feedKey, "base64").toString("hex"),
    userGeneration: state.userGeneration,
    causalToken: token(causalToken),
  };
}

export function read(id: string, response: wire.GetResponse): results.ReadResult {
  const staleness = response.revocationsStaleness.map(
    ({ region, stalenessMs }) => [region, stalenessMs === undefined ? undefined : Number(stalenessMs)] as const,
  );
  return Object.assign(session(id, response.session, response.causalToken), {
    idReplaced: response.idReplaced,
    answeredAtMs: Number(response.answeredAtMs),
    revocationsStalenessMs: Object.fromEntries(staleness),
  });
}

export function update(id: string, { session: state, causalToken }: wire.UpdateResponse): results.UpdateResult {
  return { session: state && session(id, state, causalToken), causalToken: token(causalToken) };
}

export function receipt({ receipt: { regions, token: receiptToken } }: wire.ReceiptResponse): results.Receipt {
  return { complete: regions.every((region) => region.applied), regions, token: token(receiptToken) };
}

export function erasureReceipt({ receipt: progress }: wire.ErasureReceiptResponse): results.ErasureReceipt {
  return {
    stage: erasureStage(progress.stage),
    regions: progress.regions.map((region) => ({ ...region, stage: erasureStage(region.stage) })),
    erasedAtMs: Number(progress.erasedAtMs),
    token: progress.token,
  };
}

export function summary(listed: wire.SessionSummary): results.SessionSummary {
  return {
    ref: token(listed.sessionRef),
    loginAtMs: Number(listed.loginAtMs),
    createdAtMs: Number(listed.createdAtMs),
    lastSeenMs: Number(listed.lastSeenMs),
    absoluteDeadlineMs: Number(listed.absoluteDeadlineMs),
    region: listed.region,
    device: listed.device,
    level: listed.level,
  };
}

export function policy(response: wire.PolicyResponse): results.Policy {
  return {
    version: 0,
    ...mapValues(response.policy, setting),
    ...(response.tokenClaims && { tokenClaims: response.tokenClaims.attributes }),
  };
}

export function accessToken(response: wire.MintResponse): results.AccessToken {
  return {
    accessToken: response.accessToken,
    expiresAtMs: Number(response.expiresAtMs),
    causalToken: token(response.causalToken),
  };
}

/** A policy setting is a boolean, a 64-bit integer, or an enum value such as `CONSISTENCY_LOCAL_ONE`. */
function setting(encoded: string | boolean): string | number | boolean {
  if (typeof encoded !== "string") return encoded;
  return /^\d+$/.test(encoded) ? Number(encoded) : encoded.toLowerCase().split("_").slice(1).join("-");
}

function erasureStage(name: string): results.ErasureStage {
  return name.replace("ERASURE_STAGE_", "").toLowerCase().replaceAll("_", "-") as results.ErasureStage;
}

function value(encoded: wire.Value): unknown {
  if ("json" in encoded) return JSON.parse(encoded.json);
  return "text" in encoded ? encoded.text : Buffer.from(encoded.data, "base64");
}

function member(base64: string): SetMember {
  const data = Buffer.from(base64, "base64");
  return isUtf8(data) ? data.toString() : data;
}
