//! Traces that go over nodes: in and on by W3C Trace Context, spans to an OpenTelemetry collector.
//!
//! Spans have a target of their own, so that logs do without them, and without a collector none is made.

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

/// The target of all spans.
pub(super) const TARGET: &str = "sojourn_trace";

/// The header, and the name in a carrier.
const TRACEPARENT: &str = "traceparent";

/// What is longer is no `traceparent` of version 00.
const TRACEPARENT_BYTES_MAX: usize = 55;

/// Where a trace goes on: the value of a `traceparent` header.
pub type TraceParent = Arc<str>;

/// Which calls are traced.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traces {
    /// The share of calls that begin a trace if they bring none; none: there is no collector.
    begun_ratio: Option<f64>,
}

impl Traces {
    /// As a node is configured.
    #[must_use]
    pub fn new(config: &TelemetryConfig) -> Self {
        Self { begun_ratio: (!config.trace_endpoint.is_empty()).then_some(config.trace_ratio) }
    }

    /// The span of a call: in its caller's trace, or in a new one.
    #[must_use]
    pub fn of_call(self, method: &'static str, caller: &str, rng: &SharedRng) -> Span {
        let Some(ratio) = self.begun_ratio else { return Span::none() };
        if caller.is_empty() && !(ratio > 0.0 && rng.with(|rng| rng.random_bool(ratio))) {
            return Span::none();
        }
        let span = info_span!(
            target: TARGET, parent: None, "call", otel.name = method, otel.kind = "server",
            otel.status_code = Empty, error.type = Empty
        );
        join(&span, caller);
        span
    }
}

/// A part of the current call, if that is traced.
#[must_use]
pub fn part(name: &'static str) -> Span {
    if is_traced(&Span::current()) {
        info_span!(target: TARGET, "part", otel.name = name)
    } else {
        Span::none()
    }
}

/// The application of a write that a traced call made at another node.
#[must_use]
pub fn of_apply(writer: &TraceParent) -> Span {
    let span = info_span!(target: TARGET, parent: None, "apply", otel.name = "apply", otel.kind = "consumer");
    join(&span, writer);
    span
}

/// Notes why the current call has failed.
pub fn failed(reason: &str) {
    let span = Span::current();
    if is_traced(&span) {
        span.record("error.type", reason).record("otel.status_code", "ERROR");
    }
}

/// Where the trace of the current call goes on, if it is traced.
#[must_use]
pub fn current() -> Option<TraceParent> {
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
    carrier.remove(TRACEPARENT).map(Arc::from)
}

/// What came from outside, if it may be a `traceparent`.
#[must_use]
pub fn received(traceparent: &str) -> Option<TraceParent> {
    (!traceparent.is_empty() && traceparent.len() <= TRACEPARENT_BYTES_MAX).then(|| traceparent.into())
}

fn is_traced(span: &Span) -> bool {
    span.metadata().is_some_and(|metadata| metadata.target() == TARGET)
}

/// Whatever is no `traceparent` begins a trace of its own.
fn join(span: &Span, parent: &str) {
    if span.is_disabled() || parent.is_empty() {
        return;
    }
    let carrier = HashMap::from([(TRACEPARENT.to_owned(), parent.to_owned())]);
    let context = TraceContextPropagator::new().extract_with_context(&Context::new(), &carrier);
    // It fails only without a collector.
    let _ = span.set_parent(context);
}

/// Builds the OTLP exporter. Must be called on the runtime that is to send the spans.
pub(super) fn exporter(config: &TelemetryConfig, node: &str) -> Result<SdkTracerProvider, String> {
    let mut exporter = SpanExporter::builder().with_tonic().with_endpoint(&config.trace_endpoint);
    if config.trace_endpoint.to_ascii_lowercase().starts_with("https://") {
        exporter = exporter.with_tls_config(collector_tls(&config.trace_ca_file)?);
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

/// The exporter trusts no CA by default.
fn collector_tls(ca_file: &Path) -> Result<ClientTlsConfig, String> {
    if ca_file.as_os_str().is_empty() {
        return Ok(ClientTlsConfig::new().with_native_roots());
    }
    let unusable =
        |error: &dyn Display| format!("{} (telemetry.trace_ca_file): {error}", text::display_path(ca_file));
    let text = text::read_pem(ca_file).map_err(|error| unusable(&error))?;
    let mut roots = RootCertStore::empty();
    for certificate in pem::certificates(&text).map_err(|error| unusable(&error))? {
        roots.add(certificate).map_err(|error| unusable(&error))?;
    }
    Ok(ClientTlsConfig::new().trust_anchors(roots.roots))
}

pub(super) fn tracer(provider: &SdkTracerProvider) -> SdkTracer {
    provider.tracer("sojourn")
}
