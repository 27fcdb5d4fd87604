//! Command-line arguments that several commands share.

pub mod access;
pub mod levels;
pub mod shared;
