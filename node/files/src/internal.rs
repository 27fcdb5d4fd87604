//! Unstable. What only Sojourn's own crates may use. No release freezes it.

pub mod trust {
    pub use crate::trust::*;
}
