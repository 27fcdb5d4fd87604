//! Deprecated names from earlier releases. Each public module re-exports its namesake here.

#![allow(deprecated, reason = "deprecated items refer to each other")]

pub(crate) mod env {
    use crate::env::ClockReading;

    #[deprecated(note = "renamed to `ClockReading`")]
    #[doc(hidden)]
    pub type Now = ClockReading;

    impl ClockReading {
        #[deprecated(note = "renamed to `wall_minus_monotonic_ms`")]
        #[doc(hidden)]
        pub fn wall_less_monotonic_ms(&self) -> i64 {
            self.wall_minus_monotonic_ms()
        }
    }
}

pub(crate) mod security {
    use std::sync::Arc;
    use std::time::Duration;

    use futures::future::BoxFuture;
    use rustls::pki_types::CertificateDer;
    use tokio::sync::Notify;

    use crate::env::Clock;
    use crate::security::{
        CERTIFICATE_EXPIRY_WARNING_DAYS, NodeTls, PasswordFile, PeerIdentity, SessionIdKeys, TlsFiles,
        extract_password,
    };

    #[deprecated(note = "renamed to `SessionIdKeys`")]
    #[doc(hidden)]
    pub type IdKeys = SessionIdKeys;

    #[deprecated(note = "renamed to `CERTIFICATE_EXPIRY_WARNING_DAYS`")]
    #[doc(hidden)]
    pub const WARNING_DAYS: u64 = CERTIFICATE_EXPIRY_WARNING_DAYS;

    #[deprecated(note = "`run` reloads certificates; elsewhere, use `NodeTls::replace_certificates`")]
    #[doc(hidden)]
    pub struct Renewal {
        pub files: TlsFiles,
        pub own: PeerIdentity,
        pub tls: NodeTls,
        pub clock: Arc<dyn Clock>,
        pub asked: Arc<Notify>,
    }

    #[deprecated(note = "renamed to `extract_password`")]
    #[doc(hidden)]
    pub fn password_in(text: &str) -> &str {
        extract_password(text)
    }

    #[deprecated(note = "use `PasswordFile`")]
    #[doc(hidden)]
    pub fn read_password(file: &std::path::Path, setting: &str) -> Result<String, String> {
        let file = PasswordFile { path: file.to_owned(), setting_name: setting.to_owned() };
        file.read_password_with(str::to_owned).map(|(password, _)| password)
    }

    impl NodeTls {
        #[deprecated(note = "use `verify_and_watch_for_revocation`")]
        #[doc(hidden)]
        pub fn revocation(&self, chain: Vec<CertificateDer<'static>>) -> Option<BoxFuture<'static, ()>> {
            // Callers take `None` to mean that the chain is never revoked, so an untrusted chain needs a future.
            Some(self.verify_and_watch_for_revocation(chain).unwrap_or_else(|| Box::pin(async {})))
        }
    }

    impl Renewal {
        /// Reloads the certificates every 10 seconds, and whenever `asked` is notified.
        pub async fn run(self) {
            let mut warned_at_days_left = None;
            loop {
                let days_left = self.tls.days_until_certificate_expiry();
                let expires_soon = self.clock.wall_ms() >= self.tls.certificate_expiry().warning_at_ms();
                if expires_soon && warned_at_days_left != Some(days_left) {
                    warned_at_days_left = Some(days_left);
                    crate::warn!(days_left, "this node's certificate expires soon; renew it");
                }
                let _ = tokio::time::timeout(Duration::from_secs(10), self.asked.notified()).await;
                match NodeTls::load(&self.files, &self.tls.cluster_id, &self.own, self.clock.clone()) {
                    Ok(renewed) => self.tls.replace_certificates(&renewed),
                    Err(error) => crate::warn!(%error, "cannot reload the TLS files"),
                }
            }
        }
    }

