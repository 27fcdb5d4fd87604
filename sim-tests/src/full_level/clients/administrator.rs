//! An operator who sends the administrative RPCs while the faults occur, and revokes an API key and a certificate that an
//! import of older rules must not bring back (invariant I24).

use std::time::Duration;

use sojourn_client::access_types::{
    ApiKeyState, ChangeResponse, CreateApiKeyRequest, ExportAccessRulesRequest, ListApiKeysRequest,
    ListCertificatesRequest, RedisRule, RevokeApiKeyRequest, RevokeCertificateRequest, SetRedisRuleRequest,
};
use sojourn_client::cluster_types::{NodeAction, NodeChange, NodeState};
use sojourn_client::{Client, Error};

use super::super::blackboard::SimulationPhase;
use super::super::certificates::CLIENT_NAME;
use super::super::config::node_address;
use super::super::content::NAMESPACE;
use super::{ClientContext, RETRY_INTERVAL};
use crate::internal::plan::{MinorityPolicy, Plan};
use crate::internal::record::{RunEvent, START_UNIX_MS};

/// It differs from the seeds of all other clients.
const ADMINISTRATOR_SEED: u64 = 0xad31 << 40;
const PAUSE: Duration = Duration::from_millis(1_700);
const API_KEY_ID: &str = "0123456789ab";

pub(super) fn has_administrator(plan: &Plan) -> bool {
    plan.scenario.is_none() && plan.seed % 4 == 1
}

struct Administrator {
    context: ClientContext,
    client: Client,
}

pub(super) async fn run_administrator(context: ClientContext) {
    let client = context.connect_client(0, ADMINISTRATOR_SEED).await;
    context.shared_state.wait_for_phase(|phase| *phase > SimulationPhase::Startup).await;
    let administrator = Administrator { context, client };
    tokio::join!(administrator.change_access_rules(), administrator.operate_cluster());
}

fn is_applied_everywhere(response: &ChangeResponse) -> bool {
    response.regions.iter().all(|region| region.applied)
}

impl Administrator {
    /// Repeats a request, with the address of another node each time, until it has a result.
    async fn repeat<T, F: Future<Output = Option<T>>>(
        &self,
        rpc: &'static str,
        send: impl Fn(String) -> F,
    ) -> T {
        tokio::time::sleep(PAUSE).await;
        let mut attempt = self.context.plan.seed as usize;
        loop {
            let nodes = self.context.nodes.lock().clone();
            attempt = attempt % nodes.len() + 1;
            if let Some(result) = send(node_address(&nodes[attempt - 1].name)).await {
                self.context.recorder.record(RunEvent::AdministratorGotResponse { rpc });
                return result;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    async fn change_access_rules(&self) {
        let client = &self.client;
        let id = || API_KEY_ID.to_owned();
        self.repeat("access.CreateApiKey", |_| async {
            let key = CreateApiKeyRequest {
                id: id(),
                client: CLIENT_NAME.to_owned(),
                sha256: "5a".repeat(32),
                expires_at_ms: 0,
            };
            client.create_api_key(key).await.ok()
        })
        .await;
        let snapshot = self
            .repeat("access.ExportAccessRules", |_| async {
                client.export_access_rules(ExportAccessRulesRequest {}).await.ok()
            })
            .await;
        // No key has this prefix, but nodes with different rules decline each other's forwarded commands.
        self.repeat("access.SetRedisRule", |_| async {
            let rule =
                RedisRule { starts_with: "unused:".to_owned(), json: Some(true), ..RedisRule::default() };
            client.set_redis_rule(SetRedisRuleRequest { rule: Some(rule) }).await.ok()
        })
        .await;
        self.repeat("access.RevokeApiKey", |_| async {
            let request = RevokeApiKeyRequest { id: id(), allow_unknown: true };
            client.revoke_api_key(request).await.ok().filter(is_applied_everywhere)
        })
        .await;
        self.repeat("access.RevokeCertificate", |_| async {
            let request = RevokeCertificateRequest {
                client: "stolen".to_owned(),
                force: true,
                ..RevokeCertificateRequest::default()
            };
            client.revoke_certificate(request).await.ok().filter(is_applied_everywhere)
        })
        .await;
        self.repeat("access.ImportAccessRules", |_| async {
            client.import_access_rules(snapshot.clone()).await.ok()
        })
        .await;
        self.context.shared_state.wait_for_phase(|phase| *phase >= SimulationPhase::LivenessCheck).await;
        let listed = self
            .repeat("access.ListApiKeys", |_| async {
                client.list_api_keys(ListApiKeysRequest {}).await.ok()
            })
            .await;
        if listed.keys.iter().any(|key| key.state() == ApiKeyState::Active) {
            let detail = "a revoked API key is active again".to_owned();
            self.context.recorder.record(RunEvent::ViolationDetected { invariant: "I24", detail });
        }
        let listed = self
            .repeat("access.ListCertificates", |_| async {
                client.list_certificates(ListCertificatesRequest {}).await.ok()
            })
            .await;
        if listed.revocations.is_empty() {
            let detail = "a certificate revocation was forgotten".to_owned();
            self.context.recorder.record(RunEvent::ViolationDetected { invariant: "I24", detail });
        }
    }

    /// The faults already move partitions and stop nodes, and the oracle knows of no other cause. These requests therefore
    /// confirm what is already so.
    async fn operate_cluster(&self) {
        let client = &self.client;
        self.repeat("export.ReportBackup", |node| async move {
            client.report_backup(&node, NAMESPACE, START_UNIX_MS).await.ok()
        })
        .await;
        self.repeat(
            "cluster.FinalizeUpgrade",
            |node| async move { client.finalize_upgrade(&node).await.ok() },
        )
        .await;
        self.repeat("cluster.ChangeNodes", |_| async {
            let member = client
                .members()
                .await
                .ok()?
                .members
                .into_iter()
                .find(|member| member.state() == NodeState::Active)?;
            let action = NodeAction::Reweight.into();
            let change =
                NodeChange { node: member.name, action, weight: member.weight, ..NodeChange::default() };
            client.change_nodes(&change).await.ok()
        })
        .await;
        if self.context.plan.shape.minority != MinorityPolicy::Serve {
            self.context.shared_state.wait_for_phase(|phase| *phase >= SimulationPhase::LivenessCheck).await;
        }
        self.repeat("cluster.ServeAlone", |node| async move {
            let has_majority = |error: &Error| error.reason() == "NODE_CHANGE_REFUSED";
            client.serve_alone(&node).await.as_ref().err().is_none_or(has_majority).then_some(())
        })
        .await;
    }
}
