//! Decodes and validates the read and write options of a request.

use sojourn_base::status::{Failure, Reason};
use sojourn_proto::session::v1 as pb;
use sojourn_replication::Consistency;
use sojourn_service::coordinator::{self, ReadOptions, RevocationWaitOptions, WriteOptions};
use sojourn_storage::engine::Durability;

/// The maximum number of attribute names that a read may select.
const SELECTED_ATTRIBUTES_PER_READ_MAX: usize = 64;

/// Decodes the options of a write request.
///
/// # Errors
/// Fails if the consistency or durability level is unknown.
pub(crate) fn decode_write_options(message: Option<pb::WriteOptions>) -> Result<WriteOptions, Failure> {
    let pb::WriteOptions { consistency, durability, idempotency_key, causal_token } =
        message.unwrap_or_default();
    Ok(WriteOptions {
        consistency: decode_write_consistency(consistency)?,
        durability: decode_durability(durability)?,
        idempotency_key,
        causal_token,
    })
}

/// Decodes the options of a read request.
///
/// # Errors
/// Fails if the consistency level is unknown or applies only to writes, or if too many attributes are
/// selected.
pub(crate) fn decode_read_options(message: Option<pb::ReadOptions>) -> Result<ReadOptions, Failure> {
    let message = message.unwrap_or_default();
    if message.attributes.len() > SELECTED_ATTRIBUTES_PER_READ_MAX {
        let allowed = format!(
            "a list of at most {SELECTED_ATTRIBUTES_PER_READ_MAX} names, or empty to return all attributes"
        );
        return Err(Failure::invalid_field("options.attributes", &allowed));
    }
    Ok(ReadOptions {
        attributes: message.attributes,
        login_level_min: message.login_level_min,
        login_age_ms_max: message.login_age_ms_max,
        touch_session: message.touch,
        consistency: decode_read_consistency(message.consistency)?,
        causal_token: message.causal_token,
        revocations_staleness_ms_max: message.revocations_staleness_ms_max,
        report_revocations_staleness: message.report_revocations_staleness,
    })
}

pub(crate) fn decode_revocation_wait_options(message: Option<pb::ReceiptWait>) -> RevocationWaitOptions {
    let pb::ReceiptWait { all, regions } = message.unwrap_or_default();
    RevocationWaitOptions { all, regions }
}

/// Decodes a write's consistency level. Returns `None` if it is unspecified, so that the namespace's policy
/// applies.
fn decode_write_consistency(number: i32) -> Result<Option<Consistency>, Failure> {
    decode_enum_value(number, coordinator::consistency_from_number)
        .ok_or_else(|| unknown_enum_value_error(Reason::UnknownConsistency, "consistency", number, "0 to 4"))
}

/// Decodes a read's consistency level. Returns `None` if it is unspecified, so that the namespace's policy
/// applies.
pub(crate) fn decode_read_consistency(number: i32) -> Result<Option<Consistency>, Failure> {
    let level = decode_write_consistency(number)?;
    if level != Some(Consistency::EachQuorum) {
        return Ok(level);
    }
    let allowed = "CONSISTENCY_LOCAL_ONE, CONSISTENCY_LOCAL_QUORUM, CONSISTENCY_ALL";
    let message = format!("CONSISTENCY_EACH_QUORUM applies only to writes; for a read, use one of {allowed}");
    let failure = Failure::new(Reason::ConsistencyNotForReads, message);
    Err(failure.with_metadata("field", "options.consistency").with_metadata("allowed", allowed))
}

/// Decodes a write's durability level. Returns `None` if it is unspecified, so that the namespace's policy
/// applies.
fn decode_durability(number: i32) -> Result<Option<Durability>, Failure> {
    decode_enum_value(number, coordinator::durability_from_number)
        .ok_or_else(|| unknown_enum_value_error(Reason::UnknownDurability, "durability", number, "0 to 2"))
}

/// Decodes a protobuf enum value with `lookup`. Returns `Some(None)` for 0 (unspecified), and `None` for an
/// unknown value.
fn decode_enum_value<T>(number: i32, lookup: impl Fn(u64) -> Option<T>) -> Option<Option<T>> {
    if number == 0 { Some(None) } else { u64::try_from(number).ok().and_then(lookup).map(Some) }
}

fn unknown_enum_value_error(reason: Reason, field: &str, number: i32, allowed: &str) -> Failure {
    let field = format!("options.{field}");
    let message = format!("{field} has the unknown value {number}; valid values are {allowed}");
    Failure::new(reason, message)
        .with_metadata("field", field)
        .with_metadata("actual", number)
        .with_metadata("allowed", allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_match_protobuf_enum_values() {
        let levels = [
            (pb::Consistency::Unspecified, None),
            (pb::Consistency::LocalOne, Some(Consistency::LocalOne)),
            (pb::Consistency::LocalQuorum, Some(Consistency::LocalQuorum)),
            (pb::Consistency::EachQuorum, Some(Consistency::EachQuorum)),
            (pb::Consistency::All, Some(Consistency::All)),
        ];
        for (message, level) in levels {
            assert_eq!(decode_write_consistency(message.into()), Ok(level));
        }
        let durabilities = [
            (pb::Durability::Unspecified, None),
            (pb::Durability::Buffered, Some(Durability::Buffered)),
            (pb::Durability::Synced, Some(Durability::Synced)),
        ];
        for (message, level) in durabilities {
            assert_eq!(decode_durability(message.into()), Ok(level));
        }
    }

    #[test]
    fn rejects_unknown_levels() {
        let error = decode_write_consistency(5).unwrap_err().into_error();
        assert_eq!((error.reason.as_str(), error.metadata["actual"].as_str()), ("UNKNOWN_CONSISTENCY", "5"));
        assert_eq!(decode_read_consistency(-1).unwrap_err().reason(), Reason::UnknownConsistency);
        assert_eq!(decode_durability(3).unwrap_err().reason(), Reason::UnknownDurability);
    }

    #[test]
    fn each_quorum_is_valid_only_for_writes() {
        let each = pb::Consistency::EachQuorum.into();
        assert_eq!(decode_write_consistency(each), Ok(Some(Consistency::EachQuorum)));
        assert_eq!(decode_read_consistency(each).unwrap_err().reason(), Reason::ConsistencyNotForReads);
    }
}
