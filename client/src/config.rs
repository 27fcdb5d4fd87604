//! The client's configuration and its validation.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use sojourn_files::text;
use thiserror::Error;

use crate::cache::ReadCacheConfig;

/// An error in the client's configuration.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum ConfigError {
    /// A field has an invalid value.
    #[error("{field}: {problem}")]
    Invalid {
        /// The name of the field, in [`ClientConfig`] or another configuration struct.
        field: &'static str,
        /// A message that describes what is wrong with the value, and which values are allowed.
        problem: String,
    },
    /// A file could not be read.
    #[error("cannot read {file}: {problem}")]
    File {
        /// The path of the file that could not be read.
        file: String,
        /// The reason why the file could not be read, such as the operating system's error message.
        problem: String,
    },
}

/// The client's credentials for mutual TLS (mTLS), as PEM text.
///
/// The certificate must have exactly one URI subject alternative name (SAN),
/// `sojourn://<cluster_id>/client/<name>`. The `Debug` output does not show the key.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct TlsConfig {
    /// The certificates of the CA that signed the nodes' certificates.
    pub ca_pem: String,
    /// The client's certificate, followed by any intermediate certificates.
    pub cert_pem: String,
    /// The client's private key (PKCS#8, SEC1 or PKCS#1).
    pub key_pem: String,
}

impl TlsConfig {
    /// Loads the CA certificates, client certificate and private key from PEM files.
    ///
    /// # Errors
    /// Fails if a file cannot be read.
    pub fn from_files(ca: &Path, cert: &Path, key: &Path) -> Result<Self, ConfigError> {
        Ok(Self { ca_pem: read_pem_file(ca)?, cert_pem: read_pem_file(cert)?, key_pem: read_pem_file(key)? })
    }
}

pub(crate) fn read_pem_file(file: &Path) -> Result<String, ConfigError> {
    let pem = text::read_pem(file)
        .map_err(|error| ConfigError::File { file: text::display_path(file), problem: error.to_string() })?;
    Ok(pem.as_str().to_owned())
}

impl fmt::Debug for TlsConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TlsConfig(..)")
    }
}

/// The client's configuration. Every field has a default, except `endpoints`, `cluster_id` and `tls`. Set
/// fields directly, or use the builder methods for the common ones.
#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// The `host:port` addresses of a few nodes. The client discovers the other nodes through the first one
    /// that responds.
    pub endpoints: Vec<String>,
    /// The cluster's ID. The client rejects nodes whose certificate names a different cluster.
    pub cluster_id: String,
    /// The client's certificate and key, and the CA that it trusts.
    pub tls: TlsConfig,
    /// The region whose nodes the client prefers. Default: the region of the first node that responds.
    pub region: Option<String>,
    /// The number of gRPC streams that the client keeps open to each node that it sends requests to, from 1
    /// to 64. Default: 2.
    pub streams_per_node: usize,
    /// The timeout for a request, including retries, in milliseconds. Default: 5,000.
    pub request_timeout_ms: u32,
    /// The timeout for one attempt, in milliseconds, after which the client retries. It does not apply to
    /// requests that wait for other replicas, such as those with a causal token or a consistency level above
    /// `LocalOne`. Default: 1,000.
    pub attempt_timeout_ms: u32,
    /// The timeout for opening a connection, in milliseconds. Default: 2,000.
    pub connect_timeout_ms: u32,
    /// The maximum number of retries after the first attempt. Default: 4.
    pub retries_max: u32,
    /// The initial retry backoff, in milliseconds. It doubles with each retry, with jitter. Default: 10.
    pub backoff_base_ms: u32,
    /// The maximum retry backoff, in milliseconds. Default: 1,000.
    pub backoff_max_ms: u32,
    /// The maximum number of requests in flight on one gRPC stream. Further requests wait until an earlier
    /// one completes. The client lowers this limit while the node is overloaded. Default: 1,024.
    pub in_flight_max: usize,
    /// The maximum size of one stream's send queue, in bytes. Requests that do not fit fail with
    /// [`Error::Overloaded`](crate::Error::Overloaded). Default: 16 MiB.
    pub queue_bytes_max: usize,
    /// The maximum size of a request, in bytes. A larger request fails with
    /// [`Error::LimitExceeded`](crate::Error::LimitExceeded) before it is sent. Keep this below the nodes'
    /// message size limit (4 MiB by default). Default: 2 MiB.
    pub call_bytes_max: usize,
    /// The maximum number of requests batched into one message. Default: 256.
    pub batch_calls_max: usize,
    /// The maximum total size of the requests batched into one message, in bytes. A larger request is sent in
    /// a message of its own. Default: 256 KiB.
    pub batch_bytes_max: usize,
    /// The maximum size of a response message, in bytes. Default: 16 MiB.
    pub message_bytes_max: usize,
    /// Maps addresses that nodes advertise to the addresses that the client connects to instead. Default:
    /// empty.
    pub address_overrides: BTreeMap<String, String>,
    /// Enables the client-side read cache. Writes by other clients, including logouts, then become visible
    /// after a bounded delay. Default: `None`, so every read goes to a node.
    pub read_cache: Option<ReadCacheConfig>,
}