    impl SessionIdKeys {
        #[deprecated(note = "renamed to `session_id_hash_secrets`")]
        #[doc(hidden)]
        pub fn session_secrets(&self) -> ([u8; 32], Vec<[u8; 32]>) {
            self.session_id_hash_secrets()
        }

        #[deprecated(note = "renamed to `access_token_signing_secrets`")]
        #[doc(hidden)]
        pub fn token_secrets(&self) -> Vec<(String, [u8; 32])> {
            self.access_token_signing_secrets()
        }
    }
}

pub(crate) mod security_identity {
    use crate::security::identity::{IDENTITY_NAME_BYTES_MAX, is_valid_name};
    use crate::security::{IdentityError, PeerIdentity};

    #[deprecated(note = "renamed to `IDENTITY_NAME_BYTES_MAX`")]
    #[doc(hidden)]
    pub const NAME_BYTES_MAX: usize = IDENTITY_NAME_BYTES_MAX;

    #[deprecated(note = "renamed to `is_valid_name`")]
    #[doc(hidden)]
    pub fn valid_name(name: &str) -> bool {
        is_valid_name(name)
    }

    impl PeerIdentity {
        #[deprecated(note = "renamed to `cluster_and_identity_from_certificate`")]
        #[doc(hidden)]
        pub fn read(der: &[u8]) -> Result<(String, Self), IdentityError> {
            Self::cluster_and_identity_from_certificate(der)
        }
    }
}

pub(crate) mod security_keys {
    use crate::security::ClusterKey;

    impl ClusterKey {
        #[deprecated(note = "renamed to `session_id_hash_secret`")]
        #[doc(hidden)]
        pub fn session_secret(&self) -> [u8; 32] {
            self.session_id_hash_secret()
        }

        #[deprecated(note = "renamed to `access_token_signing_secret`")]
        #[doc(hidden)]
        pub fn token_secret(&self) -> [u8; 32] {
            self.access_token_signing_secret()
        }
    }
}

pub(crate) mod security_tls {
    use std::sync::Arc;

    use rustls::{ClientConfig, ServerConfig};

    use crate::security::NodeTls;

    #[doc(hidden)]
    pub use crate::security::WARNING_DAYS;

    impl NodeTls {
        #[deprecated(note = "renamed to `client_config`")]
        #[doc(hidden)]
        pub fn client(&self) -> Arc<ClientConfig> {
            self.client_config()
        }

        #[deprecated(note = "renamed to `days_until_certificate_expiry`")]
        #[doc(hidden)]
        pub fn days_left(&self) -> u64 {
            self.days_until_certificate_expiry()
        }

        #[deprecated(note = "renamed to `certificate_expires_at_ms`")]
        #[doc(hidden)]
        pub fn expires_at_ms(&self) -> u64 {
            self.certificate_expires_at_ms()
        }

        #[deprecated(note = "renamed to `certificate_problems`")]
        #[doc(hidden)]
        pub fn problems(&self, host: &str) -> Vec<String> {
            self.certificate_problems(host)
        }

        #[deprecated(note = "renamed to `replace_certificates`")]
        #[doc(hidden)]
        pub fn renew(&self, renewed: &Self) {
            self.replace_certificates(renewed)
        }

        #[deprecated(note = "renamed to `server_config`")]
        #[doc(hidden)]
        pub fn server(&self) -> Arc<ServerConfig> {
            self.server_config()
        }

        #[deprecated(note = "renamed to `server_config_without_client_auth`")]
        #[doc(hidden)]
        pub fn server_for_anyone(&self) -> Arc<ServerConfig> {
            self.server_config_without_client_auth()
        }
    }
}

pub(crate) mod status {
    use sojourn_proto::session::v1 as pb;
    use tonic::Status;

    use crate::status::{ERROR_INFO_DOMAIN, Failure, to_grpc_status};

    #[deprecated(note = "renamed to `ERROR_INFO_DOMAIN`")]
    #[doc(hidden)]
    pub const DOMAIN: &str = ERROR_INFO_DOMAIN;

