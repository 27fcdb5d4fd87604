import {
  ADOPTIONS,
  createCall,
  DIRECTORY,
  ERASURES,
  logoutWrite,
  plainRead,
  receiptRead,
  SESSIONS,
  sessionWrite,
  TOKENS,
  tokenCall,
} from "./calls.js";
import { type ClientOptions, resolveConfig } from "./config.js";
import * as decode from "./decode.js";
import * as encode from "./encode.js";
import { errorFromWire } from "./error-mapping.js";
import type { SojournError } from "./errors.js";
import { prepareToKeep } from "./keep-hooks.js";
import { renewOrEnd } from "./login.js";
import type * as options from "./options.js";
import { sendLogout } from "./request-scope.js";
import type * as results from "./results.js";
import { type Call, Rpc } from "./rpc.js";
import type * as wire from "./wire.js";

/** A client for the session, directory and token services. Create one per process, and share it. */
export class Sojourn {
  readonly #rpc: Rpc;

  /** Validates the options. Connections are opened on demand. */
  constructor(given: ClientOptions = {}) {
    this.#rpc = new Rpc(resolveConfig(given));
  }

  /** Creates a session. Keep its `id`, which cannot be retrieved later. */
  async create(given: options.CreateOptions = {}): Promise<results.Session> {
    return this.#create(createCall(given));
  }

  /** Logs a user in under a new session ID. The ID in `replaces` stops working. */
  async login(login: string | options.Login, given: options.LoginOptions = {}): Promise<results.Session> {
    const { replaces, ...rest } = given;
    const details = typeof login === "string" ? { principal: login } : login;
    // This validates the options before the previous session is changed.
    const call = createCall({ ...rest, login: details });
    if (replaces === undefined) return this.#create(call);
    return (await renewOrEnd(this, details, { ...rest, replaces })) ?? this.#create(call);
  }