impl ClientConfig {
    /// Creates a configuration from node addresses (`host:port`), the cluster's ID and TLS credentials. All
    /// other fields get their defaults.
    pub fn new<E: Into<String>>(
        endpoints: impl IntoIterator<Item = E>,
        cluster_id: impl Into<String>,
        tls: TlsConfig,
    ) -> Self {
        Self {
            endpoints: endpoints.into_iter().map(Into::into).collect(),
            cluster_id: cluster_id.into(),
            tls,
            region: None,
            streams_per_node: 2,
            request_timeout_ms: 5_000,
            attempt_timeout_ms: 1_000,
            connect_timeout_ms: 2_000,
            retries_max: 4,
            backoff_base_ms: 10,
            backoff_max_ms: 1_000,
            in_flight_max: 1_024,
            queue_bytes_max: 16 << 20,
            call_bytes_max: 2 << 20,
            batch_calls_max: 256,
            batch_bytes_max: 256 << 10,
            message_bytes_max: 16 << 20,
            address_overrides: BTreeMap::new(),
            read_cache: None,
        }
    }

    /// Sets the region whose nodes the client prefers.
    #[must_use]
    pub fn region(mut self, region: impl Into<String>) -> Self {
        self.region = Some(region.into());
        self
    }

    /// Sets the number of gRPC streams that the client keeps open to each node that it sends requests to.
    #[must_use]
    pub fn streams_per_node(mut self, streams: usize) -> Self {
        self.streams_per_node = streams;
        self
    }

    /// Sets the timeout for a request, including retries.
    #[must_use]
    pub fn request_timeout_ms(mut self, timeout_ms: u32) -> Self {
        self.request_timeout_ms = timeout_ms;
        self
    }

    /// Sets the timeout for one attempt, after which the client retries.
    #[must_use]
    pub fn attempt_timeout_ms(mut self, timeout_ms: u32) -> Self {
        self.attempt_timeout_ms = timeout_ms;
        self
    }

    /// Sets the maximum number of retries after the first attempt.
    #[must_use]
    pub fn retries_max(mut self, retries: u32) -> Self {
        self.retries_max = retries;
        self
    }

    /// Makes the client connect to `actual` whenever a node advertises the address `advertised`.
    #[must_use]
    pub fn address_override(mut self, advertised: impl Into<String>, actual: impl Into<String>) -> Self {
        self.address_overrides.insert(advertised.into(), actual.into());
        self
    }

    /// Enables the client-side read cache.
    #[must_use]
    pub fn read_cache(mut self, cache: ReadCacheConfig) -> Self {
        self.read_cache = Some(cache);
        self
    }

