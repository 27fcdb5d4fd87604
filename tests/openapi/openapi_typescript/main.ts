import createClient from "openapi-fetch";
import type { components, paths } from "./api";

// @ts-expect-error The session ID is required.
export const incomplete: components["schemas"]["sojourn.session.v1.GetRequest"] = { namespace: "shop" };

async function main(): Promise<void> {
  const headers = { Authorization: `Bearer ${process.env.SOJOURN_API_KEY}` };
  const client = createClient<paths>({ baseUrl: process.env.SOJOURN_URL, headers });
  const changes = { setAuth: { principal: "ada", level: 1 }, addCounters: { balance: "-9007199254740993" } };
  const { data, error } = await client.POST("/sojourn.session.v1.SessionService/Create", {
    body: { namespace: "shop", idleTimeoutMs: "600000", changes },
  });
  if (error) throw new Error(error.message);
  const idleTimeoutMs: string = data.session.idleTimeoutMs;
  console.log(data.session.auth?.principal, data.session.counters.balance, idleTimeoutMs);
  const body = { namespace: "shop", sessionId: data.sessionId };
  await client.POST("/sojourn.session.v1.SessionService/Revoke", { body: { ...body, reason: "logout" } });
  console.log((await client.POST("/sojourn.session.v1.SessionService/Get", { body })).error?.reason);
}

void main();
