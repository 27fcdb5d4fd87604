//! Deprecated names from earlier releases. The crate root re-exports them.

#![allow(deprecated, reason = "deprecated items refer to each other")]

use crate::RedisServerDependencies;

#[deprecated(note = "renamed to `RedisServerDependencies`")]
#[doc(hidden)]
pub type RedisParts<'a> = RedisServerDependencies<'a>;
