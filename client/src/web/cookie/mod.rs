//! The session cookie: its payload, signing and encryption, and HTTP headers.

mod config;
mod crypto;
mod header;
mod keys;
mod payload;

pub use config::{CookieConfig, CookieMode, SameSite};
pub use keys::CookieKeys;

pub(super) use header::{
    RequestCookie, build_cookie_removal_header, build_set_cookie_header, read_session_cookies,
};
pub(super) use payload::CookiePayload;

#[cfg(test)]
mod tests;