    /// Validates every field.
    ///
    /// # Errors
    /// Returns the first invalid field, with the values that it allows.
    pub fn validate(&self) -> Result<(), ConfigError> {
        ensure_field_valid("endpoints", !self.endpoints.is_empty(), "must contain at least one host:port")?;
        for endpoint in self.endpoints.iter().chain(self.address_overrides.values()) {
            validate_endpoint_address(endpoint)?;
        }
        ensure_field_valid("cluster_id", !self.cluster_id.is_empty(), "must not be empty")?;
        self.validate_request_settings()
    }

    /// Validates the fields that also apply to a client with an API key.
    pub(crate) fn validate_request_settings(&self) -> Result<(), ConfigError> {
        ensure_field_valid(
            "region",
            self.region.as_deref() != Some(""),
            "must not be empty; omit it to use the default",
        )?;
        ensure_field_valid("streams_per_node", (1..=64).contains(&self.streams_per_node), "must be 1 to 64")?;
        let positive = [
            ("request_timeout_ms", u64::from(self.request_timeout_ms)),
            ("attempt_timeout_ms", u64::from(self.attempt_timeout_ms)),
            ("connect_timeout_ms", u64::from(self.connect_timeout_ms)),
            ("backoff_base_ms", u64::from(self.backoff_base_ms)),
            ("in_flight_max", self.in_flight_max as u64),
            ("queue_bytes_max", self.queue_bytes_max as u64),
            ("call_bytes_max", self.call_bytes_max as u64),
            ("batch_calls_max", self.batch_calls_max as u64),
            ("batch_bytes_max", self.batch_bytes_max as u64),
            ("message_bytes_max", self.message_bytes_max as u64),
        ];
        for (field, value) in positive {
            ensure_field_valid(field, value > 0, "must be at least 1")?;
        }
        self.read_cache.as_ref().map_or(Ok(()), ReadCacheConfig::validate)?;
        ensure_field_valid("in_flight_max", self.in_flight_max <= 1 << 20, "must be at most 1048576")?;
        ensure_field_valid(
            "backoff_max_ms",
            self.backoff_max_ms >= self.backoff_base_ms,
            "must be at least backoff_base_ms",
        )
    }
}

/// Returns a `ConfigError::Invalid` for `field` unless `is_valid` is true.
pub(crate) fn ensure_field_valid(
    field: &'static str,
    is_valid: bool,
    problem: &str,
) -> Result<(), ConfigError> {
    if is_valid { Ok(()) } else { Err(ConfigError::Invalid { field, problem: problem.to_owned() }) }
}

fn validate_endpoint_address(endpoint: &str) -> Result<(), ConfigError> {
    let checked = sojourn_net::check_address(endpoint);
    checked.or_else(|allowed| {
        ensure_field_valid("endpoints", false, &format!("{endpoint:?} is not {allowed}"))
    })?;
    let has_port = sojourn_net::split_address(endpoint).is_some_and(|(_, port)| port > 0);
    ensure_field_valid("endpoints", has_port, &format!("{endpoint:?} must have a port other than 0"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_malformed_endpoint_and_shows_expected_format() {
        let refusal = |endpoint: &str| {
            let config = ClientConfig::new([endpoint], "dev", TlsConfig::default());
            config.validate().map_err(|error| error.to_string())
        };
        let expected_format = "host:port, with an IPv6 address in brackets, as in \"[::1]:21409\"";
        assert_eq!(refusal("::1:21409"), Err(format!("endpoints: \"::1:21409\" is not {expected_format}")));
        assert_eq!(refusal("nowhere"), Err("endpoints: \"nowhere\" is not host:port".to_owned()));
        assert!(refusal("eu-1:0").is_err() && refusal("https://eu-1:7001").is_err());
        assert_eq!(refusal("[::1]:21409"), Ok(()));
        assert_eq!(refusal("eu-1.example:7001"), Ok(()));
    }
}
