"""Needs OpenTelemetry's instrumentations of urllib3 and aiohttp."""

import os

import pytest
from opentelemetry.instrumentation.aiohttp_client import AioHttpClientInstrumentor
from opentelemetry.instrumentation.urllib3 import URLLib3Instrumentor
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter


@pytest.fixture
def spans():
    exporter = InMemorySpanExporter()
    provider = TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    instrumentors = [URLLib3Instrumentor(), AioHttpClientInstrumentor()]
    for instrumentor in instrumentors:
        instrumentor.instrument(tracer_provider=provider)
    yield exporter.get_finished_spans
    for instrumentor in instrumentors:
        instrumentor.uninstrument()


def test_each_attempt_is_a_span_that_the_node_continues_and_has_no_secret(spans, connect, proxy):
    client = connect(proxy.url)
    session = client.create()
    proxy.faults = ["drop"]
    client.get(session.id)
    sent = [request.headers["traceparent"].split("-")[2] for request in proxy.requests]
    assert [f"{span.context.span_id:016x}" for span in spans()] == sent
    assert len(sent) == 3
    exported = "".join(span.to_json() for span in spans())
    assert "SessionService/Get" in exported
    assert session.id not in exported
    assert os.environ["SOJOURN_API_KEY"] not in exported
