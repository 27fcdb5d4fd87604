//! PURE. Checks of what comes from outside, before anything is changed: from users (`limits`), and
//! from other replicas or an export (`replicated`).

pub mod limits;
pub mod replicated;
