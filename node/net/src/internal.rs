//! Unstable. What only Sojourn's own crates may use. No release freezes it.

pub use crate::connect::resolve;
