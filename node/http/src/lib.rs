//! The HTTP front end, for clients that have an API key instead of a certificate.
//!
//! It owns no session logic. Connect requests are converted to gRPC and passed to the same services that the
//! gRPC port uses, so access control, limits and auditing cannot differ between the ports.
//!
//! | module | responsibility |
//! |---|---|
//! | `server`, `error` | Set up the state that all connections share. |
//! | `connection`, `connection_state` | Accept connections, and limit their number, memory and idle time. |
//! | `pacing`, `request` | Count each request against a memory budget as soon as it arrives. |
//! | `router` | Authenticates each request and chooses its handler. |
//! | `grpc`, `connect` | Serve the session, directory and token services. |
//! | `routing` | Tells clients which nodes store each partition. |
//! | `gateway` | Checks session cookies for nginx, Envoy and Traefik. |
//! | `oidc` | Accepts logout tokens from OpenID Connect providers. |
//! | `response` | Builds responses, including JSON errors. |
//!
//! Start with `router.rs`.

mod compat;
mod connect;
mod connection;
mod connection_state;
mod error;
mod gateway;
mod grpc;
#[doc(hidden)]
pub mod internal;
mod oidc;
mod pacing;
mod request;
mod response;
mod router;
mod routing;
mod server;

pub use compat::HttpServerDependencies;
pub use error::HttpPortError;
pub use server::{HttpPortFiles, HttpServer};