  /** Reads a session, or fails with `SessionEndedError`. It extends the idle timeout only with `touch`. */
  async get(id: string, given: options.GetOptions = {}): Promise<results.ReadResult> {
    const { touch, causalToken, allowStale, retryLookup, onStale, ...rest } = given;
    const read = encode.read(rest);
    const response = await this.#rpc.onSession<wire.GetResponse>(id, {
      path: `${SESSIONS}/Get`,
      effect: "read",
      message: (token) => ({ options: { touch, causalToken: token, ...read.options } }),
      causalToken,
      allowStale,
      retryLookup,
      onStale,
      ...read.delivery,
    });
    return decode.read(id, response);
  }

  /** Reads up to 256 sessions. Returns a session or an error for each ID. Remembered causal tokens do not apply. */
  async batchGet(
    ids: readonly string[],
    given: options.BatchGetOptions = {},
  ): Promise<(results.ReadResult | SojournError)[]> {
    const { causalToken, ...rest } = given;
    const read = encode.read(rest);
    const response = await this.#rpc.inNamespace<wire.BatchGetResponse>({
      path: `${SESSIONS}/BatchGet`,
      effect: "read",
      message: (token) => ({ sessionIds: ids, options: { ...read.options, causalToken: token } }),
      causalToken,
      ...read.delivery,
    });
    return response.results.map((result, index) =>
      "found" in result ? decode.read(ids[index] as string, result.found) : errorFromWire(result.error),
    );
  }

  /** Applies changes atomically. It never recreates a session that has ended. */
  async update(id: string, given: options.UpdateOptions): Promise<results.UpdateResult> {
    const { changes, effect, rest } = encode.changes(given);
    const { touch, returnSession, expect = {}, idleTimeoutMs, exactDeadline, ...write } = rest;
    const expectedHere = encode.expectations(expect);
    const fields = { changes, touch, returnSession, expectedHere, idleTimeoutMs, exactDeadline };
    // A repeat would fail its own condition, although the write was applied.
    const changesExpected = Object.keys(expect).some(
      (name) => Object.hasOwn(given.set ?? {}, name) || given.remove?.includes(name),
    );
    const call = sessionWrite("Update", changesExpected ? "non-idempotent" : effect, fields, write);
    return decode.update(id, await this.#rpc.onSession<wire.UpdateResponse>(id, call));
  }

  /** Extends the idle timeout. */
  async touch(id: string, given: options.TouchOptions = {}): Promise<results.TouchResult> {
    const { idleTimeoutMs, exactDeadline, ...write } = given;
    const call = sessionWrite("Touch", "idempotent", { idleTimeoutMs, exactDeadline }, write);
    const response = await this.#rpc.onSession<wire.TouchResponse>(id, call);
    return { expiresAtMs: Number(response.expiresAtMs), causalToken: decode.token(response.causalToken) };
  }

  /** Gives a session a new ID, and applies changes in the same write. */
  async rotate(id: string, given: options.RotateOptions = {}): Promise<results.RotateResult> {
    const { changes, effect, rest } = encode.changes(given);
    const { graceMs, touch, returnSession, endIfReplaced, ...write } = rest;
    const call = sessionWrite("Rotate", effect, { changes, graceMs, touch, returnSession, endIfReplaced }, write);
    const response = await this.#rpc.onSession<wire.RotateResponse>(id, call);
    return { id: response.sessionId, ...decode.update(response.sessionId, response) };
  }

  /** Ends a session permanently, in every region. Revoking it twice is not an error. */
  async revoke(id: string, given: options.RevokeOptions = {}): Promise<results.RevokeResult> {
    const { reason = "logout", ...rest } = given;
    // The message has no causal token: a revocation wins over all writes, so it need not wait for any.
    const call = logoutWrite(`${SESSIONS}/Revoke`, "idempotent", { reason }, rest);
    const response = await this.#rpc.onSession<wire.RevokeResponse>(id, call);
    return {
      revokedAtMs: Number(response.revokedAtMs),
      reason: response.reason,
      receipt: decode.receipt(response),
      causalToken: decode.token(response.causalToken),
    };
  }

  /** Reports which regions have applied a `revoke`. `token` is from its receipt. */
  async receipt(
    id: string,
    token: string,
    given: options.RequestOptions & options.WaitOptions = {},
  ): Promise<results.Receipt> {
    const call = receiptRead(SESSIONS, { sessionId: id }, token, given);
    return decode.receipt(await this.#rpc.inNamespace({ ...call, sessionId: id }));
  }

  /** Lists a user's sessions, newest login first. */
  async listSessions(principal: string, given: options.RequestOptions = {}): Promise<results.SessionSummary[]> {
    const call = plainRead(`${DIRECTORY}/ListSessions`, { principal }, given);
    const { sessions } = await this.#rpc.inNamespace<{ sessions: wire.SessionSummary[] }>(call);
    return sessions.map(decode.summary);
  }

  /** Revokes one of a user's sessions by its `ref` from `listSessions`. */
  async endSession(principal: string, ref: string, given: options.RevokeOptions = {}): Promise<results.Receipt> {
    const { reason = "logout", ...rest } = given;
    const fields = { principal, sessionRef: encode.token("ref", ref), reason };
    const call = logoutWrite(`${DIRECTORY}/EndSession`, "idempotent", fields, rest);
    return decode.receipt(await this.#rpc.inNamespace(call));
  }

  /** Global logout: revokes all of a user's sessions in every region. */
  async endAllSessions(
    principal: string,
    given: options.EndAllSessionsOptions = {},
  ): Promise<results.EndAllSessionsResult> {
    const { keep, ...rest } = given;
    const response = await sendLogout({ principal, keep }, async (id) => {
      const fields = { principal, keepSessionId: id, ...(id && (await prepareToKeep(this, id, principal))) };
      const call = logoutWrite(`${DIRECTORY}/EndAllSessions`, "non-idempotent", fields, rest);
      return this.#rpc.inNamespace<wire.EndAllSessionsResponse>(call);
    });
    return { ...decode.receipt(response), sessionsEnded: response.sessionsEnded };
  }

  /** Revokes every session in the namespace. */
  async endNamespace(given: options.WriteOptions & options.WaitOptions = {}): Promise<results.Receipt> {
    const call = logoutWrite(`${DIRECTORY}/EndNamespace`, "non-idempotent", {}, given);
    return sendLogout({}, async () => decode.receipt(await this.#rpc.inNamespace(call)));
  }

  /** Reports which regions have applied an `endSession`, `endAllSessions` or `endNamespace`. */
  async logoutReceipt(
    token: string,
    given: options.RequestOptions & options.WaitOptions = {},
  ): Promise<results.Receipt> {
    return decode.receipt(await this.#rpc.global(receiptRead(DIRECTORY, {}, token, given)));
  }

  /** Logs a user out globally, and starts to remove their name, devices and session content from every node. */
  async erasePrincipal(principal: string, given: options.WriteOptions = {}): Promise<results.ErasureResult> {
    const write = encode.write(given);
    const call: Call = {
      path: `${ERASURES}/ErasePrincipal`,
      effect: "non-idempotent",
      message: () => ({ principal, options: write.options }),
      ...write.delivery,
    };
    const response = await sendLogout({ principal }, () => this.#rpc.inNamespace<wire.ErasePrincipalResponse>(call));
    return { ...decode.erasureReceipt(response), sessionsEnded: response.sessionsEnded };
  }

  /** Reports how far an `erasePrincipal` has progressed in each region. It does not wait. */
  async erasureReceipt(token: string, given: options.RequestOptions = {}): Promise<results.ErasureReceipt> {
    const call = plainRead(`${ERASURES}/GetErasureReceipt`, { token }, given);
    return decode.erasureReceipt(await this.#rpc.inNamespace(call));
  }

  /** Returns proof that a login in a previous store follows the logouts known now. `principal` is "" for a visitor. */
  async issueLoginProof(principal: string, given: options.RequestOptions = {}): Promise<string> {
    const call = plainRead(`${ADOPTIONS}/IssueLoginProof`, { principal }, given);
    return (await this.#rpc.inNamespace<{ loginProof: string }>(call)).loginProof;
  }

  /**
   * Fails with `SessionEndedError` if a session of a previous store has ended. Call it if `get` does not find the ID.
   * Returns the proof for a new ID that continues the same login.
   */
  async checkPreviousSession(id: string, given: options.CheckPreviousSessionOptions = {}): Promise<string> {
    const { set, login, loginProof, ...rest } = given;
    const message = { sessionId: id, changes: encode.changes({ set, login }).changes, loginProof };
    const call = plainRead(`${ADOPTIONS}/CheckPreviousSession`, message, rest);
    return (await this.#rpc.inNamespace<{ renewalProof: string }>({ ...call, sessionId: id })).renewalProof;
  }

  /** Returns the namespace's policy. */
  async getPolicy(given: options.RequestOptions = {}): Promise<results.Policy> {
    return decode.policy(await this.#rpc.inNamespace(plainRead(`${DIRECTORY}/GetPolicy`, {}, given)));
  }

  /** Replaces the namespace's whole policy. */
  async setPolicy(settings: options.PolicySettings, given: options.SetPolicyOptions = {}): Promise<results.Policy> {
    const { preset, ...rest } = given;
    const write = encode.write(rest);
    const response = await this.#rpc.inNamespace<wire.PolicyResponse>({
      path: `${DIRECTORY}/SetPolicy`,
      effect: "non-idempotent",
      message: () => ({ preset, ...encode.policy(settings), options: write.options }),
      ...write.delivery,
    });
    return decode.policy(response);
  }

  /** Yields every namespace that has a policy. Pages are fetched on demand, each with its own deadline. */
  async *listPolicies(
    given: options.RequestOptions = {},
  ): AsyncGenerator<{ namespace: string; policy: results.Policy }> {
    let pageToken = "";
    do {
      const call = plainRead(`${DIRECTORY}/ListPolicies`, { pageToken }, given);
      const page = await this.#rpc.global<wire.ListPoliciesResponse>(call);
      for (const entry of page.policies) yield { namespace: entry.namespace, policy: decode.policy(entry) };
      pageToken = page.nextPageToken;
    } while (pageToken);
  }

  /** Issues an access token for a session that has a login. */
  async mint(id: string, given: options.TokenOptions): Promise<results.AccessToken> {
    return decode.accessToken(await this.#rpc.onSession(id, tokenCall("Mint", "read", {}, given)));
  }

  /** Issues an access token, extends the idle timeout and rotates the session ID. */
  async refresh(id: string, given: options.RefreshOptions): Promise<results.RefreshResult> {
    const { idempotencyKey, ...rest } = given;
    const call = tokenCall("Refresh", "idempotent", { idempotencyKey: encode.idempotencyKey(idempotencyKey) }, rest);
    const response = await this.#rpc.onSession<wire.MintResponse>(id, call);
    return { id: response.sessionId, ...decode.accessToken(response) };
  }

  /** Reports whether an access token is valid and its session is still live. */
  async introspect(accessToken: string, given: options.RequestOptions = {}): Promise<results.Introspection> {
    const call = plainRead(`${TOKENS}/Introspect`, { accessToken }, given);
    const { active, claims } = await this.#rpc.inNamespace<{ active: boolean; claims: string }>(call);
    return active ? { active, claims: JSON.parse(claims) } : { active };
  }

  /** Returns the public keys that verify access tokens. */
  async getKeys(given: options.RequestOptions = {}): Promise<results.KeySet> {
    const { jwks } = await this.#rpc.global<{ jwks: string }>(plainRead(`${TOKENS}/GetKeys`, {}, given));
    return JSON.parse(jwks);
  }

  /** Closes all connections, and fails requests in flight. Idle connections do not keep the process alive. */
  close(): void {
    this.#rpc.close();
  }

  async #create(call: Call): Promise<results.Session> {
    const { sessionId, session, causalToken } = await this.#rpc.createSession(call);
    return decode.session(sessionId, session, causalToken);
  }
}
