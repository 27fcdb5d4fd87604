//! Tests global logouts, session lists, session limits and policies across regions.

use std::time::{SystemTime, UNIX_EPOCH};

use sojourn_client::directory_types::Policy;
use sojourn_client::{Auth, Changes, Client, Consistency, Created, Error, WatchEvent, WatchKind};

use crate::harness::{Cluster, WAIT_TIMEOUT, eventually};
use crate::shared::{SharedCluster, shop};

async fn log_in(client: &Client, principal: &str, device: &str) -> Result<Created, Error> {
    let created =
        client.create(shop()).changes(Changes::new().auth(Auth::new(principal)).device(device)).await?;
    // Wait for the next millisecond, because only their timestamps order logins in different regions.
    let now_ms = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
    let logged_in_ms = now_ms();
    while now_ms() == logged_in_ms {
        tokio::task::yield_now().await;
    }
    Ok(created)
}

async fn is_live(client: &Client, session: &Created) -> bool {
    client.get(shop(), &session.id).await.is_ok()
}

async fn is_revoked(client: &Client, session: &Created) -> bool {
    matches!(client.get(shop(), &session.id).await, Err(Error::Revoked(_)))
}

async fn list_devices(client: &Client, principal: &str) -> Vec<String> {
    let sessions = client.list_sessions(shop(), principal).await.unwrap();
    sessions.into_iter().map(|session| session.device).collect()
}

