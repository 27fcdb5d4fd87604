import { CausalMemory, sessionKey } from "./causal-memory.js";
import type { Config } from "./config.js";
import * as decode from "./decode.js";
import * as encode from "./encode.js";
import { PartialWriteError, UsageError } from "./errors.js";
import type { CausalOptions } from "./options.js";
import { type Request, Transport } from "./transport.js";
import type * as wire from "./wire.js";

export type Call = Pick<
  Request,
  "path" | "effect" | "message" | "retryLookup" | "onStale" | "marksAttempts" | "generatesId"
> &
  encode.Delivery &
  CausalOptions & {
    /** The session ID in the message, for routing. */
    sessionId?: string;
  };

/** Adds the namespace to requests, and carries causal tokens from each response to the session's next request. */
export class Rpc {
  readonly #namespace: string;
  readonly #transport: Transport;
  readonly #causalMemory: CausalMemory;

  constructor(config: Config) {
    this.#namespace = config.namespace;
    this.#transport = new Transport(config);
    this.#causalMemory = new CausalMemory(config.causalSessionsMax);
  }

  /** Sends a request that belongs to no namespace. */
  async global<Response>(call: Call): Promise<Response> {
    return this.#send(call, {}, call.causalToken, undefined);
  }

  /** `placement` applies if the call names no session. */
  async inNamespace<Response>(call: Call, placement?: "any-node"): Promise<Response> {
    const { sessionId, causalToken } = call;
    const namespace = call.namespace ?? this.#namespace;
    return this.#send(
      call,
      { namespace },
      causalToken,
      typeof sessionId === "string" ? { namespace, sessionId } : placement,
    );
  }

  async createSession(call: Call): Promise<wire.CreateResponse> {
    const response = await this.inNamespace<wire.CreateResponse>(call, "any-node");
    this.#causalMemory.set(
      sessionKey(call.namespace ?? this.#namespace, response.sessionId),
      decode.token(response.causalToken),
    );
    return response;
  }

  async onSession<Response extends wire.CausalResponse>(sessionId: string, call: Call): Promise<Response> {
    if (typeof sessionId !== "string") throw new UsageError("the session ID must be a string");
    const namespace = call.namespace ?? this.#namespace;
    const key = sessionKey(namespace, sessionId);
    const remembered = this.#causalMemory.get(key);
    try {
      const address = { namespace, sessionId };
      const response = await this.#send<Response>(call, address, call.causalToken ?? remembered, address);
      // A slow read must not replace the token of a write that completed in the meantime.
      if (call.effect !== "read" || this.#causalMemory.get(key) === remembered) {
        this.#causalMemory.set(key, decode.token(response.causalToken));
      }
      return response;
    } catch (error) {
      if (error instanceof PartialWriteError && error.causalToken) {
        this.#causalMemory.set(key, error.causalToken);
      }
      throw error;
    }
  }

  close(): void {
    this.#transport.close();
  }

  #send<Response>(
    call: Call,
    address: object,
    causalToken: string | undefined,
    placement: Request["placement"],
  ): Promise<Response> {
    // On hot paths, `Object.assign` is much faster than a spread that is followed by more properties.
    const request: Request = Object.assign({}, call);
    const isIgnored = causalToken !== undefined && call.allowStale && !encode.isToken(causalToken);
    if (isIgnored) call.onStale?.();
    request.causalToken = causalToken === undefined || isIgnored ? undefined : encode.token("causalToken", causalToken);
    request.placement = call.isPinned ? undefined : placement;
    request.message = (token, keyPrefix) => Object.assign({}, address, call.message(token, keyPrefix));
    return this.#transport.call(request) as Promise<Response>;
  }
}
