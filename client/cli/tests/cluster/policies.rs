//! Tests the default consistency levels and the limits that a namespace policy applies to requests.

use sojourn_client::directory_types::Policy;
use sojourn_client::{Auth, Changes, Consistency, Durability, Error, SessionId};

use crate::harness::{Cluster, SHORT_NODE_TIMEOUT, eventually};
use crate::shared::{SharedCluster, shop};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_default_to_policy_consistency_level() {
    let cluster = Cluster::start_with_config("eu,us,ap", 1, SHORT_NODE_TIMEOUT);
    let eu = cluster.client("eu").await;
    let created = eu.create(shop()).await.unwrap();
    let strict = Policy {
        write_consistency: Some(Consistency::EachQuorum.number()),
        read_consistency: Some(Consistency::All.number()),
        durability: Some(Durability::Synced.number()),
        ..Policy::default()
    };
    assert_eq!(eu.set_policy(shop(), "", strict).await.unwrap(), Policy { version: 1, ..strict });
    cluster.isolate("eu");
    let set = |name: &str| eu.update(shop(), &created.id, Changes::new().set(name, "1"));
    let shortfall = set("a").await.unwrap_err();
    assert_eq!(shortfall.details().unwrap().reason, "CONSISTENCY_NOT_REACHED", "{shortfall}");
    set("b").consistency(Consistency::LocalOne).await.unwrap();
    let shortfall = eu.get(shop(), &created.id).await.unwrap_err();
    assert_eq!(shortfall.details().unwrap().reason, "READ_CONSISTENCY_NOT_REACHED", "{shortfall}");
    let read = eu.get(shop(), &created.id).consistency(Consistency::LocalOne).await.unwrap();
    assert_eq!((read.session.text("a"), read.session.text("b")), (Some("1"), Some("1")));

    let invalid_policies = [
        ("read_consistency", Policy { read_consistency: Some(Consistency::EachQuorum.number()), ..strict }),
        ("write_consistency", Policy { write_consistency: Some(5), ..strict }),
        ("durability", Policy { durability: Some(-1), ..strict }),
    ];
    for (field, policy) in invalid_policies {
        let error = eu.set_policy(shop(), "", policy).await.unwrap_err();
        assert!(matches!(error, Error::InvalidArgument(_)), "{field}: {error}");
    }
    assert_eq!(eu.policy(shop()).await.unwrap().version, 1);
    eu.set_policy(shop(), "", Policy::default()).await.unwrap();
    set("c").await.unwrap();
    cluster.heal();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn principal_logouts_default_to_policy_consistency_level() {
    let cluster = Cluster::start_with_config("eu,us,ap", 1, SHORT_NODE_TIMEOUT);
    let eu = cluster.client("eu").await;
    let each_quorum =
        Policy { write_consistency: Some(Consistency::EachQuorum.number()), ..Policy::default() };
    eu.set_policy(shop(), "", each_quorum).consistency(Consistency::EachQuorum).await.unwrap();
    let login = || Changes::new().auth(Auth::new("ada"));
    for _ in 0..2 {
        eu.create(shop()).changes(login()).await.unwrap();
    }
    let listed = eu.list_sessions(shop(), "ada").await.unwrap();
    cluster.isolate("eu");

    let revoke_listed = |index: usize| eu.end_session(shop(), "ada", &listed[index].session_ref, "lost");
    let shortfall = revoke_listed(0).await.unwrap_err();
    assert!(matches!(&shortfall, Error::Partial(partial) if partial.applied == ["eu"]), "{shortfall}");
    let receipt = revoke_listed(1).consistency(Consistency::LocalOne).wait_all_regions().await.unwrap();
    assert_eq!(
        receipt.to_string(),
        "applied in eu; pending ap, us",
        "the logout must be applied locally and pending elsewhere"
    );
    let global_logout = || eu.end_all_sessions(shop(), "ada");
    let shortfall = global_logout().await.unwrap_err();
    assert!(matches!(&shortfall, Error::Partial(_)), "{shortfall}");
    global_logout().consistency(Consistency::LocalOne).await.unwrap();

    let logout = ["principal", "logout", "ada", "--namespace", shop(), "--region", "eu", "--timeout", "1s"];
    // Retry, because on a busy machine the partial result may miss the request's last 100 ms and become a
    // plain timeout.
    let is_partial = |line: &[&str]| cluster.cli(line).status.code() == Some(5);
    eventually("the CLI defaults to the policy's consistency level", || async { is_partial(&logout) }).await;
    cluster.cli_ok(&[&logout[..], &["--consistency", "local-one", "--durability", "synced"]].concat());
    let set = eu.set_policy(shop(), "", Policy::default());
    let shortfall = set.consistency(Consistency::EachQuorum).await.unwrap_err();
    assert!(matches!(&shortfall, Error::Partial(_)), "{shortfall}");
    assert_eq!(
        eu.policy(shop()).await.unwrap().write_consistency,
        None,
        "the policy change must be applied despite the error"
    );
    let set = ["policy", "set", "--namespace", shop(), "--region", "eu", "--timeout", "1s"];
    let each_quorum = [&set[..], &["--consistency", "each-quorum"]].concat();
    eventually("the policy change uses the given consistency level", || async { is_partial(&each_quorum) })
        .await;
    cluster.heal();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn policy_limits_session_size_and_rejects_adopted_ids_in_every_region() {
    let cluster = SharedCluster::get();
    let eu = cluster.client("eu").await;
    let us = cluster.client("us").await;
    let text = |length| Changes::new().set("a", "x".repeat(length));
    let before = eu.create(shop()).changes(text(4_000)).await.unwrap();
    let adopted = SessionId::new("minted-by-the-applications-framework");
    let small = us.create(shop()).adopted_id(&adopted).changes(text(1_000)).await.unwrap();
    let policy =
        Policy { session_bytes_max: Some(2_048), adopted_ids_allowed: Some(false), ..Policy::default() };
    eu.set_policy(shop(), "", policy).await.unwrap();
    eventually("the policy replicates to `us`", || async { us.policy(shop()).await.unwrap().version == 1 })
        .await;

    let read = eu.get(shop(), &adopted).after(&small.token).await.unwrap().session;
    assert_eq!(read.text("a").map(str::len), Some(1_000), "a previously adopted ID must remain valid");
    us.create("other").adopted_id(&adopted).await.unwrap();
    us.get(shop(), &before.id).after(&before.token).await.unwrap();
    for client in [&eu, &us] {
        let another = SessionId::new("minted-by-a-framework-as-well");
        let rejected = client.create(shop()).adopted_id(&another).await.unwrap_err();
        assert_eq!(rejected.details().unwrap().reason, "ADOPTED_ID_REFUSED", "{rejected}");
        let field = |rejected: Error| rejected.details().unwrap().metadata["field"].clone();
        for id in [&adopted, &before.id] {
            let rejected = client.update(shop(), id, text(3_000)).await.unwrap_err();
            assert_eq!(field(rejected), "session_bytes_max");
        }
        let rejected = client.create(shop()).changes(text(3_000)).await.unwrap_err();
        assert_eq!(field(rejected), "session_bytes_max");
    }
    let read = us.get(shop(), &before.id).await.unwrap().session;
    assert_eq!(read.text("a").map(str::len), Some(4_000), "an existing oversized session must keep its data");
}
