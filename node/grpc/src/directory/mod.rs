//! The gRPC interface for principals' session lists, global logouts and namespace policies.

mod adoption;
mod erasure;
mod policies;
mod policy_audit;
mod policy_convert;
mod principals;
mod service;

pub(super) use adoption::AdoptionServiceImpl;
pub(super) use erasure::ErasureServiceImpl;
pub(super) use service::DirectoryServiceImpl;
