//! Tests authentication, grants, client limits and auditing on every access path.

use std::time::{Duration, Instant};

use sojourn_proto::cluster::v1::WatchLayoutRequest;
use sojourn_proto::cluster::v1::cluster_service_client::ClusterServiceClient;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::lab::{ADMIN, FOREIGN, Lab, OWN, PASSWORD, grant, usual_grants};
use super::probe::{Credentials, Outcome, Probe, post_revoke, post_to_console};
use super::table::{Guard, PATHS, Path};
use crate::access::call;
use crate::redis::{Redis, listening};
use crate::support::nodes::{World, free_address, until};

/// Opens a probe for each path that `guard` applies to, and asserts that each is served. This also opens any
/// streams.
async fn served(lab: &Lab, guard: Guard) -> Vec<Probe<'_>> {
    let mut probes = Vec::new();
    for path in guard.paths() {
        let mut probe = Probe::open(lab, path, Credentials::Valid).await;
        assert!(probe.is_served().await, "{path:?}");
        probes.push(probe);
    }
    probes
}

async fn until_none_is_served(probes: &mut [Probe<'_>]) {
    for probe in probes {
        until(&format!("{:?} has ended", probe.path), async || !probe.is_served().await).await;
    }
}

fn with_limit(limit: &str) -> String {
    usual_grants() + &PATHS.map(|path| format!("[[limit]]\nclient = '{}'\n{limit}\n", path.user())).concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_path_serves_a_peer_with_wrong_credentials() {
    let lab = Lab::start(&usual_grants()).await;
    for path in Guard::Authentication.paths() {
        for (credentials, outcome) in
            [(Credentials::Wrong, Outcome::Rejected), (Credentials::Valid, Outcome::Served)]
        {
            let mut probe = Probe::open(&lab, path, credentials).await;
            assert_eq!(probe.request(OWN).await, outcome, "{path:?}");
            assert_eq!(probe.is_served().await, outcome == Outcome::Served, "{path:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_path_reaches_another_tenant_and_each_denial_is_audited() {
    let lab = Lab::start(&usual_grants()).await;
    for path in Guard::Grants.paths() {
        let mut probe = Probe::open(&lab, path, Credentials::Valid).await;
        assert_eq!(probe.request(FOREIGN).await, Outcome::Denied, "{path:?}");
        assert_eq!(probe.request(OWN).await, Outcome::Served, "{path:?}");
        lab.until_audited(&[("client", &path.user()), ("namespace", FOREIGN), ("outcome", "NOT_GRANTED")])
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_and_key_events_stay_in_their_namespace_across_nodes() {
    let world = World::new(&[("eu", "eu-1"), ("us", "us-1")]);
    let file = |name: &str, text: &str| {
        std::fs::write(world.dir().join(name), text).unwrap();
        world.dir().join(name).display().to_string()
    };
    let grants =
        file("grants", &(grant(ADMIN, "*", "'app', 'operate'") + &grant("tenant", FOREIGN, "'app'")));
    let users = format!("users = {{ {ADMIN} = '{0}', tenant = '{0}' }}\n", file("password", PASSWORD));
    let addresses = [free_address(), free_address()];
    let mut nodes = Vec::new();
    for (index, address) in addresses.iter().enumerate() {
        nodes.push(
            world
                .start(index, &format!("{}{users}[access]\ngrants_file = '{grants}'\n", listening(address)))
                .await,
        );
    }
    let connect = async |address: &str, user: &str| {
        let mut redis = Redis::connect(address).await;
        redis.call(&["AUTH", user, PASSWORD]).await;
        redis
    };
    for address in &addresses {
        let mut publisher = connect(&addresses[0], ADMIN).await;
        // The subscriber stays in database 0, as many client libraries do.
        let mut subscriber = connect(address, "tenant").await;
        subscriber.assert_all(&[("PSUBSCRIBE *", "psubscribe * 1")]).await;
        // A node forwards messages only after it learns of the subscriber, so publish in a loop. Messages
        // keep their order, so a leak would show up among them.
        let publish = until("a message arrives", async || {
            for command in [
                "SELECT 0",
                "SET secret 1",
                "DEL secret",
                "PUBLISH news secret",
                "SELECT 1",
                "PUBLISH news own",
            ] {
                publisher.ask(command).await;
            }
            false
        });
        let receive = async {
            for _ in 0..3 {
                assert_eq!(subscriber.try_reply().await.unwrap(), "pmessage * news own");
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
async fn removing_a_grant_reaches_open_connections_and_streams() {
    let lab = Lab::start(&usual_grants()).await;
    let mut probes = served(&lab, Guard::GrantRemoval).await;
    let mut client = ClusterServiceClient::new(lab.daemon.world.channel_as(0, &Path::Grpc.user()));
    let mut layouts = client.watch_layout(WatchLayoutRequest {}).await.unwrap().into_inner();
    // The users keep another grant, so their connections stay open.
    lab.reload_grants(&usual_grants().replace(&format!("['{OWN}']"), &format!("['{FOREIGN}']")));
    until_none_is_served(&mut probes).await;
    lab.reload_grants("");
    until("streams that need no role end with the last grant", async || layouts.message().await.is_err())
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_certificate_or_changed_password_ends_open_connections_on_every_path() {
    let lab = Lab::start(&usual_grants()).await;
    let mut probes = served(&lab, Guard::CredentialRevocation).await;
    // The new CRL is appended to the old one in the same file.
    let authority = lab.daemon.world.authority();
    let lists = authority.revocation_list(&[]) + &authority.revocation_list(&PATHS.map(Path::serial));
    let users = PATHS.map(Path::user);
    let passwords = users.iter().map(|user| (user.as_str(), "another password"));
    lab.reload(&passwords.chain([("crl", lists.as_str())]).collect::<Vec<_>>());
    probes.iter().for_each(Probe::reload);
    until_none_is_served(&mut probes).await;
    for path in Guard::CredentialRevocation.paths() {
        assert_eq!(
            Probe::open(&lab, path, Credentials::Valid).await.request(OWN).await,
            Outcome::Rejected,
            "{path:?}"
        );
    }
    let mut redis = Redis::connect(&lab.redis).await;
    assert_eq!(redis.call(&["AUTH", "redis", "another password"]).await.unwrap(), "OK");
    assert!(post_revoke(&lab, "another password", "", "token=unknown").starts_with("HTTP/1.1 200"));
    lab.node.create().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rate_limit_holds_on_every_path_and_only_for_its_client() {
    let lab = Lab::start(&with_limit("calls_per_second_max = 1")).await;
    for path in Guard::RateLimit.paths() {
        let mut probe = Probe::open(&lab, path, Credentials::Valid).await;
        assert_eq!(probe.request(OWN).await, Outcome::Served, "{path:?}");
        until(&format!("{path:?} is throttled"), async || probe.request(OWN).await == Outcome::Throttled)
            .await;
        lab.node.create().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_of_a_script_count_against_the_rate_limit() {
    let lab = Lab::start(&with_limit("calls_per_second_max = 2")).await;
    let mut redis = lab.redis_as("script").await;
    redis.assert_all(&[("EVAL \"for i = 1, 200 do redis.call('GET', 'k') end\" 1 k", "nil")]).await;
    assert!(redis.ask("GET k").await.contains("TOO_MANY_CALLS"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_connection_limit_of_a_client_holds_on_every_path() {
    let lab = Lab::start(&with_limit("connections_max = 1")).await;
    for path in Guard::ConnectionLimit.paths() {
        let another = async || Probe::open(&lab, path, Credentials::Valid).await.request(OWN).await;
        let mut first = Probe::open(&lab, path, Credentials::Valid).await;
        assert_eq!(first.request(OWN).await, Outcome::Served, "{path:?}");
        assert_eq!(another().await, Outcome::Rejected, "{path:?}");
        assert_eq!(first.request(OWN).await, Outcome::Served, "{path:?}");
        drop(first);
        until(&format!("{path:?} has room again"), async || another().await == Outcome::Served).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_passwords_are_slowed_logged_and_audited_on_every_path() {
    let lab = Lab::start(&usual_grants()).await;
    for path in Guard::PasswordGuessing.paths() {
        for _ in 0..5 {
            assert_eq!(
                Probe::open(&lab, path, Credentials::Wrong).await.request(OWN).await,
                Outcome::Rejected
            );
        }
        let started = Instant::now();
        assert_eq!(
            Probe::open(&lab, path, Credentials::Valid).await.request(OWN).await,
            Outcome::Served,
            "{path:?}"
        );
        assert!(started.elapsed() >= Duration::from_secs(1), "{path:?}");
        let (field, value) = if path == Path::Console {
            ("method", "console login".to_owned())
        } else {
            ("client", path.user())
        };
        lab.until_audited(&[(field, &value), ("outcome", "WRONG_PASSWORD")]).await;
        let is_logged = |line: &str| {
            line.contains("login failed: wrong password") && line.contains(&format!("\"{value}\""))
        };
        assert!(lab.log().lines().any(is_logged), "{path:?}");
    }
    assert!(!lab.log().contains("horse"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_web_page_cannot_use_any_path() {
    let lab = Lab::start(&usual_grants()).await;
    let exchange = async |address: &str, request: String| {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = Vec::new();
        let _ = stream.read_to_end(&mut response).await;
        String::from_utf8(response).unwrap()
    };
    let cross_site = "sec-fetch-site: cross-site\r\n";
    for path in Guard::WebPages.paths() {
        let command = match path {
            Path::Redis => "SET key 1",
            Path::Script => "EVAL \"redis.call('SET', 'key', 1)\" 0",
            Path::PubSub => "PUBLISH news hello",
            Path::Http => {
                assert!(post_revoke(&lab, PASSWORD, cross_site, "token=unknown").starts_with("HTTP/1.1 403"));
                continue;
            }
            _ => {
                assert!(post_to_console(&lab, "logout", cross_site, "").starts_with("HTTP/1.1 403"));
                for page in ["/", "/console/events"] {
                    let rebound =
                        format!("GET {page} HTTP/1.1\r\nhost: rebound.example\r\nconnection: close\r\n\r\n");
                    assert!(exchange(&lab.http, rebound).await.starts_with("HTTP/1.1 421"));
                }
                continue;
            }
        };
        for head in ["POST / HTTP/1.1\r\n", "PUT / HTTP/1.1\r\nHost: localhost\r\n"] {
            let request = format!("{head}\r\nAUTH {ADMIN} '{PASSWORD}'\r\n{command}\r\nQUIT\r\n");
            assert!(!exchange(&lab.redis, request).await.contains("+OK"), "{path:?}");
        }
    }
    lab.redis_as(ADMIN).await.assert_all(&[("EXISTS key", "0")]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_cannot_flood_or_write_into_the_audit_log() {
    const REQUESTS: u64 = 3_000;
    let lab = Lab::start(&usual_grants()).await;
    let channel = lab.daemon.world.channel_as(0, &Path::Grpc.user());
    for (channel, method) in [(&channel, "Get"), (&lab.node.channel, "Create")] {
        call(channel, &format!("/sojourn.session.v1.SessionService/{method}"), &"x".repeat(500_000))
            .await
            .unwrap_err();
    }
    call(&channel, &format!("/a.Service/{}", "x".repeat(5_000)), "").await.unwrap_err();
    let mut redis = lab.redis_as("redis").await;
    redis.ask_together(&vec!["FLUSHDB".to_owned(); REQUESTS as usize]).await;
    lab.redis_as(ADMIN).await.assert_all(&[("SET last 1", "OK")]).await;
    lab.until_audited(&[("client", ADMIN), ("outcome", "OK")]).await;
    let lines = lab.audit();
    assert!(lines.iter().all(|line| line.to_string().len() < 500));
    let listed = lines.iter().filter(|line| line["method"] == "FLUSHDB").count() as u64;
    let omitted: u64 = lines.iter().filter_map(|line| line["omitted_denials"].as_u64()).sum();
    assert!(listed < REQUESTS / 2 && listed + omitted == REQUESTS, "{listed} + {omitted}");
}
