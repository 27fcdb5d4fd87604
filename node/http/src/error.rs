//! The errors from setting up the HTTP port.

use sojourn_base::security::TlsError;

/// The reason why the HTTP port cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum HttpPortError {
    /// The port's own certificate is unusable.
    #[error("http.cert_file: {0}")]
    Certificate(#[from] TlsError),
    /// The CAs or the proxy variables for connecting to an OpenID Connect provider are unusable.
    #[error("http.oidc_provider {provider}: {detail}")]
    ProviderTrust {
        /// The provider's name.
        provider: String,
        /// What is wrong with them.
        detail: String,
    },
    /// The protobuf descriptors that are compiled into the binary are invalid.
    #[error("cannot load the API description: {0}")]
    Schema(#[from] prost_reflect::DescriptorError),
}
