//! The record fields of sorted sets and sharded collections (data format 10).

use bytes::Bytes;
use sojourn_model::session::view::SessionFieldView;
use sojourn_model::session::{DecodeError, SessionView};

/// The set that stores a sorted set's members with their scores.
pub const SCORED_MEMBERS_SET: &str = "redis.zset";

/// The set that identifies the shards below a record.
pub const BRANCHES_SET: &str = "redis.branches";

/// The set that marks a shard. Its member is the record key of the Redis key, followed by that record's branch.
pub const ROOT_LINK_SET: &str = "redis.root";

/// The set that marks a key whose shards were all empty in the writer's region. The change feed reports that as a delete.
pub const EMPTY_HINT_SET: &str = "redis.empty";

pub(crate) fn is_shard(record: SessionView<'_>) -> Result<bool, DecodeError> {
    Ok(!read_set(record, ROOT_LINK_SET)?.is_empty())
}

pub(crate) fn read_set(mut record: SessionView<'_>, wanted: &str) -> Result<Vec<Bytes>, DecodeError> {
    let mut found = Vec::new();
    record.for_each_entry(&[""; 0], |entry| match entry {
        SessionFieldView::Set(name, members) if name == wanted => found = members,
        _ => {}
    })?;
    Ok(found)
}
