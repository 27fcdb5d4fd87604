//! Unstable. What only Sojourn's own crates may use. No release freezes it.

pub mod extra_config {
    pub use crate::extra_config::*;
}
