//! The gRPC interface for principals' session lists, global logouts and namespace policies.

mod policies;
mod principals;
mod service;

pub(super) use service::DirectoryServiceImpl;
