//! WAN emulation for local clusters: TCP proxies that add latency, limit bandwidth and simulate network
//! partitions.

mod link;
mod proxy;
mod shape;

pub use self::link::{Link, LinkMode};
pub(crate) use self::proxy::Proxy;
pub(crate) use self::shape::LinkShape;
