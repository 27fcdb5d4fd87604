//! Runs the signing and verifying functions of `jsonwebtoken` on `ring`, which TLS already uses. This crate is
//! internal to Sojourn, and its API is unstable.
//!
//! `jsonwebtoken` selects one cryptography provider per process by its Cargo features, and panics if both or neither
//! are enabled. A library that enabled one would therefore break every application that enables the other. These
//! functions use the application's provider if it has one, and otherwise install ours.

#[doc(hidden)]
pub mod internal;
mod provider;
#[cfg(test)]
mod tests;
