//! Encodes sessions, read results and receipts as protobuf messages.

use bytes::Bytes;
use sojourn_model::session::Key;
use sojourn_proto::session::v1 as pb;
use sojourn_replication::RegionWriteReplicationStatus;
use sojourn_service::coordinator::{LiveSession, ReadResult, RegionStaleness, RevocationReceipt};
use sojourn_service::internal::encode_session;

/// Encodes a valid session as protobuf. Sets its `feed_key`, which identifies the session in the change feed,
/// to `key`.
pub(crate) fn encode_session_with_feed_key(live: LiveSession, key: &Key) -> pb::Session {
    pb::Session { feed_key: Bytes::copy_from_slice(&key.0), ..encode_session(live) }
}

/// Encodes the response to a read that the node `replica_id` has served.
pub(crate) fn encode_get_response(read: ReadResult, key: &Key, replica_id: u32) -> pb::GetResponse {
    pb::GetResponse {
        session: Some(encode_session_with_feed_key(read.session, key)),
        causal_token: read.causal_token,
        replica_id,
        id_replaced: read.id_replaced,
        revocations_staleness: read.staleness.into_iter().map(encode_region_revocation_lag).collect(),
        answered_at_ms: read.answered_at_ms,
    }
}

pub(crate) fn encode_region_revocation_lag(
    RegionStaleness { region, staleness_ms }: RegionStaleness,
) -> pb::RegionStaleness {
    pb::RegionStaleness { region, staleness_ms }
}

pub(crate) fn encode_revocation_receipt(receipt: RevocationReceipt) -> pb::Receipt {
    pb::Receipt {
        regions: receipt.regions.into_iter().map(encode_region_revocation_status).collect(),
        token: receipt.token,
    }
}

fn encode_region_revocation_status(
    (region, coverage): (String, RegionWriteReplicationStatus),
) -> pb::RegionReceipt {
    let count = |replicas: usize| u32::try_from(replicas).unwrap_or(u32::MAX);
    pb::RegionReceipt {
        region,
        applied: coverage.complete,
        replicas_applied: count(coverage.holding),
        replicas: count(coverage.replicas),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn receipt_reports_progress_per_region() {
        let pending = encode_region_revocation_status((
            "us".into(),
            RegionWriteReplicationStatus { holding: 2, replicas: 3, complete: false },
        ));
        assert_eq!((pending.applied, pending.replicas_applied, pending.replicas), (false, 2, 3));
    }
}
