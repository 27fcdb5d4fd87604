//! Tests that the cluster's access rules reach every path, and who may change them.

use sojourn_node::access::ApiKeyEntry;
use sojourn_node::env::{Clock, SystemClock};
use sojourn_proto::access::v1 as pb;
use sojourn_proto::access::v1::access_service_client::AccessServiceClient;
use sojourn_proto::session::v1::session_service_client::SessionServiceClient;
use tonic::transport::Channel;

use super::access::{open_served_probes, wait_until_none_is_served};
use super::fixture::{ADMIN_USER, FOREIGN_NAMESPACE, SecuredNode, default_grants, grant_toml};
use super::table::Guard;
use crate::access::error_reason;
use crate::support::http_port::{api_key, channel_with_api_key};
use crate::support::nodes::wait_until;

fn connect(fixture: &SecuredNode, client: &str) -> AccessServiceClient<Channel> {
    AccessServiceClient::new(fixture.daemon.cluster.channel_as_client(0, client))
}

fn foreign_grant(client: &str) -> pb::SetGrantsRequest {
    let grant = pb::Grant { role: "app".into(), namespace: FOREIGN_NAMESPACE.into() };
    pb::SetGrantsRequest { client: client.into(), grants: vec![grant], reset: false }
}

fn revocation(client: &str) -> pb::RevokeApiKeyRequest {
    pb::RevokeApiKeyRequest { id: api_key(client).split('_').nth(1).unwrap().into(), allow_unknown: false }
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_grants_override_the_file_on_open_connections() {
    let fixture = SecuredNode::start(&default_grants()).await;
    let mut probes = open_served_probes(&fixture, Guard::ClusterGrants).await;
    for probe in &probes {
        connect(&fixture, ADMIN_USER).set_grants(foreign_grant(&probe.path.user_name())).await.unwrap();
    }
    wait_until_none_is_served(&mut probes).await;
    fixture
        .wait_for_audit_entry(&[
            ("client", ADMIN_USER),
            ("method", "SetGrants"),
            ("session", "feed"),
            ("outcome", "OK"),
        ])
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn key_revocation_overrides_the_file_on_open_connections() {
    let fixture = SecuredNode::start(&default_grants()).await;
    let mut probes = open_served_probes(&fixture, Guard::ClusterKeyRevocation).await;
    for probe in &probes {
        connect(&fixture, ADMIN_USER).revoke_api_key(revocation(&probe.path.user_name())).await.unwrap();
    }
    wait_until_none_is_served(&mut probes).await;
    fixture.wait_for_audit_entry(&[("method", "RevokeApiKey"), ("session", &revocation("gateway").id)]).await;
    fixture.wait_for_audit_entry(&[("client", "gateway"), ("outcome", "BAD_API_KEY")]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn key_expiry_ends_an_idle_stream() {
    let fixture = SecuredNode::start("").await;
    let mut stream = None;
    let mut number = 0;
    // On a slow machine, a key can expire before its first use.
    wait_until("a stream opens", async || {
        number += 1;
        let (ApiKeyEntry { id, client, sha256, .. }, key) =
            ApiKeyEntry::generate(ADMIN_USER, [number; 6], [9; 32], 0);
        let expires_at_ms = SystemClock::new().wall_ms() + 1_000 * u64::from(number);
        let _ = connect(&fixture, ADMIN_USER)
            .create_api_key(pb::CreateApiKeyRequest { id, client, sha256, expires_at_ms })
            .await;
        let mut sessions = SessionServiceClient::new(channel_with_api_key(&fixture.api_address, &key));
        stream = sessions.pipeline(futures::stream::pending()).await.ok();
        stream.is_some()
    })
    .await;
    let status = stream.unwrap().into_inner().message().await.unwrap_err();
    assert!(status.message().contains("has expired"), "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn operate_role_can_revoke_access_but_not_widen_it() {
    let grants =
        grant_toml("ops", "*", "'operate'") + &grant_toml("ops", "r*", "'app', 'watch', 'export', 'admin'");
    let fixture = SecuredNode::start(&grants).await;
    let mut ops = connect(&fixture, "ops");
    let revoke_all = pb::SetGrantsRequest { client: "feed".into(), ..Default::default() };
    let denials = [
        ops.create_api_key(pb::CreateApiKeyRequest::default()).await.unwrap_err(),
        ops.set_grants(foreign_grant("feed")).await.unwrap_err(),
        ops.set_grants(pb::SetGrantsRequest { reset: true, ..revoke_all.clone() }).await.unwrap_err(),
        ops.set_redis_rule(pb::SetRedisRuleRequest::default()).await.unwrap_err(),
        ops.export_access_rules(pb::ExportAccessRulesRequest {}).await.unwrap_err(),
        ops.import_access_rules(pb::AccessRulesSnapshot::default()).await.unwrap_err(),
    ];
    assert!(denials.iter().all(|status| error_reason(status) == "NOT_GRANTED"), "{denials:?}");
    ops.set_grants(revoke_all).await.unwrap();
    ops.revoke_api_key(revocation("connect")).await.unwrap();

    let mut admin = connect(&fixture, ADMIN_USER);
    let snapshot = admin.export_access_rules(pb::ExportAccessRulesRequest {}).await.unwrap().into_inner();
    let altered = pb::AccessRulesSnapshot { data: [&snapshot.data[..], b" "].concat().into() };
    assert_eq!(error_reason(&admin.import_access_rules(altered).await.unwrap_err()), "FOREIGN_CLUSTER_KEY");
    assert_eq!(admin.import_access_rules(snapshot).await.unwrap().into_inner().merged, 0);
}
