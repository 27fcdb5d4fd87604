//! Unstable. What only Sojourn's own crates may use. No release freezes it.

#[cfg(feature = "client")]
pub use crate::client::{Client, RequestError, Response, Timeouts};
pub use crate::route::Route;
pub use crate::rules::{ProxyRules, RouteError};
pub use crate::tls::system_roots;
pub use crate::tunnel::{ProxyError, Stream};
