//! Encodes and decodes the claims and reports that replicas exchange.

use bytes::Bytes;
use sojourn_model::session::{Dot, Key, Origin, ReplicaId};
use sojourn_proto::replication::v1 as pb;

use super::table::AppliedWrite;
use super::verdict::{Report, WitnessedClaim};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ClaimMessage {
    pub(super) key: Key,
    pub(super) request_hash: u128,
    pub(super) sender: Origin,
    pub(super) action: ClaimAction,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClaimAction {
    Claim { earliest_seq: u64 },
    Applied(AppliedWrite),
    Release,
    Flush,
}

pub(super) fn encode_message(message: ClaimMessage) -> pb::ClaimRequest {
    let (action, seq) = match message.action {
        ClaimAction::Claim { earliest_seq } => (pb::ClaimAction::Claim, earliest_seq),
        ClaimAction::Applied(write) => (pb::ClaimAction::Applied, write.dot.map_or(0, |dot| dot.seq)),
        ClaimAction::Release => (pb::ClaimAction::Release, 0),
        ClaimAction::Flush => (pb::ClaimAction::Flush, 0),
    };
    pb::ClaimRequest {
        id: 0,
        key: Bytes::copy_from_slice(&message.key.0),
        request_hash: Bytes::copy_from_slice(&message.request_hash.to_be_bytes()),
        sender: Some(encode_origin(message.sender)),
        action: action.into(),
        seq,
    }
}

pub(super) fn decode_message(request: &pb::ClaimRequest) -> Option<ClaimMessage> {
    let action = match request.action() {
        pb::ClaimAction::Unspecified => return None,
        pb::ClaimAction::Claim => ClaimAction::Claim { earliest_seq: request.seq },
        pb::ClaimAction::Applied => ClaimAction::Applied(decode_applied_write(request.sender, request.seq)?),
        pb::ClaimAction::Release => ClaimAction::Release,
        pb::ClaimAction::Flush => ClaimAction::Flush,
    };
    Some(ClaimMessage {
        key: Key(request.key[..].try_into().ok()?),
        request_hash: u128::from_be_bytes(request.request_hash[..].try_into().ok()?),
        sender: decode_origin(request.sender?)?,
        action,
    })
}

pub(super) fn encode_report(id: u64, report: &Report) -> pb::ClaimResponse {
    let encode_claim = |claim: &WitnessedClaim| pb::WitnessedClaim {
        holder: Some(encode_origin(claim.holder)),
        has_later_write: claim.has_later_write,
    };
    pb::ClaimResponse {
        id,
        reporter: Some(encode_origin(report.reporter)),
        applied: report.applied.map(|write| pb::ClaimedWrite {
            origin: write.dot.map(|dot| encode_origin(dot.origin)),
            seq: write.dot.map_or(0, |dot| dot.seq),
        }),
        has_own_claim: report.has_own_claim,
        witnessed_claims: report.witnessed_claims.iter().map(encode_claim).collect(),
    }
}

pub(super) fn decode_report(response: &pb::ClaimResponse) -> Option<Report> {
    let decode_claim = |claim: &pb::WitnessedClaim| {
        Some(WitnessedClaim { holder: decode_origin(claim.holder?)?, has_later_write: claim.has_later_write })
    };
    let applied = match response.applied {
        Some(write) => Some(decode_applied_write(write.origin, write.seq)?),
        None => None,
    };
    Some(Report {
        reporter: decode_origin(response.reporter?)?,
        applied,
        has_own_claim: response.has_own_claim,
        witnessed_claims: response.witnessed_claims.iter().map(decode_claim).collect::<Option<_>>()?,
    })
}

fn decode_applied_write(origin: Option<pb::ClaimOrigin>, seq: u64) -> Option<AppliedWrite> {
    let dot = if seq == 0 { None } else { Some(Dot { origin: decode_origin(origin?)?, seq }) };
    Some(AppliedWrite { dot })
}

fn encode_origin(origin: Origin) -> pb::ClaimOrigin {
    pb::ClaimOrigin { replica_id: origin.replica.0.into(), incarnation: origin.incarnation }
}

fn decode_origin(origin: pb::ClaimOrigin) -> Option<Origin> {
    Some(Origin { replica: ReplicaId(origin.replica_id.try_into().ok()?), incarnation: origin.incarnation })
}
