//! Tests revocation receipts, and writes that end in partial success.

use sojourn_client::{Auth, CausalToken, Changes, Client, Consistency, Created, Error, Receipt};

use crate::harness::{Cluster, SHORT_NODE_TIMEOUT, eventually};

async fn is_revoked(client: &Client, session: &Created) -> bool {
    matches!(client.get("shop", &session.id).await, Err(Error::Revoked(_)))
}

async fn fetch_receipt(client: &Client, session: &Created, token: &CausalToken) -> Option<Receipt> {
    client.receipt("shop", &session.id, token).await.ok()
}

/// Guards against a known failure of other session stores, in which a logout never reaches another region.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn logout_reaches_every_region_after_partition_and_restart() {
    let cluster = Cluster::start_with_config("eu,us,ap", 1, SHORT_NODE_TIMEOUT);
    let eu = cluster.pinned_client("eu").await;
    let us = cluster.pinned_client("us").await;
    let ap = cluster.pinned_client("ap").await;
    let session = eu.create("shop").await.unwrap();
    for client in [&us, &ap] {
        client.get("shop", &session.id).after(&session.token).await.unwrap();
    }
    cluster.isolate("ap");
    let revoked = eu.revoke("shop", &session.id, "logout").wait_regions(["us"]).await.unwrap();
    assert_eq!(revoked.receipt.to_string(), "applied in eu, us; pending ap");
    assert!(is_revoked(&us, &session).await, "a region listed as applied must have the revocation");
    assert!(
        ap.get("shop", &session.id).await.is_ok(),
        "the partitioned region must not see the revocation yet"
    );
    let token = revoked.receipt.token;
    let waited = us.receipt("shop", &session.id, &token).wait_all_regions().await.unwrap();
    assert_eq!(
        waited.to_string(),
        "applied in eu, us; pending ap",
        "a wait that times out must return the receipt, not an error"
    );
    let pending = ap.receipt("shop", &session.id, &token).await.unwrap();
    assert!(!pending.regions["ap"].applied, "{pending}");

    cluster.cli_ok(&["node", "kill", "eu-1"]);
    cluster.cli_ok(&["node", "restart", "eu-1"]);
    eventually("the restarted node returns the same receipt", || async {
        fetch_receipt(&eu, &session, &token)
            .await
            .is_some_and(|it| it.to_string() == "applied in eu, us; pending ap")
    })
    .await;

    cluster.heal();
    for client in [&eu, &us, &ap] {
        eventually("every region reports a complete receipt", || async {
            let waited = client.receipt("shop", &session.id, &token).wait_all_regions().await;
            waited.is_ok_and(|receipt| receipt.is_complete())
        })
        .await;
        assert!(is_revoked(client, &session).await, "a complete receipt must mean the session is revoked");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn global_logout_and_revocation_by_reference_return_receipts() {
    let cluster = Cluster::start_with_config("eu,us,ap", 1, SHORT_NODE_TIMEOUT);
    let eu = cluster.pinned_client("eu").await;
    let us = cluster.pinned_client("us").await;
    let login = |device| Changes::new().auth(Auth::new("ada")).device(device);
    let laptop = eu.create("shop").changes(login("laptop")).await.unwrap();
    us.get("shop", &laptop.id).after(&laptop.token).await.unwrap();
    eu.create("shop").changes(login("phone")).await.unwrap();
    let listed = eu.list_sessions("shop", "ada").await.unwrap();

    cluster.isolate("eu");
    let ended = eu.end_session("shop", "ada", &listed[0].session_ref, "lost").await.unwrap();
    assert_eq!(ended.to_string(), "applied in eu; pending ap, us");
    let global_logout = eu.end_all_sessions("shop", "ada").wait_all_regions().await.unwrap();
    assert_eq!(global_logout.receipt.to_string(), "applied in eu; pending ap, us");
    let again = eu.principal_receipt(&global_logout.receipt.token).await.unwrap();
    assert_eq!(again.to_string(), "applied in eu; pending ap, us");

    cluster.heal();
    for client in [&eu, &us, &cluster.pinned_client("ap").await] {
        eventually("the receipt is complete", || async {
            let waited = client.principal_receipt(&global_logout.receipt.token).wait_all_regions().await;
            waited.is_ok_and(|receipt| receipt.is_complete())
        })
        .await;
        assert!(is_revoked(client, &laptop).await, "a complete receipt must mean the session is revoked");
    }
    let error = eu.receipt("shop", &laptop.id, &global_logout.receipt.token).await.unwrap_err();
    assert_eq!(error.details().unwrap().metadata["field"], "token");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partial_success_reports_regions_and_keeps_write() {
    let cluster = Cluster::start_with_config("eu,us,ap", 1, SHORT_NODE_TIMEOUT);
    let eu = cluster.pinned_client("eu").await;
    let us = cluster.pinned_client("us").await;
    let session = eu.create("shop").await.unwrap();
    us.get("shop", &session.id).after(&session.token).await.unwrap();
    let error = eu.revoke("shop", &session.id, "logout").wait_regions(["mars"]).await.unwrap_err();
    assert_eq!(error.details().unwrap().metadata["field"], "wait.regions");
    assert!(eu.get("shop", &session.id).await.is_ok(), "a rejected request must change nothing");

    cluster.isolate("eu");
    let update = eu.update("shop", &session.id, Changes::new().set("partly", "yes"));
    let update = update.consistency(Consistency::EachQuorum);
    let Err(Error::Partial(partial)) = update.await else { panic!("expected `Error::Partial`") };
    assert_eq!(
        (partial.applied, partial.pending),
        (vec!["eu".to_owned()], vec!["ap".to_owned(), "us".to_owned()])
    );
    assert!(
        partial.details.message.starts_with("applied in eu; pending in ap, us"),
        "{}",
        partial.details.message
    );
    let create = eu.create("shop").consistency(Consistency::EachQuorum);
    let Err(Error::Partial(created)) = create.await else { panic!("expected `Error::Partial`") };
    let first_id = created.new_id.unwrap();
    let rotate = eu.rotate("shop", &first_id).consistency(Consistency::EachQuorum);
    let Err(Error::Partial(rotated)) = rotate.await else { panic!("expected `Error::Partial`") };
    let id = rotated.new_id.unwrap();
    assert!(
        id != first_id && eu.get("shop", &id).await.is_ok(),
        "a partial rotation must return a usable new ID"
    );
    let revoke = eu.revoke("shop", &session.id, "logout").consistency(Consistency::EachQuorum);
    let Err(Error::Partial(revoked)) = revoke.await else { panic!("expected `Error::Partial`") };
    let once_more = eu.revoke("shop", &session.id, "logout").consistency(Consistency::EachQuorum);
    let Err(Error::Partial(again)) = once_more.await else { panic!("expected `Error::Partial`") };
    assert_eq!((again.applied, again.pending), (revoked.applied.clone(), revoked.pending.clone()));
    let pending = eu.receipt("shop", &session.id, &revoked.token).await.unwrap();
    assert_eq!(pending.to_string(), "applied in eu; pending ap, us");

    cluster.heal();
    eventually("the partially acknowledged write is replicated", || async {
        let read = us.get("shop", &session.id).after(&revoked.token).await;
        matches!(read, Err(Error::Revoked(_)))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cli_reports_receipts_and_partial_successes() {
    let cluster = Cluster::start_with_config("eu,us,ap", 1, SHORT_NODE_TIMEOUT);
    let json = |output: std::process::Output| -> serde_json::Value {
        let text = if output.stdout.is_empty() { output.stderr } else { output.stdout };
        serde_json::from_slice(&text).unwrap()
    };
    let create = || json(cluster.cli(&["session", "create", "--region", "eu", "--consistency", "all"]));
    let id = |create_output: serde_json::Value| create_output["session_id"].as_str().unwrap().to_owned();
    let first = id(create());
    let second = id(create());

    let revoked = json(cluster.cli(&["session", "revoke", &first, "--wait", "all", "--region", "us"]));
    assert_eq!(revoked["receipt"]["complete"], true, "{revoked}");
    let token = revoked["receipt"]["token"].as_str().unwrap();
    let receipt = json(cluster.cli(&["session", "receipt", &first, "--token", token, "--wait", "eu,us"]));
    let applied = receipt["regions"].as_array().unwrap().iter().filter(|region| region["applied"] == true);
    let applied: Vec<_> = applied.filter_map(|region| region["region"].as_str()).collect();
    assert!(["eu", "us"].iter().all(|waited| applied.contains(waited)), "{receipt}");

    cluster.isolate("eu");
    let each_quorum = ["--consistency", "each-quorum", "--region", "eu", "--timeout", "10s"];
    let partly = cluster.cli(&[&["session", "revoke", &second], &each_quorum[..]].concat());
    assert_eq!(partly.status.code(), Some(5));
    let partly = json(partly);
    assert_eq!(partly["partial"]["applied_regions"], serde_json::json!(["eu"]), "{partly}");
    assert_eq!(partly["partial"]["pending_regions"], serde_json::json!(["ap", "us"]), "{partly}");
    let created = json(cluster.cli(&[&["session", "create"], &each_quorum[..]].concat()));
    let got = cluster.cli(&["session", "get", created["partial"]["session_id"].as_str().unwrap()]);
    assert!(got.status.success(), "{created}");
    let token = partly["partial"]["causal_token"].as_str().unwrap();
    let pending = json(cluster.cli(&["session", "receipt", &second, "--token", token, "--region", "eu"]));
    assert_eq!((&pending["complete"], &pending["regions"][0]["applied"]), (&false.into(), &false.into()));
}
