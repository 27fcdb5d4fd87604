//! Tests the whole engine on a simulated disk.

mod ahead_of_log;
mod backpressure;
mod catch_up;
mod clock;
mod convergence;
mod deltas;
mod disk;
mod expiries;
mod idle;
mod late_attempts;
mod local;
mod local_records;
mod log_feed;
mod memory;
mod postponed;
mod purge;
mod rebuild;
mod redating;
mod redis_keys;
mod release;
mod remote;
mod retire;
mod rollback;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use sojourn_base::env::{Spawn, TokioSpawn};
use sojourn_model::session::{
    DecodeLimits, Dot, Origin, ReplicaId, RetiredOrigins, Session, SessionView, VersionVector,
};

use super::testing::*;
use super::*;
use crate::store::Crash;