/// Covers a common need with other session stores: ending all sessions of one user.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn global_logout_revokes_sessions_not_yet_replicated() {
    let cluster = Cluster::start("eu,us,ap", 1);
    let eu = cluster.pinned_client("eu").await;
    let us = cluster.pinned_client("us").await;
    let known = log_in(&eu, "ada", "laptop").await.unwrap();
    let bob = log_in(&eu, "bob", "phone").await.unwrap();
    us.get(shop(), &known.id).after(&known.token).await.unwrap();

    cluster.isolate("eu");
    let unseen = log_in(&eu, "ada", "tablet").await.unwrap();
    us.end_all_sessions(shop(), "ada").await.unwrap();
    assert!(is_revoked(&us, &known).await, "the logout must apply immediately in its own region");
    assert!(is_live(&eu, &unseen).await, "the partitioned region must not see the logout yet");
    let later = log_in(&us, "ada", "phone").await.unwrap();

    cluster.heal();
    for client in [&eu, &us] {
        for ended in [&known, &unseen] {
            eventually("the session is revoked", || async { is_revoked(client, ended).await }).await;
            let late = client.update(shop(), &ended.id, Changes::new().set("late", "write")).await;
            assert!(
                matches!(&late, Err(Error::Revoked(details)) if details.metadata["revoke_reason"] == "everywhere")
            );
            assert!(matches!(client.touch(shop(), &ended.id).await, Err(Error::Revoked(_))));
        }
        eventually("the later login is live", || async { is_live(client, &later).await }).await;
        eventually("bob is live", || async { is_live(client, &bob).await }).await;
        eventually("only the later login is listed", || async {
            list_devices(client, "ada").await == ["phone"]
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn namespace_logout_revokes_unreplicated_sessions_but_not_later_ones() {
    let cluster = Cluster::start("eu,us", 1);
    let eu = cluster.pinned_client("eu").await;
    let us = cluster.pinned_client("us").await;
    let known = log_in(&eu, "ada", "laptop").await.unwrap();
    let foreign = eu.create("bank").await.unwrap();
    let mut feed = us.watch(shop()).await.unwrap();
    cluster.isolate("eu");
    let unseen = eu.create(shop()).await.unwrap();
    us.end_namespace(shop()).await.unwrap();
    assert!(is_live(&eu, &unseen).await, "the partitioned region must not see the logout yet");
    let later = log_in(&us, "ada", "phone").await.unwrap();
    assert!(is_live(&us, &later).await, "a session created after the logout must stay live");
    cluster.heal();
    for client in [&eu, &us] {
        for ended in [&known, &unseen] {
            eventually("the session is revoked", || async { is_revoked(client, ended).await }).await;
            let late = client.update(shop(), &ended.id, Changes::new().set("late", "write")).await;
            let Err(Error::Revoked(details)) = &late else { panic!("{late:?}") };
            assert_eq!(details.metadata["revoke_reason"], "namespace");
        }
        eventually("the later login is live", || async { is_live(client, &later).await }).await;
    }
    assert!(eu.get("bank", &foreign.id).await.is_ok());
    eu.set_policy(shop(), "aal2", Policy::default()).await.unwrap();
    assert!(is_revoked(&eu, &known).await, "a new policy must not resurrect revoked sessions");
    let logout_event = async {
        loop {
            let events = feed.next().await.unwrap().unwrap();
            let is_namespace_logout = |event: &WatchEvent| {
                event.principal.is_none() && matches!(event.kind, WatchKind::LoggedOut { kept: None })
            };
            if events.iter().any(is_namespace_logout) {
                return;
            }
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, logout_event).await.expect("the change feed must report the logout");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_sessions_and_revokes_one_or_all_but_one() {
    let cluster = SharedCluster::get();
    let eu = cluster.client("eu").await;
    let us = cluster.client("us").await;
    let laptop = log_in(&eu, "ada", "laptop").await.unwrap();
    let phone = log_in(&us, "ada", "phone").await.unwrap();
    let tablet = log_in(&us, "ada", "tablet").await.unwrap();
    eventually("all sessions are listed", || async {
        list_devices(&eu, "ada").await == ["tablet", "phone", "laptop"]
    })
    .await;
    let listed = eu.list_sessions(shop(), "ada").await.unwrap();
    assert_eq!((listed[0].region.as_str(), listed[2].region.as_str()), ("us", "eu"));
    assert!(listed.iter().all(|session| session.level == 1 && session.last_seen_ms >= session.created_at_ms));
    assert!(listed.iter().all(|session| session.created_at_ms > 0 && session.session_ref.len() == 16));

    eu.end_session(shop(), "ada", &listed[1].session_ref, "lost").await.unwrap();
    assert!(is_revoked(&eu, &phone).await);
    eventually("the session is revoked in `us`", || async { is_revoked(&us, &phone).await }).await;
    us.revoke(shop(), &tablet.id, "logout").await.unwrap();
    eventually("ended sessions are no longer listed", || async {
        list_devices(&eu, "ada").await == ["laptop"]
    })
    .await;

    let other = log_in(&eu, "ada", "kiosk").await.unwrap();
    eu.end_all_sessions(shop(), "ada").keep(&laptop.id).consistency(Consistency::EachQuorum).await.unwrap();
    for client in [&eu, &us] {
        assert!(
            is_live(client, &laptop).await && is_revoked(client, &other).await,
            "the logout must be applied in every region"
        );
    }
    let foreign = log_in(&eu, "bob", "").await.unwrap();
    let rejected = eu.end_all_sessions(shop(), "ada").keep(&foreign.id).await;
    assert_eq!(rejected.unwrap_err().details().unwrap().metadata["field"], "keep_session_id");
    assert!(
        is_live(&eu, &laptop).await && is_live(&eu, &foreign).await,
        "a rejected request must change nothing"
    );
    let unknown = eu.end_session(shop(), "ada", &[7; 16], "lost").await;
    assert!(matches!(unknown, Err(Error::NotFound)), "{unknown:?}");
    let short = eu.end_session(shop(), "ada", &[7; 3], "lost").await.unwrap_err();
    assert_eq!(short.details().unwrap().metadata["field"], "session_ref");
    let nobody = eu.list_sessions(shop(), "").await.unwrap_err();
    assert_eq!(nobody.details().unwrap().metadata["field"], "principal");
    let long = "x".repeat(4_000);
    let session = log_in(&eu, &long, "laptop").await.unwrap();
    assert_eq!(list_devices(&eu, &long).await, ["laptop"]);
    eu.end_all_sessions(shop(), &long).await.unwrap();
    assert!(is_revoked(&eu, &session).await, "global logout must accept any principal that can log in");
}

/// Guards against a known failure of other session stores, in which a user with a limit of 50 sessions had
/// 1,200.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn session_limit_revokes_same_sessions_in_every_region() {
    let cluster = Cluster::start("eu,us,ap", 1);
    let eu = cluster.client("eu").await;
    let us = cluster.client("us").await;
    let policy = Policy { sessions_max: Some(2), ..Policy::default() };
    let set = eu.set_policy(shop(), "", policy).await.unwrap();
    assert_eq!((set.version, set.sessions_max), (1, Some(2)));
    eventually("the policy replicates to `us`", || async { us.policy(shop()).await.unwrap() == set }).await;

    let mut sessions = Vec::new();
    for device in ["1", "2", "3"] {
        sessions.push(log_in(&eu, "ada", device).await.unwrap());
    }
    assert_eq!(list_devices(&eu, "ada").await, ["3", "2"]);
    assert!(is_revoked(&eu, &sessions[0]).await);
    eventually("the session list replicates to `us`", || async {
        list_devices(&us, "ada").await == ["3", "2"]
    })
    .await;

    cluster.isolate("eu");
    for (client, device) in [(&eu, "4"), (&us, "5"), (&eu, "6"), (&us, "7")] {
        sessions.push(log_in(client, "ada", device).await.unwrap());
    }
    // Each side of the network partition enforces the limit separately. Until it heals, the total can reach
    // the limit times the number of sides, but no more.
    assert_eq!(list_devices(&eu, "ada").await, ["6", "4"]);
    assert_eq!(list_devices(&us, "ada").await, ["7", "5"]);
    let mut live_anywhere = 0;
    for session in &sessions {
        live_anywhere += usize::from(is_live(&eu, session).await || is_live(&us, session).await);
    }
    assert_eq!(live_anywhere, 2 * 2);
    cluster.heal();
    for client in [&eu, &us] {
        eventually("only the newest two sessions remain", || async {
            list_devices(client, "ada").await == ["7", "6"]
        })
        .await;
        for (session, expected_live) in sessions.iter().zip([false, false, false, false, false, true, true]) {
            assert_eq!(is_live(client, session).await, expected_live);
        }
    }

    let reject_policy = Policy { refuse_beyond_sessions_max: Some(true), ..set };
    eu.set_policy(shop(), "", reject_policy).await.unwrap();
    let rejected = log_in(&eu, "ada", "8").await.unwrap_err();
    assert_eq!(rejected.details().unwrap().reason, "TOO_MANY_SESSIONS");
    assert_eq!(list_devices(&eu, "ada").await, ["7", "6"], "a rejected login must not be listed");
    eu.revoke(shop(), &sessions[6].id, "logout").await.unwrap();
    log_in(&eu, "ada", "9").await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn policy_applies_to_new_sessions_in_every_region() {
    let cluster = SharedCluster::get();
    let eu = cluster.client("eu").await;
    let us = cluster.client("us").await;
    let before = eu.create(shop()).await.unwrap();
    let limits = Policy { attributes_max: Some(1), value_bytes_max: Some(4), ..Policy::default() };
    eu.set_policy(shop(), "aal2", limits).await.unwrap();
    eventually("the policy replicates to `us`", || async { us.policy(shop()).await.unwrap().version == 1 })
        .await;
    let after = us.create(shop()).changes(Changes::new().set("a", "1")).await.unwrap();
    assert_eq!(after.session.idle_timeout_ms, 3_600_000);
    assert_eq!(after.session.absolute_deadline_ms - after.session.created_at_ms, 86_400_000);
    let too_long = us.create(shop()).idle_timeout_ms(3_600_001).await.unwrap_err();
    assert_eq!(too_long.details().unwrap().metadata["field"], "idle_timeout_ms");
    let too_many = us.update(shop(), &after.id, Changes::new().set("b", "1")).await.unwrap_err();
    assert_eq!(too_many.details().unwrap().metadata["field"], "attributes_max");
    let too_large = us.update(shop(), &after.id, Changes::new().set("a", "12345")).await.unwrap_err();
    assert_eq!(too_large.details().unwrap().metadata["field"], "value_bytes_max");
    assert!(
        us.create("other").idle_timeout_ms(3_600_001).await.is_ok(),
        "the policy must not apply to another namespace"
    );
    let existing = eu.get(shop(), &before.id).await.unwrap().session;
    assert_eq!(
        existing.expires_at_ms, before.session.expires_at_ms,
        "an existing session must keep its original limits"
    );

    let tight = Policy { absolute_timeout_ms: Some(1_000), tighten_at_once: Some(true), ..Policy::default() };
    eu.set_policy(shop(), "", tight).await.unwrap();
    for client in [&eu, &us] {
        eventually("the session expires", || async {
            matches!(client.get(shop(), &before.id).await, Err(Error::NotFound))
        })
        .await;
    }
    let out_of_range = Policy { absolute_timeout_ms: Some(1), ..Policy::default() };
    let rejected = eu.set_policy(shop(), "", out_of_range).await.unwrap_err();
    assert_eq!(rejected.details().unwrap().metadata["field"], "absolute_timeout_ms");
    let rejected = eu.set_policy(shop(), "aal9", Policy::default()).await.unwrap_err();
    assert_eq!(rejected.details().unwrap().metadata["field"], "preset");
    assert_eq!(eu.policy(shop()).await.unwrap().version, 2, "a rejected request must change nothing");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cli_manages_principal_sessions_and_policies() {
    let cluster = Cluster::start("eu", 1);
    let id = |output: std::process::Output| {
        let json: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        json["session_id"].as_str().unwrap().to_owned()
    };
    let exempted = id(cluster.cli(&["session", "create", "--principal", "ada", "--device", "laptop"]));
    let other = id(cluster.cli(&["session", "create", "--principal", "ada", "--device", "phone"]));
    let listed = cluster.cli_output(&["principal", "sessions", "ada"]);
    assert!(listed.contains("laptop") && listed.contains("phone"), "{listed}");
    assert!(!listed.contains(&exempted) && !listed.contains(&other), "the list must not reveal session IDs");
    cluster.cli_ok(&["principal", "logout", "ada", "--keep", &exempted]);
    let listed = cluster.cli_output(&["principal", "sessions", "ada"]);
    assert!(listed.contains("laptop") && !listed.contains("phone"), "{listed}");
    cluster.cli_ok(&["policy", "set", "--preset", "aal3", "--sessions-max", "3"]);
    let printed = cluster.cli_output(&["policy", "show"]);
    assert!(printed.contains("900000"), "{printed}");
    let listed = cluster.cli_output(&["policy", "list"]);
    assert!(listed.contains("\"default\"") && listed.contains("900000"), "{listed}");
    let error_output = cluster.cli_output(&["policy", "set", "--sessions-max", "5000"]);
    assert!(error_output.contains("sessions_max is 5000; it must be from 0 to 1000"), "{error_output}");
    let sessions = cluster.cli(&["principal", "sessions", "ada"]);
    let sessions: serde_json::Value = serde_json::from_slice(&sessions.stdout).unwrap();
    let reference = sessions["sessions"][0]["session_ref"].as_str().unwrap();
    cluster.cli_ok(&["principal", "end", "ada", reference, "--wait", "all", "--durability", "synced"]);
    let error_output = cluster.cli_output(&["principal", "end", "ada", "12"]);
    assert!(error_output.contains("32 hexadecimal digits"), "{error_output}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paginated_policy_list_is_complete_in_every_region() {
    let cluster = Cluster::start("eu,us,ap", 1);
    let eu = cluster.client("eu").await;
    let us = cluster.client("us").await;
    let mut wanted: Vec<String> = (0..7).map(|number| format!("shop-{number}")).collect();
    for (number, namespace) in (1..).zip(&wanted) {
        let policy = Policy { sessions_max: Some(number), ..Policy::default() };
        eu.set_policy(namespace, "", policy).await.unwrap();
        // Principal records share the global partition with policies, so the listing must skip them.
        eu.create(namespace).changes(Changes::new().auth(Auth::new("ada"))).await.unwrap();
    }
    wanted.sort();
    for client in [&eu, &us] {
        eventually("all policies are listed", || async {
            let mut listed = list_policy_namespaces(client, 3).await;
            listed.sort();
            listed == wanted
        })
        .await;
    }
    let page = us.list_policies(1_000, &[]).await.unwrap();
    let total = page.policies.iter().map(|it| it.policy.as_ref().unwrap().sessions_max.unwrap()).sum::<u64>();
    assert_eq!((page.policies.len(), total), (7, 28));
    let error = us.list_policies(1_001, &[]).await.unwrap_err();
    assert_eq!(error.details().unwrap().metadata["field"], "policies_max");
    let error = us.list_policies(0, &[1, 2]).await.unwrap_err();
    assert_eq!(error.details().unwrap().metadata["field"], "page_token");
}

async fn list_policy_namespaces(client: &Client, policies_max: u32) -> Vec<String> {
    let mut namespaces = Vec::new();
    let mut token = Vec::new();
    loop {
        let page = client.list_policies(policies_max, &token).await.unwrap();
        assert!(page.policies.len() <= policies_max as usize);
        namespaces.extend(page.policies.into_iter().map(|it| it.namespace));
        if page.next_page_token.is_empty() {
            return namespaces;
        }
        token = page.next_page_token.to_vec();
    }
}
