//! Validates input before any state changes. `limits` checks client commands, and `replicated` checks states
//! from other replicas or from an export. This module is pure: it uses no clock, randomness or I/O.

pub mod limits;
pub mod replicated;
