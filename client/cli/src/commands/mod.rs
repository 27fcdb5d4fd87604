//! The CLI's commands, one per module, and the helpers that they share.

pub(crate) mod access;
pub(crate) mod api_key;
pub(crate) mod archive;
pub(crate) mod audit;
pub(crate) mod completions;
pub(crate) mod context;
pub(crate) mod explain;
mod feed;
pub(crate) mod keys;
pub(crate) mod layout;
mod levels;
pub(crate) mod link;
pub(crate) mod manual;
pub(crate) mod members;
pub(crate) mod namespace;
pub(crate) mod node;
pub(crate) mod policy;
pub(crate) mod principal;
mod receipt;
pub(crate) mod region;
pub(crate) mod session;
mod session_format;
pub(crate) mod status;
pub(crate) mod up;
mod up_table;
pub(crate) mod watch;
