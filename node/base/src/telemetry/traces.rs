//! Distributed tracing. Trace context is propagated in the W3C Trace Context format, and spans are exported
//! to an OpenTelemetry collector.
//!
//! Spans use a dedicated `tracing` target, which keeps them out of the logs. No spans are recorded unless a
//! collector is configured.

use std::collections::HashMap;
use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;

use opentelemetry::Context;
use opentelemetry::propagation::TextMapPropagator;
use opentelemetry::trace::{TraceContextExt, TracerProvider};
use opentelemetry_otlp::{SpanExporter, WithExportConfig, WithTonicConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{SdkTracer, SdkTracerProvider};
use rustls::RootCertStore;
use sojourn_files::{pem, text};
use tonic::transport::ClientTlsConfig;
use tracing::field::Empty;
use tracing::{Span, info_span};
use tracing_opentelemetry::OpenTelemetrySpanExt;

use super::TelemetryConfig;
use crate::env::{Rng, SharedRng};

#[doc(hidden)]
pub use crate::compat::telemetry_traces::*;

/// The `tracing` target of all exported spans.
pub(super) const EXPORTED_SPAN_TRACING_TARGET: &str = "sojourn_trace";

/// The name of the W3C header that carries the trace context.
const TRACEPARENT_HEADER: &str = "traceparent";

/// The maximum length of a W3C `traceparent` header value, in bytes. It is the length that version 00 of the
/// format defines.
const TRACEPARENT_BYTES_MAX: usize = 55;

/// The value of a W3C `traceparent` header, which identifies the parent span of a remote operation.
pub type TraceParent = Arc<str>;

/// Decides which requests are traced, and creates their spans.
#[derive(Clone, Copy, Debug, Default)]
pub struct TraceSampler {
    /// The probability that a request without a `traceparent` header starts a new trace. `None` if tracing is
    /// disabled, because no collector is configured.
    sample_ratio: Option<f64>,
}

impl TraceSampler {
    /// Creates the trace sampler from the node's telemetry settings.
    #[must_use]
    pub fn new(config: &TelemetryConfig) -> Self {
        Self { sample_ratio: (!config.trace_endpoint.is_empty()).then_some(config.trace_ratio) }
    }

    /// Creates the server span for a request. If the request has a `traceparent`, the span continues that
    /// trace. Otherwise, a sampled fraction of requests start a new trace, and the rest get a disabled span.
    #[must_use]
    pub fn create_request_span(self, method: &'static str, traceparent: &str, rng: &SharedRng) -> Span {
        let Some(ratio) = self.sample_ratio else { return Span::none() };
        if traceparent.is_empty() && !(ratio > 0.0 && rng.with(|rng| rng.random_bool(ratio))) {
            return Span::none();
        }
        let span = info_span!(
            target: EXPORTED_SPAN_TRACING_TARGET, parent: None, "call", otel.name = method, otel.kind = "server",
            otel.status_code = Empty, error.type = Empty
        );
        set_remote_parent(&span, traceparent);
        span
    }
}

/// Creates a child span of the current request. Returns a disabled span if the request is not traced.
#[must_use]
pub fn child_span(name: &'static str) -> Span {
    if is_traced(&Span::current()) {
        info_span!(target: EXPORTED_SPAN_TRACING_TARGET, "part", otel.name = name)
    } else {
        Span::none()
    }
}

/// Creates a span for applying a write that another node replicated to this node. The span joins the trace of
/// the original client request, which `writer` identifies.
#[must_use]
pub fn replicated_write_span(writer: &TraceParent) -> Span {
    let span = info_span!(target: EXPORTED_SPAN_TRACING_TARGET, parent: None, "apply", otel.name = "apply", otel.kind = "consumer");
    set_remote_parent(&span, writer);
    span
}

/// Marks the current request's span as failed with `reason`, if the request is traced.
pub fn mark_current_span_failed(reason: &str) {
    let span = Span::current();
    if is_traced(&span) {
        span.record("error.type", reason).record("otel.status_code", "ERROR");
    }
}

/// Returns the `traceparent` value to send to other nodes, or `None` if the current request is not traced.
#[must_use]
pub fn current_traceparent() -> Option<TraceParent> {
    let span = Span::current();
    if !is_traced(&span) {
        return None;
    }
    let context = span.context();
    if !context.span().span_context().is_sampled() {
        return None;
    }
    let mut carrier = HashMap::new();
    TraceContextPropagator::new().inject_context(&context, &mut carrier);
    carrier.remove(TRACEPARENT_HEADER).map(Arc::from)
}

/// Wraps a W3C `traceparent` header value from a peer in a `TraceParent`, without checking its syntax.
/// Returns `None` if the value is empty or too long.
#[must_use]
pub fn traceparent_from_peer(traceparent: &str) -> Option<TraceParent> {
    (!traceparent.is_empty() && traceparent.len() <= TRACEPARENT_BYTES_MAX).then(|| traceparent.into())
}

fn is_traced(span: &Span) -> bool {
    span.metadata().is_some_and(|metadata| metadata.target() == EXPORTED_SPAN_TRACING_TARGET)
}

/// Sets the parent of `span` from a `traceparent` value. With an empty or malformed value, the span starts a
/// new trace.
fn set_remote_parent(span: &Span, parent: &str) {
    if span.is_disabled() || parent.is_empty() {
        return;
    }
    let carrier = HashMap::from([(TRACEPARENT_HEADER.to_owned(), parent.to_owned())]);
    let context = TraceContextPropagator::new().extract_with_context(&Context::new(), &carrier);
    // This fails only if no collector is configured.
    let _ = span.set_parent(context);
}

/// Builds a tracer provider that exports spans over OTLP. Must be called on the runtime that will send the
/// spans.
pub(super) fn build_tracer_provider(
    config: &TelemetryConfig,
    node: &str,
) -> Result<SdkTracerProvider, String> {
    let mut exporter = SpanExporter::builder().with_tonic().with_endpoint(&config.trace_endpoint);
    if config.trace_endpoint.to_ascii_lowercase().starts_with("https://") {
        exporter = exporter.with_tls_config(collector_tls_config(&config.trace_ca_file)?);
    }
    let exporter = exporter
        .build()
        .map_err(|error| format!("telemetry.trace_endpoint is {:?}: {error}", config.trace_endpoint))?;
    let resource = Resource::builder()
        .with_service_name("sojournd")
        .with_attribute(opentelemetry::KeyValue::new("service.instance.id", node.to_owned()))
        .with_attribute(opentelemetry::KeyValue::new("service.version", env!("CARGO_PKG_VERSION")))
        .build();
    Ok(SdkTracerProvider::builder().with_batch_exporter(exporter).with_resource(resource).build())
}

/// Builds the TLS configuration for the collector. It trusts the CAs in `ca_file`, or the system's root
/// certificates if the path is empty.
fn collector_tls_config(ca_file: &Path) -> Result<ClientTlsConfig, String> {
    if ca_file.as_os_str().is_empty() {
        // The exporter trusts no CA by default, so the system's roots must be enabled explicitly.
        return Ok(ClientTlsConfig::new().with_native_roots());
    }
    let ca_file_error =
        |error: &dyn Display| format!("{} (telemetry.trace_ca_file): {error}", text::display_path(ca_file));
    let text = text::read_pem(ca_file).map_err(|error| ca_file_error(&error))?;
    let mut roots = RootCertStore::empty();
    for certificate in pem::parse_certificates(&text).map_err(|error| ca_file_error(&error))? {
        roots.add(certificate).map_err(|error| ca_file_error(&error))?;
    }
    Ok(ClientTlsConfig::new().trust_anchors(roots.roots))
}

pub(super) fn build_tracer(provider: &SdkTracerProvider) -> SdkTracer {
    provider.tracer("sojourn")
}
