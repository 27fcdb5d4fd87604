//! Propagates the caller's OpenTelemetry trace context to nodes.

/// Returns the W3C `traceparent` header value for the current span, or an empty string if the span is not
/// part of a trace.
#[cfg(feature = "opentelemetry")]
pub(crate) fn current_traceparent() -> String {
    use std::collections::HashMap;

    use opentelemetry::propagation::TextMapPropagator;
    use opentelemetry_sdk::propagation::TraceContextPropagator;
    use tracing_opentelemetry::OpenTelemetrySpanExt;

    let mut carrier = HashMap::new();
    TraceContextPropagator::new().inject_context(&tracing::Span::current().context(), &mut carrier);
    carrier.remove("traceparent").unwrap_or_default()
}

/// Returns an empty `traceparent` header value, because the `opentelemetry` feature is disabled.
#[cfg(not(feature = "opentelemetry"))]
pub(crate) fn current_traceparent() -> String {
    String::new()
}