    #[deprecated(note = "renamed to `to_grpc_status`")]
    #[doc(hidden)]
    pub fn status(error: pb::Error) -> Status {
        to_grpc_status(error)
    }

    impl Failure {
        #[deprecated(note = "renamed to `guarantees_no_effect`")]
        #[doc(hidden)]
        pub fn changed_nothing(&self) -> bool {
            self.guarantees_no_effect()
        }

        #[deprecated(note = "renamed to `metadata_value`")]
        #[doc(hidden)]
        pub fn fact(&self, name: &str) -> Option<&str> {
            self.metadata_value(name)
        }

        #[deprecated(note = "renamed to `invalid_field`")]
        #[doc(hidden)]
        pub fn field(field: &str, allowed: &str) -> Self {
            Self::invalid_field(field, allowed)
        }

        #[deprecated(note = "renamed to `session_partially_replicated`")]
        #[doc(hidden)]
        pub fn incomplete() -> Self {
            Self::session_partially_replicated()
        }

        #[deprecated(note = "renamed to `session_rotated`")]
        #[doc(hidden)]
        pub fn rotated(at_ms: u64) -> Self {
            Self::session_rotated(at_ms)
        }

        #[deprecated(note = "renamed to `with_metadata`")]
        #[doc(hidden)]
        pub fn with(self, key: &str, value: impl ToString) -> Self {
            self.with_metadata(key, value)
        }

        #[deprecated(note = "renamed to `with_new_session_id`")]
        #[doc(hidden)]
        pub fn with_new_id(self, session_id: &str) -> Self {
            self.with_new_session_id(session_id)
        }
    }
}

pub(crate) mod telemetry {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use crate::telemetry::{
        HistogramSnapshot, LATENCY_BUCKET_BOUNDS_US, LatencyHistograms, LogEvent, LogEventBuffer,
        LoggingHandle, RequestCounters, RequestMethod, TelemetryConfig, TraceSampler, WriteDiscardReason,
        available_cpu_cores, default_record_cache_bytes,
    };

    #[deprecated(note = "renamed to `RequestCounters`")]
    #[doc(hidden)]
    pub type Counters = RequestCounters;

    #[deprecated(note = "renamed to `LatencyHistograms`")]
    #[doc(hidden)]
    pub type Durations = LatencyHistograms;

    #[deprecated(note = "renamed to `LogEventBuffer`")]
    #[doc(hidden)]
    pub type LogEvents = LogEventBuffer;

    #[deprecated(note = "renamed to `LoggingHandle`")]
    #[doc(hidden)]
    pub type Logs = LoggingHandle;

    #[deprecated(note = "renamed to `RequestMethod`")]
    #[doc(hidden)]
    pub type Method = RequestMethod;

    #[deprecated(note = "renamed to `HistogramSnapshot`")]
    #[doc(hidden)]
    pub type Observed = HistogramSnapshot;

    #[deprecated(note = "renamed to `TraceSampler`")]
    #[doc(hidden)]
    pub type Traces = TraceSampler;

    #[deprecated(note = "renamed to `LATENCY_BUCKET_BOUNDS_US`")]
    #[doc(hidden)]
    pub const BOUNDS_US: [u64; 15] = LATENCY_BUCKET_BOUNDS_US;

    #[deprecated(note = "renamed to `available_cpu_cores`")]
    #[doc(hidden)]
    pub fn cores() -> u32 {
        available_cpu_cores()
    }

    /// Starts logging to standard error, without exporting traces.
    ///
    /// # Errors
    /// Returns a message if the log filter is invalid.
    #[deprecated(note = "use `Logs::start`")]
    #[doc(hidden)]
    pub fn init_logs(config: &TelemetryConfig) -> Result<(), String> {
        let config = TelemetryConfig { trace_endpoint: String::new(), ..config.clone() };
        LoggingHandle::start(&config, "", Arc::new(crate::env::SystemClock::new())).map(drop)
    }

