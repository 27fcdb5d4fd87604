//! Unstable. Access tokens, and the HTTP operations that issue or accept tokens.
//!
//! `sojourn_grpc` re-exports the released types, which are stable at that path.

mod access_tokens;
mod endpoints;
mod http_operations;
mod provider_status;
mod recent_tokens;
mod signer;

pub use access_tokens::AccessTokenService;
pub use endpoints::{ClientCredentials, TokenEndpointError, TokenEndpoints};
pub use http_operations::{AdmittedSession, HttpOperations};
pub use provider_status::{ProviderCheck, ProviderStatus, ProviderStatuses};
