//! Tests authentication, grants, client limits and auditing on every access path.

use std::time::{Duration, Instant};

use sojourn_proto::cluster::v1::WatchLayoutRequest;
use sojourn_proto::cluster::v1::cluster_service_client::ClusterServiceClient;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::fixture::{
    ADMIN_USER, FOREIGN_NAMESPACE, OWN_NAMESPACE, PASSWORD, SecuredNode, default_grants, grant_toml,
};
use super::probe::{Credentials, Probe, ProbeOutcome, post_revoke, post_to_console};
use super::table::{ALL_ACCESS_PATHS, AccessPath, Guard};
use crate::access::call_rpc;
use crate::redis::redis_listen_config;
use crate::support::RedisClient;
use crate::support::daemon::http_request;
use crate::support::nodes::{TestCluster, free_address, wait_until};

/// Opens a probe for each path that `guard` applies to, and asserts that each is served. This also opens any
/// streams.
pub(super) async fn open_served_probes(fixture: &SecuredNode, guard: Guard) -> Vec<Probe<'_>> {
    let mut probes = Vec::new();
    for path in guard.applicable_paths() {
        let mut probe = Probe::open(fixture, path, Credentials::Valid).await;
        assert!(probe.is_served().await, "{path:?}");
        probes.push(probe);
    }
    probes
}

