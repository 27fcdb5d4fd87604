//! The Rust client for Sojourn, an active-active, multi-region session store.
//!
//! ```no_run
//! use sojourn_client::{Auth, Changes, Client, ClientConfig, Consistency, TlsConfig};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let tls = TlsConfig::from_files("ca.pem".as_ref(), "shop.pem".as_ref(), "shop.key".as_ref())?;
//! let client = Client::connect(ClientConfig::new(["10.0.0.1:7001"], "prod", tls).region("eu")).await?;
//!
//! let login = Changes::new().auth(Auth::new("ada").method("pwd")).set("theme", "dark").add("logins", 1);
//! let created = client.create("shop").changes(login).idle_timeout_ms(1_800_000).await?;
//! let id = created.id; // Store id.reveal() in the cookie.
//!
//! client.update("shop", &id, Changes::new().set("cart", "7 apples")).touch().await?;
//! let read = client.get("shop", &id).consistency(Consistency::LocalQuorum).await?;
//! assert_eq!(read.session.text("cart"), Some("7 apples"));
//! client.revoke("shop", &id, "logout").await?;
//! # Ok(())
//! # }
//! ```
//!
//! A [`Client`] tracks the cluster's partition layout and sends each request directly to a replica in its own
//! region. If that node is unavailable, the client fails over to another node, and then to another region.
//! Requests are multiplexed over a few long-lived streams per node. Most methods return a request builder:
//! set options on it, then `.await` it.
//!
//! To connect with a URL and an API key instead of a certificate, or to check a CRL, use [`ClientBuilder`].
//!
//! A plain [`Client::get`] does not extend a session's idle timeout. Use [`GetCall::touch`] or
//! [`Client::touch`] to keep the session alive.
//!
//! For tower and axum applications, the `web` feature adds cookie session middleware in the `web` module. The
//! `tower-sessions` feature adds [`SojournStore`], a store for the crate of that name.

mod access;
mod backoff;
mod cache;
mod calls;
mod client;
mod clock;
mod cluster;
mod config;
mod directory;
mod error;
mod explain;
mod export;
mod model;
mod pipeline;
mod retry;
mod routing;
mod runtime;
#[cfg(feature = "tokens")]
mod tokens;
#[cfg(feature = "tower-sessions")]
mod tower_store;
mod trace;
mod transport;
mod unary;
mod watch;
#[cfg(feature = "web")]
pub mod web;

pub use cache::{CacheFollow, ReadCacheConfig};
pub use calls::{
    BatchGetCall, CreateCall, EndAllSessionsCall, EndNamespaceCall, EndSessionCall, ErasePrincipalCall,
    GetCall, PrincipalReceiptCall, ReceiptCall, RevokeCall, RotateCall, SetPolicyCall, TouchCall, UpdateCall,
};
pub use client::{Client, ClientBuilder};
pub use config::{ClientConfig, ConfigError, TlsConfig};
pub use error::{Details, Error, Partial};
pub use export::Export;
pub use model::{
    Auth, CausalToken, Changes, Consistency, Created, Durability, LoggedOut, LogoutReport, Read, Receipt,
    RegionReceipt, Revoked, Rotated, Session, SessionId, TokenError, Touched, Updated, Value,
};
pub use runtime::Environment;
#[cfg(feature = "tokens")]
pub use tokens::{AccessToken, Claims, KeyProof, TokenRefused, TokenVerifier};
#[cfg(feature = "tower-sessions")]
pub use tower_store::{CookieAge, SojournStore};
pub use transport::{Connection, Connector, TcpConnector};
pub use watch::{
    AttributeChange, Changed, CounterChange, CursorError, SetChange, Watch, WatchCall, WatchCursor,
    WatchEntry, WatchEvent, WatchKind, WatchProgress,
};

/// Protobuf messages of the change feed service, and of the service that explains a session's write history
/// ([`Client::explain`]).
pub use sojourn_proto::feed::v1 as feed_types;

/// Protobuf messages of the access service, used by [`Client::create_api_key`] and related methods.
pub use sojourn_proto::access::v1 as access_types;
/// Protobuf messages of the cluster service, used by [`Client::status`] and related methods.
pub use sojourn_proto::cluster::v1 as cluster_types;
/// Protobuf messages of the export service, used by [`Client::export`] and [`Client::import`].
pub use sojourn_proto::export::v1 as export_types;

/// Protobuf messages of the directory service, which manages users' session lists and namespace policies.
/// [`Client::list_sessions`] and related methods use them.
pub use sojourn_proto::directory::v1 as directory_types;

/// Compiles the Rust examples in the user guides as doctests.
#[cfg(all(doctest, feature = "tokens", feature = "tower-sessions", feature = "web"))]
mod documentation {
    #[doc = include_str!("../../docs/guides/change-feed.md")]
    mod change_feed {}
    #[doc = include_str!("../../docs/guides/rust-client.md")]
    mod client {}
    #[doc = include_str!("../../docs/guides/global-logout.md")]
    mod logouts {}
    #[doc = include_str!("../../docs/guides/access-tokens.md")]
    mod tokens {}
    #[doc = include_str!("../../docs/guides/rust-web.md")]
    mod web {}
}
