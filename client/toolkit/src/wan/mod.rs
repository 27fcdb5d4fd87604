//! WAN emulation for local clusters: TCP proxies that add latency, limit bandwidth and simulate network
//! partitions.

mod conditions;
mod link;
mod proxy;

pub(crate) use self::conditions::LinkConditions;
pub use self::link::{LinkMode, WanLink};
pub(crate) use self::proxy::Proxy;
