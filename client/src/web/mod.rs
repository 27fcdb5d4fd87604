//! Cookie sessions for tower and axum applications. [`SessionLayer`] reads and sets the cookie, and gives
//! each request a [`WebSession`].
//!
//! ```no_run
//! use axum::{Router, routing::post};
//! use sojourn_client::web::{SessionConfig, SessionLayer, WebError, WebSession};
//! use sojourn_client::{Auth, Client, ClientConfig};
//!
//! async fn log_in(session: WebSession) -> Result<&'static str, WebError> {
//!     session.log_in(Auth::new("ada").method("pwd")).await?; // Rotates the session ID.
//!     session.insert("theme", "dark")?; // Saved when the handler returns.
//!     Ok("welcome\n")
//! }
//!
//! async fn log_out(session: WebSession) -> Result<&'static str, WebError> {
//!     session.log_out().await?; // Revokes the session in every region.
//!     Ok("goodbye\n")
//! }
//!
//! # async fn serve(config: ClientConfig) -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::connect(config).await?;
//! let sessions = SessionLayer::new(client, SessionConfig::new("shop"))?;
//! let app = Router::new().route("/login", post(log_in)).route("/logout", post(log_out)).layer(sessions);
//! # let _: Router = app;
//! # Ok(())
//! # }
//! ```
//!
//! By default, the cookie is `__Host-session; Secure; HttpOnly; SameSite=Lax; Path=/`. Use [`CookieConfig`]
//! to change that, or to sign or encrypt it. The cookie carries a causal token, so users read their own
//! writes in any region.
//!
//! A cookie that is malformed, forged, too long or unknown is not an error. The request is treated as a new
//! visitor, and the ID from the cookie is never reused, which prevents session fixation.
//!
//! A browser can send several cookies with the same name, set for different domains or paths. The layer looks
//! up at most four well-formed ones, in order, and uses the first whose session is live. A name that starts
//! with `__Host-` prevents such duplicates.
//!
//! A late write or retry never undoes a logout. A request's changes are written to the session that it read,
//! or not at all.

mod attribute_serde;
mod backend;
mod background;
mod caching;
mod config;
mod cookie;
mod cookie_selection;
mod error;
mod extract;
mod half_close;
mod interim;
mod layer;
mod login;
mod recent_login;
mod request_session;
mod response;
mod session;
mod state;
mod write_plan;

pub use config::{OnEnded, SessionConfig, WriteLevel};
pub use cookie::{CookieConfig, CookieKeys, CookieMode, SameSite};
pub use error::{NotSaved, WebError};
pub use half_close::{HalfCloseListener, HalfCloseStream};
pub use layer::{SessionLayer, SessionService};
pub use recent_login::RecentLogin;
pub use session::WebSession;
