//! Handles the requests that list and revoke a principal's sessions.

use bytes::Bytes;
use sojourn_model::session::Key;
use sojourn_proto::directory::v1 as pb;
use sojourn_service::coordinator::{
    Deadline, ListedSession, OperationOutcome, PrincipalName, ReadOptions, RequestedSession,
};
use sojourn_service::service::RequestPermit;

use crate::convert;
use crate::handler::RequestHandler;
use crate::status::{Failure, Reason};

impl RequestHandler {
    pub(super) async fn list_sessions(
        &self,
        pb::ListSessionsRequest { namespace, principal }: pb::ListSessionsRequest,
        deadline: Deadline,
    ) -> Result<pb::ListSessionsResponse, Failure> {
        let principal_name = PrincipalName { namespace: &namespace, principal: &principal };
        let sessions = self.coordinator.principals().list_sessions(principal_name, deadline).await?;
        Ok(pb::ListSessionsResponse { sessions: sessions.into_iter().map(encode_session_summary).collect() })
    }

    pub(crate) async fn revoke_principal_session(
        &self,
        request: pb::EndSessionRequest,
        deadline: Deadline,
    ) -> Result<pb::EndSessionResponse, Failure> {
        let principal_name = PrincipalName { namespace: &request.namespace, principal: &request.principal };
        principal_name.validate()?;
        let key = <[u8; 16]>::try_from(&request.session_ref[..]).map(Key);
        let key = key.map_err(|_| {
            Failure::invalid_field("session_ref", "a 16-byte session reference from ListSessions")
        })?;
        let options = convert::decode_write_options(request.options)?;
        let wait = convert::decode_revocation_wait_options(request.wait);
        let receipt = self
            .coordinator
            .principals()
            .revoke_principal_session(principal_name, key, &request.reason, options, wait, deadline)
            .await?;
        let receipt = Some(convert::encode_revocation_receipt(receipt));
        Ok(pb::EndSessionResponse { replica_id: self.replica_id(), receipt })
    }

    pub(super) async fn revoke_all_sessions_of_principal(
        &self,
        permit: &RequestPermit<'_>,
        request: pb::EndAllSessionsRequest,
        deadline: Deadline,
    ) -> Result<pb::EndAllSessionsResponse, Failure> {
        let principal_name = PrincipalName { namespace: &request.namespace, principal: &request.principal };
        principal_name.validate()?;
        let kept = match &request.keep_session_id[..] {
            "" => None,
            id => Some(self.find_session_exempt_from_logout(permit, &request, id, deadline).await?),
        };
        let options = convert::decode_write_options(request.options)?;
        let wait = convert::decode_revocation_wait_options(request.wait);
        let outcome = self
            .coordinator
            .principals()
            .end_sessions_of_principal(principal_name, kept, options, wait, deadline)
            .await?;
        let mut response = pb::EndAllSessionsResponse {
            replica_id: self.replica_id(),
            receipt: Some(convert::encode_revocation_receipt(outcome.receipt)),
            sessions_ended: Some(u32::try_from(outcome.sessions_ended).unwrap_or(u32::MAX)),
            ..pb::EndAllSessionsResponse::default()
        };
        // The logout has succeeded, so a failed inspection must not turn it into an error.
        if request.inspect_namespace
            && let Ok(without_user) =
                self.request_service.estimate_sessions_without_user(&request.namespace).await
        {
            response.sessions_without_user = without_user.unwrap_or(0);
            response.namespace_unknown = without_user.is_none()
                && outcome.sessions_ended == 0
                && !self.coordinator.engine.namespaces().contains(&request.namespace)
                && self
                    .coordinator
                    .policies()
                    .policy(&request.namespace)
                    .await
                    .is_ok_and(|policy| policy.version == 0);
        }
        Ok(response)
    }

    pub(super) async fn get_user_logout_status_by_region(
        &self,
        request: pb::ReceiptRequest,
        deadline: Deadline,
    ) -> Result<pb::ReceiptResponse, Failure> {
        let wait = convert::decode_revocation_wait_options(request.wait);
        let receipt =
            self.coordinator.query_principal_logout_progress(&request.token, wait, deadline).await?;
        Ok(pb::ReceiptResponse { receipt: Some(convert::encode_revocation_receipt(receipt)) })
    }

    /// Locates the session `id`, which the caller wants to keep while the user's other sessions are logged out. Fails
    /// unless it is a live session of that user, or may still be in the application's previous store.
    async fn find_session_exempt_from_logout(
        &self,
        permit: &RequestPermit<'_>,
        request: &pb::EndAllSessionsRequest,
        id: &str,
        deadline: Deadline,
    ) -> Result<RequestedSession, Failure> {
        let causal_token = request.options.as_ref().map(|options| options.causal_token.clone());
        let options =
            ReadOptions { causal_token: causal_token.unwrap_or_default(), ..ReadOptions::default() };
        let response = self
            .request_service
            .read_session_within_larger_request(permit, id.to_owned(), options, deadline)
            .await;
        let mut candidates =
            self.request_service.list_possible_storage_keys_for_id(permit, id).await?.into_iter();
        let kept = match response {
            Ok(response) => match response.outcome {
                OperationOutcome::Read(read) if read.session.principal() == Some(&request.principal) => {
                    candidates.find(|it| it.key == response.session_key)
                }
                _ => None,
            },
            // The exemption applies only to this logout of this user, so it cannot revive a session.
            Err(failure)
                if request.keep_may_be_in_previous_store
                    && matches!(failure.reason(), Reason::SessionNotFound | Reason::NotYet) =>
            {
                candidates.next()
            }
            Err(failure) => return Err(failure),
        };
        kept.ok_or_else(|| {
            Failure::invalid_field("keep_session_id", "the ID of a live session of this principal")
        })
    }
}

fn encode_session_summary(session: ListedSession) -> pb::SessionSummary {
    pb::SessionSummary {
        session_ref: Bytes::copy_from_slice(&session.key.0),
        created_at_ms: session.created_at_ms,
        last_seen_ms: session.last_seen_ms,
        login_at_ms: session.login_at_ms,
        absolute_deadline_ms: session.absolute_deadline_ms,
        region: session.region,
        device: session.device,
        level: session.level,
    }
}
