// What OpenTelemetry's instrumentation of undici records.
import assert from "node:assert/strict";
import { beforeEach, test } from "node:test";
import { UndiciInstrumentation } from "@opentelemetry/instrumentation-undici";
import { InMemorySpanExporter, NodeTracerProvider, SimpleSpanProcessor } from "@opentelemetry/sdk-trace-node";
import { OutcomeUnknownError, SessionEndedError } from "sojourn-client";
import { apiKey, urls } from "./cluster.mjs";
import { startProxy } from "./proxy.mjs";
import { connect, eu, fails, uniqueName } from "./support.mjs";

const exporter = new InMemorySpanExporter();
const provider = new NodeTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] });
provider.register();
new UndiciInstrumentation().setTracerProvider(provider);
beforeEach(() => exporter.reset());

const spansOf = (traceId) => exporter.getFinishedSpans().filter((span) => span.spanContext().traceId === traceId);
const methodOf = ({ attributes }) => attributes["url.path"].split("/").at(-1);

test("each request is a child of its caller's span, also after it has waited for a connection", async (t) => {
  const proxy = await startProxy(t, urls.eu);
  const client = connect(proxy.url, { connectionsMax: 1 });
  const visit = async (page) => {
    const { id } = await client.login(uniqueName());
    await client.get(id);
    return page.spanContext().traceId;
  };
  const tracer = provider.getTracer("test");
  for (const traceId of await Promise.all([1, 2, 3].map(() => tracer.startActiveSpan("page", visit)))) {
    assert.deepEqual(spansOf(traceId).map(methodOf), ["openapi.json", "Create", "Get"]);
    const received = proxy.requests.filter(({ headers }) => headers.traceparent.includes(traceId));
    assert.deepEqual(
      received.map(({ method }) => method),
      ["Create", "Get"],
    );
  }
});

test("no span has a session ID, a user or the API key, even after a failure", async (t) => {
  const user = uniqueName();
  const { id } = await eu.login(user);
  const garbled = await startProxy(t, urls.eu, { intercept: () => (response) => response.socket.end(`${id}\r\n\r\n`) });
  await fails(connect(garbled.url).update(id, { increment: { visits: 1 } }), OutcomeUnknownError);
  await eu.endAllSessions(user);
  await fails(eu.get(id), SessionEndedError);
  const spans = exporter.getFinishedSpans();
  const failed = spans.filter(({ attributes, events }) => attributes["error.type"] || events.length > 0);
  assert.deepEqual(failed.map(methodOf), ["Update", "Get"]);
  const text = JSON.stringify(spans.map(({ name, attributes, events, status }) => [name, attributes, events, status]));
  for (const secret of [id, user, apiKey]) assert.ok(!text.includes(secret));
});
