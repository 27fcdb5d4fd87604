//! Handles the requests for namespace policies and namespace logouts.

use sojourn_model::session::Key;
use sojourn_proto::directory::v1 as pb;
use sojourn_service::coordinator::Deadline;
use sojourn_service::service::RequestPermit;

use super::policy_audit::describe_policy_change;
use super::policy_convert::{decode_policy, encode_policy, encode_token_claims};
use crate::convert;
use crate::handler::RequestHandler;
use crate::status::Failure;

/// The page size of `ListPolicies` if the request does not set one.
const POLICIES_PER_PAGE_DEFAULT: u32 = 100;

/// The maximum page size of `ListPolicies`.
const POLICIES_PER_PAGE_MAX: u32 = 1_000;

impl RequestHandler {
    pub(super) async fn get_policy(
        &self,
        request: pb::GetPolicyRequest,
        _: Deadline,
    ) -> Result<pb::GetPolicyResponse, Failure> {
        let policy = self.coordinator.policies().policy(&request.namespace).await?;
        Ok(pb::GetPolicyResponse {
            policy: Some(encode_policy(&policy)),
            token_claims: encode_token_claims(&policy),
        })
    }

    pub(super) async fn set_policy(
        &self,
        permit: &RequestPermit<'_>,
        request: pb::SetPolicyRequest,
        deadline: Deadline,
    ) -> Result<pb::SetPolicyResponse, Failure> {
        let mut policy = decode_policy(&request.preset, request.policy.unwrap_or_default())?;
        policy.token_claims = request.token_claims.map(|claims| claims.attributes);
        let options = convert::decode_write_options(request.options)?;
        let old = self.coordinator.policies().policy(&request.namespace).await?;
        permit.audit_values(describe_policy_change(&old, &policy));
        let policy =
            self.coordinator.policies().set_policy(&request.namespace, &policy, options, deadline).await?;
        Ok(pb::SetPolicyResponse {
            policy: Some(encode_policy(&policy)),
            replica_id: self.replica_id(),
            token_claims: encode_token_claims(&policy),
        })
    }

    pub(super) async fn revoke_namespace(
        &self,
        request: pb::EndNamespaceRequest,
        deadline: Deadline,
    ) -> Result<pb::EndNamespaceResponse, Failure> {
        let options = convert::decode_write_options(request.options)?;
        let wait = convert::decode_revocation_wait_options(request.wait);
        let receipt = self
            .coordinator
            .policies()
            .revoke_all_sessions_in_namespace(&request.namespace, options, wait, deadline)
            .await?;
        let receipt = Some(convert::encode_revocation_receipt(receipt));
        Ok(pb::EndNamespaceResponse { replica_id: self.replica_id(), receipt })
    }

    pub(super) async fn list_policies(
        &self,
        request: pb::ListPoliciesRequest,
        _: Deadline,
    ) -> Result<pb::ListPoliciesResponse, Failure> {
        let policies_max = match request.policies_max {
            0 => POLICIES_PER_PAGE_DEFAULT,
            requested @ 1..=POLICIES_PER_PAGE_MAX => requested,
            _ => return Err(Failure::invalid_field("policies_max", "0 to 1000")),
        };
        let after = decode_page_token(&request.page_token)?;
        let page = self.coordinator.policies().list_policies(after, policies_max as usize).await?;
        let policies = page.policies.into_iter();
        Ok(pb::ListPoliciesResponse {
            policies: policies
                .map(|(namespace, policy)| pb::NamespacePolicy {
                    namespace,
                    policy: Some(encode_policy(&policy)),
                    token_claims: encode_token_claims(&policy),
                })
                .collect(),
            next_page_token: page.next.map(|key| bytes::Bytes::copy_from_slice(&key.0)).unwrap_or_default(),
        })
    }
}

fn decode_page_token(token: &[u8]) -> Result<Option<Key>, Failure> {
    if token.is_empty() {
        return Ok(None);
    }
    let key = <[u8; 16]>::try_from(token).map(Key);
    key.map(Some).map_err(|_| {
        Failure::invalid_field("page_token", "empty, or the next_page_token from a previous response")
    })
}
