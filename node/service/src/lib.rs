//! The request service, which the gRPC, HTTP and Redis front ends share.
//!
//! | module | responsibility |
//! |---|---|
//! | [`service`] | Permits, limits, quotas, session IDs, forwarding, Redis keys, the change feed, exports and access tokens. |
//! | [`coordinator`] | Runs operations on the sessions that this node stores, and waits for other replicas. |
//! | [`access`] | Grants, the role that each method needs, rate limits, and delays after wrong passwords. |
//! | `admission` | What waits or is rejected while CPU time, disk space or memory is short. |
//! | [`audit`] | The tamper-evident audit log. |
//! | `readiness` | The verdict on whether the node is ready, which every probe and front end reports. |
//!
//! # Invariants
//! - Every entry point requires a `RequestPermit`. Only `service/permit.rs` creates one, after it has checked the client's
//!   grant and rate limit.
//! - An attempt is synchronous: it returns a result or says what to wait for. One driver does all the waiting.
//! - One function, in `coordinator/validity.rs`, decides whether a session may be used.
//! - Session IDs stop here. Lower layers see only keyed hashes.
//!
//! Start with `service/dispatch.rs`, and then read `coordinator/driver.rs`.

pub mod access;
mod admission;
pub mod audit;
mod compat;
pub mod coordinator;
#[doc(hidden)]
pub mod internal;
mod readiness;
pub mod service;
mod shard_fields;
mod shard_tree;