    #[deprecated(note = "renamed to `default_record_cache_bytes`")]
    #[doc(hidden)]
    pub fn record_bytes() -> usize {
        default_record_cache_bytes()
    }

    impl LatencyHistograms {
        #[deprecated(note = "renamed to `snapshots`")]
        #[doc(hidden)]
        pub fn observed(&self) -> Vec<HistogramSnapshot> {
            self.snapshots()
        }
    }

    impl LogEventBuffer {
        #[deprecated(note = "renamed to `events_after_sequence_number`")]
        #[doc(hidden)]
        pub fn after(&self, number: u64) -> Vec<LogEvent> {
            self.events_after_sequence_number(number)
        }
    }

    impl LoggingHandle {
        #[deprecated(note = "renamed to `current_filter`")]
        #[doc(hidden)]
        pub fn filter(&self) -> String {
            self.current_filter()
        }

        #[deprecated(note = "renamed to `shut_down_tracing`")]
        #[doc(hidden)]
        pub fn finish(&self) {
            self.shut_down_tracing()
        }
    }

    impl RequestCounters {
        #[deprecated(note = "renamed to `add_exported_records`")]
        #[doc(hidden)]
        pub fn add_exported(&self, count: u64) {
            self.add_exported_records(count)
        }

        #[deprecated(note = "renamed to `add_imported_records`")]
        #[doc(hidden)]
        pub fn add_imported(&self, count: u64) {
            self.add_imported_records(count)
        }

        #[deprecated(note = "use `RedisCounters::record_discarded_write`")]
        #[doc(hidden)]
        pub fn add_late_write(&self) {
            self.redis().record_discarded_write(WriteDiscardReason::KeyDeletedAfterClientReadIt);
        }

        #[deprecated(note = "renamed to `add_served_reads`")]
        #[doc(hidden)]
        pub fn add_reads(&self, count: u64) {
            self.add_served_reads(count)
        }

        #[deprecated(note = "renamed to `record_session_id_replay`")]
        #[doc(hidden)]
        pub fn add_replay(&self) {
            self.record_session_id_replay()
        }

        #[deprecated(note = "renamed to `add_served_write`")]
        #[doc(hidden)]
        pub fn add_write(&self) {
            self.add_served_write()
        }

        #[deprecated(note = "renamed to `latencies`")]
        #[doc(hidden)]
        pub fn durations(&self) -> &LatencyHistograms {
            self.latencies()
        }

        #[deprecated(note = "renamed to `error_counts_by_reason`")]
        #[doc(hidden)]
        pub fn errors(&self) -> BTreeMap<String, u64> {
            self.error_counts_by_reason()
        }

        #[deprecated(note = "renamed to `exported_record_count`")]
        #[doc(hidden)]
        pub fn exported(&self) -> u64 {
            self.exported_record_count()
        }

        #[deprecated(note = "renamed to `imported_record_count`")]
        #[doc(hidden)]
        pub fn imported(&self) -> u64 {
            self.imported_record_count()
        }

        #[deprecated(note = "renamed to `discarded_stale_writes`")]
        #[doc(hidden)]
        pub fn late_writes(&self) -> u64 {
            self.discarded_stale_writes()
        }

        #[deprecated(note = "renamed to `read_count`")]
        #[doc(hidden)]
        pub fn reads(&self) -> u64 {
            self.read_count()
        }

        #[deprecated(note = "renamed to `session_id_replay_count`")]
        #[doc(hidden)]
        pub fn replays(&self) -> u64 {
            self.session_id_replay_count()
        }

        #[deprecated(note = "renamed to `write_count`")]
        #[doc(hidden)]
        pub fn writes(&self) -> u64 {
            self.write_count()
        }
    }
}

pub(crate) mod telemetry_traces {
    use tracing::Span;

    use crate::env::SharedRng;
    use crate::telemetry::traces::{
        child_span, current_traceparent, mark_current_span_failed, replicated_write_span,
        traceparent_from_peer,
    };
    use crate::telemetry::{TraceParent, TraceSampler};

