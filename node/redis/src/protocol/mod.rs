//! PURE. The Redis serialization protocol (RESP 2 and 3), on the server's side.

mod read;
mod reply;

pub(super) use read::{Limits, Parts, Reader};
pub(super) use reply::{Reply, Version};
