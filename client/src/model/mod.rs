//! The data types of the client API: session IDs, values, sessions, changes and causal tokens.

mod auth;
mod changes;
mod id;
#[cfg(any(feature = "tower-sessions", feature = "web"))]
pub(crate) mod json;
mod level;
#[cfg(feature = "web")]
mod overlay;
mod receipt;
mod session;
mod token;
mod value;

pub use auth::Auth;
pub use changes::Changes;
pub use id::SessionId;
pub use level::{Consistency, Durability};
pub use receipt::{Receipt, RegionReceipt};
pub use session::{Created, LoggedOut, LogoutReport, Read, Revoked, Rotated, Session, Touched, Updated};
pub use token::{CausalToken, TokenError};
pub use value::Value;

#[cfg(test)]
mod tests;
