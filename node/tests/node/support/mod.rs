//! Shared fixtures and helpers for the node integration tests.

mod authority;
pub(crate) mod clock;
pub(crate) mod daemon;
pub(crate) mod http_port;
pub(crate) mod nodes;
pub(crate) mod oidc_provider;
mod redis_client;
pub(crate) mod region;
pub(crate) mod shop;
mod signal;

pub(crate) use authority::TestCa;
pub(crate) use redis_client::RedisClient;
