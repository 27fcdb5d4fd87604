//! Principals and policies as messages.

mod policies;
mod principals;
mod service;

pub(super) use service::Directory;
