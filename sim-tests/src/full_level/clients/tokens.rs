//! Requests and introspects access tokens.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Deserialize;
use sojourn_client::{Error, SessionId as Secret};

use super::super::content::NAMESPACE;
use super::SimClient;
use super::request::{PlannedRequest, RequestSuccess};
use crate::internal::plan::PlannedOperation;
use crate::internal::record::{
    ObservedLogin, RequestRejectionReason, RequestResult, RunEvent, SessionIdVersion,
};
use crate::session_content::to_observed_login;

const AUDIENCE: &str = "api";

#[derive(Deserialize)]
struct LoginClaims {
    sub: String,
    acr: String,
    amr: Vec<String>,
    #[serde(default)]
    roles: Vec<String>,
}

impl PlannedRequest<'_> {
    pub(super) async fn mint_token(&self, id: &Secret) -> Result<RequestSuccess, Error> {
        self.save_token(self.with_timeout(self.client.access_token(NAMESPACE, id, AUDIENCE)).await?.token);
        Ok(RequestSuccess::default())
    }

    pub(super) async fn refresh_token(&self, id: &Secret) -> Result<RequestSuccess, Error> {
        let (access, new_id) = self.with_timeout(self.client.refresh(NAMESPACE, id, AUDIENCE)).await?;
        self.save_token(access.token);
        Ok(RequestSuccess { new_session_id: Some(new_id), ..RequestSuccess::default() })
    }

    fn save_token(&self, token: String) {
        let operation_index = self.operation_index;
        self.context.recorder.record(match read_login(&token) {
            Some(login) => RunEvent::TokenIssued { operation_index, login },
            None => RunEvent::ViolationDetected {
                invariant: "G1",
                detail: format!("request {operation_index} received a token without a login"),
            },
        });
        if let Some(known) =
            self.context.shared_state.progress.lock().known_sessions.get_mut(&self.operation.session)
        {
            known.access_token = Some((operation_index, token));
        }
    }
}

impl SimClient {
    /// Introspects a token on one of the region's nodes. The client library would not reveal which node responded.
    pub(super) async fn introspect(
        &mut self,
        operation_index: usize,
        operation: &PlannedOperation,
        token: (usize, String),
    ) {
        let context = self.context.clone();
        let local_nodes =
            context.plan.shape.nodes_with_regions().filter(|(_, region)| *region == context.region_index);
        let local_nodes: Vec<_> = local_nodes.map(|(node, _)| node).collect();
        let Some((node, client)) = self.connect_to_node(local_nodes[operation_index % local_nodes.len()])
        else {
            return;
        };
        context.recorder.record(RunEvent::RequestSent {
            operation_index,
            is_retry: false,
            presented_id: SessionIdVersion::Original,
        });
        let timeout = Duration::from_millis(operation.timeout_ms);
        let result = match tokio::time::timeout(timeout, client.introspect(&node, token)).await {
            Ok(Ok(())) => RequestResult::Succeeded,
            _ => RequestResult::Rejected(RequestRejectionReason::Unavailable),
        };
        context.recorder.record(RunEvent::RequestCompleted { operation_index, is_retry: false, result });
    }
}

fn read_login(token: &str) -> Option<ObservedLogin> {
    let payload = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    let claims: LoginClaims = serde_json::from_slice(&payload).ok()?;
    to_observed_login(&claims.sub, claims.acr.parse().ok()?, &claims.roles, &claims.amr)
}
