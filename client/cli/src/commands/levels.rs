//! Converts consistency and durability arguments to the client library's types.

use sojourn_client::{Consistency, Durability};
use sojourn_toolkit::args::levels::{DurabilityLevel, ReadConsistencyLevel, WriteConsistencyLevel};

/// Applies the `--consistency` and `--durability` arguments to a write request. If an argument is omitted,
/// the request keeps its default.
macro_rules! with_write_levels {
    ($call:expr, $write:expr) => {{
        let (mut call, write): (_, sojourn_toolkit::args::levels::WriteArgs) = ($call, $write);
        if let Some(level) = write.consistency {
            call = call.consistency($crate::commands::levels::to_write_consistency(level));
        }
        if let Some(level) = write.durability {
            call = call.durability($crate::commands::levels::to_durability(level));
        }
        call
    }};
}

pub(super) use with_write_levels;

/// Converts the `--consistency` argument of a read command to the client library's type.
pub(super) fn to_read_consistency(level: ReadConsistencyLevel) -> Consistency {
    match level {
        ReadConsistencyLevel::LocalOne => Consistency::LocalOne,
        ReadConsistencyLevel::LocalQuorum => Consistency::LocalQuorum,
        ReadConsistencyLevel::All => Consistency::All,
    }
}

/// Converts the `--durability` argument to the client library's type.
pub(super) fn to_durability(level: DurabilityLevel) -> Durability {
    match level {
        DurabilityLevel::Buffered => Durability::Buffered,
        DurabilityLevel::Synced => Durability::Synced,
    }
}

/// Converts the `--consistency` argument of a write command to the client library's type.
pub(super) fn to_write_consistency(level: WriteConsistencyLevel) -> Consistency {
    match level {
        WriteConsistencyLevel::LocalOne => Consistency::LocalOne,
        WriteConsistencyLevel::LocalQuorum => Consistency::LocalQuorum,
        WriteConsistencyLevel::EachQuorum => Consistency::EachQuorum,
        WriteConsistencyLevel::All => Consistency::All,
    }
}
