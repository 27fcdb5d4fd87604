//! The gRPC interface for principals' session lists, global logouts and namespace policies.

mod erasure;
mod policies;
mod principals;
mod service;

pub(super) use erasure::ErasureServiceImpl;
pub(super) use service::DirectoryServiceImpl;