    #[doc(hidden)]
    pub use crate::telemetry::Traces;

    #[deprecated(note = "renamed to `current_traceparent`")]
    #[doc(hidden)]
    pub fn current() -> Option<TraceParent> {
        current_traceparent()
    }

    #[deprecated(note = "renamed to `mark_current_span_failed`")]
    #[doc(hidden)]
    pub fn failed(reason: &str) {
        mark_current_span_failed(reason)
    }

    #[deprecated(note = "renamed to `replicated_write_span`")]
    #[doc(hidden)]
    pub fn of_apply(writer: &TraceParent) -> Span {
        replicated_write_span(writer)
    }

    #[deprecated(note = "renamed to `child_span`")]
    #[doc(hidden)]
    pub fn part(name: &'static str) -> Span {
        child_span(name)
    }

    #[deprecated(note = "renamed to `traceparent_from_peer`")]
    #[doc(hidden)]
    pub fn received(traceparent: &str) -> Option<TraceParent> {
        traceparent_from_peer(traceparent)
    }

    impl TraceSampler {
        #[deprecated(note = "renamed to `create_request_span`")]
        #[doc(hidden)]
        pub fn of_call(self, method: &'static str, traceparent: &str, rng: &SharedRng) -> Span {
            self.create_request_span(method, traceparent, rng)
        }
    }
}

pub(crate) mod transport {
    use std::future::Future;
    use std::sync::Arc;

    use tonic::body::Body;
    use tonic::codegen::http::Response;
    use tonic::service::Routes;

    use crate::env::{Environment, Listener, Spawn};
    use crate::security::NodeTls;
    use crate::transport::{
        AdmissionPolicy, ExpectedPeerIdentity, OpenRequest, PeerAddressOverrides, SharedListener,
        StreamMemoryTracker, TransportError, TransportLimits, serve_until_future_completes,
        serve_with_admission_policy, startup_routes,
    };

    #[doc(hidden)]
    pub use crate::transport::AdmissionPolicy as Admission;

    #[deprecated(note = "renamed to `ExpectedPeerIdentity`")]
    #[doc(hidden)]
    pub type PeerExpectation = ExpectedPeerIdentity;

    #[deprecated(note = "renamed to `PeerAddressOverrides`")]
    #[doc(hidden)]
    pub type PeerRoutes = PeerAddressOverrides;

    #[deprecated(note = "renamed to `serve_with_admission_policy`")]
    #[doc(hidden)]
    pub async fn serve_members(
        listener: Box<dyn Listener>,
        tls: NodeTls,
        routes: Routes,
        limits: &TransportLimits,
        env: &Environment,
        admission: Arc<dyn AdmissionPolicy>,
        shutdown: impl Future<Output = ()>,
    ) -> Result<(), TransportError> {
        serve_with_admission_policy(listener, tls, routes, limits, env, admission, shutdown).await
    }

    #[deprecated(note = "renamed to `serve_until_future_completes`")]
    #[doc(hidden)]
    pub async fn serve_while<T>(
        listener: &SharedListener,
        tls: NodeTls,
        routes: Routes,
        limits: &TransportLimits,
        env: &Environment,
        work: impl Future<Output = T>,
    ) -> T {
        serve_until_future_completes(listener, tls, routes, limits, env, work).await
    }

    #[deprecated(note = "renamed to `startup_routes`")]
    #[doc(hidden)]
    pub fn while_starting(node_routes: Routes, spawn: Arc<dyn Spawn>) -> Routes {
        startup_routes(node_routes, spawn)
    }

    impl StreamMemoryTracker {
        #[deprecated(note = "use `OpenRequest::track_response`")]
        #[doc(hidden)]
        pub async fn track_response_memory(&self, response: Response<Body>) -> Response<Body> {
            OpenRequest::new(&self.connection_memory_account, 0).track_response(response).await
        }
    }
}