pub(super) async fn wait_until_none_is_served(probes: &mut [Probe<'_>]) {
    for probe in probes {
        wait_until(&format!("{:?} has ended", probe.path), async || !probe.is_served().await).await;
    }
}

fn grants_with_limit(limit: &str) -> String {
    default_grants()
        + &ALL_ACCESS_PATHS
            .map(|path| format!("[[limit]]\nclient = '{}'\n{limit}\n", path.user_name()))
            .concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_path_serves_a_peer_with_wrong_credentials() {
    let fixture = SecuredNode::start(&default_grants()).await;
    for path in Guard::Authentication.applicable_paths() {
        for (credentials, outcome) in
            [(Credentials::Wrong, ProbeOutcome::Rejected), (Credentials::Valid, ProbeOutcome::Served)]
        {
            let mut probe = Probe::open(&fixture, path, credentials).await;
            assert_eq!(probe.send_request(OWN_NAMESPACE).await, outcome, "{path:?}");
            assert_eq!(probe.is_served().await, outcome == ProbeOutcome::Served, "{path:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_path_reaches_another_tenant_and_each_denial_is_audited() {
    let fixture = SecuredNode::start(&default_grants()).await;
    for path in Guard::Grants.applicable_paths() {
        let mut probe = Probe::open(&fixture, path, Credentials::Valid).await;
        assert_eq!(probe.send_request(FOREIGN_NAMESPACE).await, ProbeOutcome::Denied, "{path:?}");
        assert_eq!(probe.send_request(OWN_NAMESPACE).await, ProbeOutcome::Served, "{path:?}");
        fixture
            .wait_for_audit_entry(&[
                ("client", &path.user_name_in(FOREIGN_NAMESPACE)),
                ("namespace", FOREIGN_NAMESPACE),
                ("outcome", "NOT_GRANTED"),
            ])
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_and_key_events_stay_in_their_namespace_across_nodes() {
    let cluster = TestCluster::new(&[("eu", "eu-1"), ("us", "us-1")]);
    let file = |name: &str, text: &str| {
        std::fs::write(cluster.dir().join(name), text).unwrap();
        cluster.dir().join(name).display().to_string()
    };
    let grants = file(
        "grants",
        &(grant_toml(ADMIN_USER, "*", "'app', 'operate'")
            + &grant_toml("tenant", FOREIGN_NAMESPACE, "'app'")),
    );
    let users = format!("users = {{ {ADMIN_USER} = '{0}', tenant = '{0}' }}\n", file("password", PASSWORD));
    let addresses = [free_address(), free_address()];
    let mut nodes = Vec::new();
    for (index, address) in addresses.iter().enumerate() {
        nodes.push(
            cluster
                .start(
                    index,
                    &format!("{}{users}[access]\ngrants_file = '{grants}'\n", redis_listen_config(address)),
                )
                .await,
        );
    }
    let connect = async |address: &str, user: &str| {
        let mut redis = RedisClient::connect(address).await;
        redis.run_command(&["AUTH", user, PASSWORD]).await;
        redis
    };
    for address in &addresses {
        let mut publisher = connect(&addresses[0], ADMIN_USER).await;
        // The subscriber stays in database 0, as many client libraries do.
        let mut subscriber = connect(address, "tenant").await;
        subscriber.assert_replies(&[("PSUBSCRIBE *", "psubscribe * 1")]).await;
        // A node forwards messages only after it learns of the subscriber, so publish in a loop. Messages
        // keep their order, so a leak would show up among them.
        let publish = wait_until("a message arrives", async || {
            for command in [
                "SELECT 0",
                "SET secret 1",
                "DEL secret",
                "PUBLISH news secret",
                "SELECT 1",
                "PUBLISH news own",
            ] {
                publisher.run_inline(command).await;
            }
            false
        });
        let receive = async {
            for _ in 0..3 {
                assert_eq!(subscriber.try_read_reply().await.unwrap(), "pmessage * news own");
            }
        };
        tokio::select! {
            () = publish => {}
            () = receive => {}
        }
    }
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn removing_a_grant_affects_open_connections_and_streams() {
    let fixture = SecuredNode::start(&default_grants()).await;
    let mut probes = open_served_probes(&fixture, Guard::GrantRemoval).await;
    let mut client =
        ClusterServiceClient::new(fixture.daemon.cluster.channel_as_client(0, &AccessPath::Grpc.user_name()));
    let mut layouts = client.watch_layout(WatchLayoutRequest {}).await.unwrap().into_inner();
    // The users keep another grant, so their connections stay open.
    fixture.reload_grants(
        &default_grants().replace(&format!("['{OWN_NAMESPACE}']"), &format!("['{FOREIGN_NAMESPACE}']")),
    );
    wait_until_none_is_served(&mut probes).await;
    fixture.reload_grants("");
    wait_until("role-free streams close when the last grant is removed", async || {
        layouts.message().await.is_err()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_credentials_end_open_connections_on_every_path() {
    let fixture = SecuredNode::start(&default_grants()).await;
    let mut probes = open_served_probes(&fixture, Guard::CredentialRevocation).await;
    // The new CRL is appended to the old one in the same file.
    let authority = fixture.daemon.cluster.ca();
    let lists =
        authority.crl_pem(&[]) + &authority.crl_pem(&ALL_ACCESS_PATHS.map(AccessPath::certificate_serial));
    let users = ALL_ACCESS_PATHS.map(AccessPath::user_name);
    let passwords = users.iter().map(|user| (user.as_str(), "another password"));
    fixture.replace_files_and_reload(
        &passwords.chain([("crl", lists.as_str()), ("api-keys", "")]).collect::<Vec<_>>(),
    );
    probes.iter().for_each(Probe::reload_tls);
    wait_until_none_is_served(&mut probes).await;
    for path in Guard::CredentialRevocation.applicable_paths() {
        assert_eq!(
            Probe::open(&fixture, path, Credentials::Valid).await.send_request(OWN_NAMESPACE).await,
            ProbeOutcome::Rejected,
            "{path:?}"
        );
    }
    let mut redis = RedisClient::connect(&fixture.redis_address).await;
    assert_eq!(redis.run_command(&["AUTH", "redis", "another password"]).await.unwrap(), "OK");
    assert!(post_revoke(&fixture, "another password", "", "token=unknown").starts_with("HTTP/1.1 200"));
    fixture.node.create_session().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rate_limit_applies_per_client_on_every_path() {
    let fixture = SecuredNode::start(&grants_with_limit("calls_per_second_max = 1")).await;
    for path in Guard::RateLimit.applicable_paths() {
        let mut probe = Probe::open(&fixture, path, Credentials::Valid).await;
        assert_eq!(probe.send_request(OWN_NAMESPACE).await, ProbeOutcome::Served, "{path:?}");
        wait_until(&format!("{path:?} is throttled"), async || {
            probe.send_request(OWN_NAMESPACE).await == ProbeOutcome::Throttled
        })
        .await;
        fixture.node.create_session().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn script_commands_count_against_the_rate_limit() {
    let fixture = SecuredNode::start(&grants_with_limit("calls_per_second_max = 2")).await;
    let mut redis = fixture.connect_redis_as("script").await;
    redis.assert_replies(&[("EVAL \"for i = 1, 200 do redis.call('GET', 'k') end\" 1 k", "nil")]).await;
    assert!(redis.run_inline("GET k").await.contains("TOO_MANY_CALLS"));
}

#[tokio::test(flavor = "multi_thread")]
async fn connection_limit_applies_per_client_on_every_path() {
    let fixture = SecuredNode::start(&grants_with_limit("connections_max = 1")).await;
    for path in Guard::ConnectionLimit.applicable_paths() {
        let another =
            async || Probe::open(&fixture, path, Credentials::Valid).await.send_request(OWN_NAMESPACE).await;
        let mut first = Probe::open(&fixture, path, Credentials::Valid).await;
        assert_eq!(first.send_request(OWN_NAMESPACE).await, ProbeOutcome::Served, "{path:?}");
        // The HTTP port learns the client only from a request, so it rejects that request.
        let refused = if path.uses_http_port() { ProbeOutcome::Throttled } else { ProbeOutcome::Rejected };
        assert_eq!(another().await, refused, "{path:?}");
        assert_eq!(first.send_request(OWN_NAMESPACE).await, ProbeOutcome::Served, "{path:?}");
        drop(first);
        wait_until(&format!("{path:?} has room again"), async || another().await == ProbeOutcome::Served)
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_passwords_are_slowed_logged_and_audited_on_every_path() {
    let fixture = SecuredNode::start(&default_grants()).await;
    for path in Guard::PasswordGuessing.applicable_paths() {
        for _ in 0..5 {
            assert_eq!(
                Probe::open(&fixture, path, Credentials::Wrong).await.send_request(OWN_NAMESPACE).await,
                ProbeOutcome::Rejected
            );
        }
        let started = Instant::now();
        assert_eq!(
            Probe::open(&fixture, path, Credentials::Valid).await.send_request(OWN_NAMESPACE).await,
            ProbeOutcome::Served,
            "{path:?}"
        );
        assert!(started.elapsed() >= Duration::from_secs(1), "{path:?}");
        let (field, value) = if path == AccessPath::Console {
            ("method", "console login".to_owned())
        } else {
            ("client", path.user_name())
        };
        fixture.wait_for_audit_entry(&[(field, &value), ("outcome", "WRONG_PASSWORD")]).await;
        let is_logged = |line: &str| {
            line.contains("login failed: wrong password") && line.contains(&format!("\"{value}\""))
        };
        assert!(fixture.read_log().lines().any(is_logged), "{path:?}");
    }
    assert!(!fixture.read_log().contains("horse"));
}

#[tokio::test(flavor = "multi_thread")]
async fn cross_site_browser_requests_are_rejected_on_every_path() {
    let fixture = SecuredNode::start(&default_grants()).await;
    let exchange = async |address: &str, request: String| {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = Vec::new();
        let _ = stream.read_to_end(&mut response).await;
        String::from_utf8(response).unwrap()
    };
    let cross_site = "sec-fetch-site: cross-site\r\n";
    for path in Guard::CrossSiteRequests.applicable_paths() {
        let command = match path {
            AccessPath::Redis => "SET key 1",
            AccessPath::Script => "EVAL \"redis.call('SET', 'key', 1)\" 0",
            AccessPath::PubSub => "PUBLISH news hello",
            AccessPath::Connect | AccessPath::OidcLogout => {
                let target = match path {
                    AccessPath::Connect => "/sojourn.session.v1.SessionService/Create",
                    _ => "/oidc/redis/backchannel-logout",
                };
                let response = http_request(
                    &fixture.api_address,
                    &format!("POST {target} HTTP/1.1\r\n{cross_site}"),
                    "",
                );
                assert!(response.unwrap().contains("cross-site requests are not allowed"), "{path:?}");
                continue;
            }
            AccessPath::Http => {
                assert!(
                    post_revoke(&fixture, PASSWORD, cross_site, "token=unknown").starts_with("HTTP/1.1 403")
                );
                continue;
            }
            _ => {
                assert!(post_to_console(&fixture, "logout", cross_site, "").starts_with("HTTP/1.1 403"));
                for page in ["/", "/console/events"] {
                    let rebound =
                        format!("GET {page} HTTP/1.1\r\nhost: rebound.example\r\nconnection: close\r\n\r\n");
                    assert!(exchange(&fixture.http_address, rebound).await.starts_with("HTTP/1.1 421"));
                }
                continue;
            }
        };
        for head in ["POST / HTTP/1.1\r\n", "PUT / HTTP/1.1\r\nHost: localhost\r\n"] {
            let request = format!("{head}\r\nAUTH {ADMIN_USER} '{PASSWORD}'\r\n{command}\r\nQUIT\r\n");
            assert!(!exchange(&fixture.redis_address, request).await.contains("+OK"), "{path:?}");
        }
    }
    fixture.connect_redis_as(ADMIN_USER).await.assert_replies(&[("EXISTS key", "0")]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn client_cannot_flood_the_audit_log_or_inject_large_entries() {
    const REQUESTS: u64 = 3_000;
    let fixture = SecuredNode::start(&default_grants()).await;
    let channel = fixture.daemon.cluster.channel_as_client(0, &AccessPath::Grpc.user_name());
    for (channel, method) in [(&channel, "Get"), (&fixture.node.channel, "Create")] {
        call_rpc(channel, &format!("/sojourn.session.v1.SessionService/{method}"), &"x".repeat(500_000))
            .await
            .unwrap_err();
    }
    call_rpc(&channel, &format!("/a.Service/{}", "x".repeat(5_000)), "").await.unwrap_err();
    let mut redis = fixture.connect_redis_as("redis").await;
    redis.run_pipelined(&vec!["FLUSHDB".to_owned(); REQUESTS as usize]).await;
    fixture.connect_redis_as(ADMIN_USER).await.assert_replies(&[("SET last 1", "OK")]).await;
    fixture.wait_for_audit_entry(&[("client", ADMIN_USER), ("outcome", "OK")]).await;
    let lines = fixture.read_audit_entries();
    // The node's own line lists the keys of its file.
    assert!(lines.iter().all(|line| line["method"] == "api_keys" || line.to_string().len() < 500));
    let listed = lines.iter().filter(|line| line["method"] == "FLUSHDB").count() as u64;
    let omitted: u64 = lines.iter().filter_map(|line| line["omitted_denials"].as_u64()).sum();
    assert!(listed < REQUESTS / 2 && listed + omitted == REQUESTS, "{listed} + {omitted}");
}
