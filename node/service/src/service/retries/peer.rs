//! Records the claims of other replicas, and their outcomes.

use std::sync::Arc;
use std::time::Duration;

use sojourn_model::session::Dot;
use sojourn_proto::replication::v1 as pb;
use sojourn_replication::{HandledClaimRequest, WriteClaimHandler};

use super::RetryDetector;
use super::wire::{self, ClaimAction, ClaimMessage};

/// How long a notice waits for its write. The wait is short, because a write that was lost with its node
/// eventually counts as received.
const NOTICE_WAIT_MAX: Duration = Duration::from_secs(1);

impl WriteClaimHandler for RetryDetector {
    fn handle_claim_request(self: Arc<Self>, request: pb::ClaimRequest) -> HandledClaimRequest {
        let empty_response = pb::ClaimResponse { id: request.id, ..Default::default() };
        let Some(ClaimMessage { key, request_hash, sender, action }) = wire::decode_message(&request) else {
            // The sender skips a response without a reporter.
            return HandledClaimRequest::Respond(empty_response);
        };
        let partition = self.coordinator.engine.partition_for_key(&key);
        match action {
            ClaimAction::Claim { earliest_seq } => {
                let earliest_dot = Dot { origin: sender, seq: earliest_seq };
                self.table(partition).add_peer_claim(request_hash, earliest_dot, self.now());
                let report = self.report(partition, request_hash, sender);
                HandledClaimRequest::Respond(wire::encode_report(request.id, &report))
            }
            ClaimAction::Flush => HandledClaimRequest::Respond(empty_response),
            ClaimAction::Release => {
                self.table(partition).remove_peer_claim(request_hash, sender);
                HandledClaimRequest::Done
            }
            // Until the write arrives, it could still be lost, and a retry must not be told that it succeeded.
            ClaimAction::Applied(write) => HandledClaimRequest::FinishLater(Box::pin(async move {
                if self.wait_for_write(&key, write, NOTICE_WAIT_MAX).await {
                    self.table(partition).record_applied(request_hash, write, self.now());
                }
            })),
        }
    }
}
