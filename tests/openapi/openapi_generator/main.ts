import { Configuration, type ResponseError, SessionServiceApi } from "./api";

async function main(): Promise<void> {
  const settings = { basePath: process.env.SOJOURN_URL, accessToken: process.env.SOJOURN_API_KEY };
  const client = new SessionServiceApi(new Configuration(settings));
  const changes = { setAuth: { principal: "ada", level: 1 }, addCounters: { balance: "-9007199254740993" } };
  const { session, sessionId } = await client.sessionServiceCreate({
    sojournSessionV1CreateRequest: { namespace: "shop", idleTimeoutMs: "600000", changes },
  });
  const idleTimeoutMs: string = session.idleTimeoutMs;
  console.log(session.auth?.principal, session.counters.balance, idleTimeoutMs);
  const request = { namespace: "shop", sessionId };
  await client.sessionServiceRevoke({ sojournSessionV1RevokeRequest: { ...request, reason: "logout" } });
  await client
    .sessionServiceGet({ sojournSessionV1GetRequest: request })
    .catch(async (error: ResponseError) => console.log((await error.response.json()).reason));
}

void main();
