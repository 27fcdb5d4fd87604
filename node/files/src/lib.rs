//! Reads text files, PEM files and quantities in the forms that editors and secret stores produce.
//!
//! Nodes, the client library and the CLI share this crate. Errors never quote a file's content, because the
//! file may be a secret.

#[doc(hidden)]
pub mod internal;
pub mod pem;
pub mod quantity;
pub mod text;
mod trust;
