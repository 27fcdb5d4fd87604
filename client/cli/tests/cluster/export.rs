//! Tests exporting a namespace and importing it into the same cluster or a new one.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use bytes::Bytes;
use futures::stream::StreamExt;
use sojourn_client::directory_types::Policy;
use sojourn_client::export_types::{ExportChunk, ImportResponse};
use sojourn_client::{Auth, Changes, Client, Created, Error};

use crate::harness::{Cluster, FEW_PARTITIONS, eventually};

async fn export_all(client: &Client) -> Vec<ExportChunk> {
    let mut export = client.export("shop");
    let mut chunks = Vec::new();
    while let Some(chunk) = export.next().await.unwrap() {
        assert_eq!(chunk.incomplete, 0);
        chunks.push(chunk);
    }
    chunks
}

fn record_count(chunks: &[ExportChunk]) -> u64 {
    chunks.iter().map(|chunk| chunk.records.len() as u64).sum()
}

async fn import_all(client: &Client, chunks: &[ExportChunk]) -> ImportResponse {
    let mut sum = ImportResponse::default();
    for chunk in chunks {
        sum.add(&client.import("shop", chunk.clone()).await.unwrap());
    }
    sum
}

async fn create_session(client: &Client, number: usize) -> Created {
    let changes = Changes::new()
        .auth(Auth::new("ada").method("pwd"))
        .device("laptop")
        .set("number", number.to_string())
        .add("visits", 3)
        .add_member("tags", "a");
    client.create("shop").changes(changes).await.unwrap()
}

async fn is_revoked(client: &Client, session: &Created) -> bool {
    matches!(client.get("shop", &session.id).await, Err(Error::Revoked(_)))
}

async fn visit_count(client: &Client, session: &Created) -> Option<i64> {
    Some(client.get("shop", &session.id).await.ok()?.session.counter("visits"))
}

/// Creates a data directory with the cluster key and certificates of `cluster`, for a new cluster to import
/// its exports.
pub(crate) fn data_dir_with_same_key(cluster: &Cluster) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    copy_dir_recursive(&cluster.tls_dir(), &dir.path().join("tls"));
    let key = |dir: &Path| dir.join("cluster.key");
    std::fs::copy(key(cluster.data_dir.path()), key(dir.path())).unwrap();
    dir
}

fn copy_dir_recursive(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_dir_recursive(&entry.path(), &to);
        } else {
            std::fs::copy(entry.path(), to).unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn import_into_new_cluster_replicates_to_every_region() {
    let old = Cluster::start("eu,us,ap", 1);
    let eu = old.client("eu").await;
    let us = old.client("us").await;
    let policy = Policy { attributes_max: Some(9), ..Policy::default() };
    eu.set_policy("shop", "", policy).await.unwrap();
    let mut sessions = Vec::new();
    for number in 0..30 {
        sessions.push(create_session(if number % 2 == 0 { &eu } else { &us }, number).await);
    }
    us.create("other").await.unwrap();
    let ended = create_session(&eu, 99).await;
    eu.revoke("shop", &ended.id, "logout").await.unwrap();
    // Another region keeps writing while the export runs.
    us.update("shop", &sessions[0].id, Changes::new().add("visits", 1)).await.unwrap();
    eventually("all writes replicate to `eu`", || async { visit_count(&eu, &sessions[0]).await == Some(4) })
        .await;
    for session in &sessions {
        eventually("the session replicates to `eu`", || async { eu.get("shop", &session.id).await.is_ok() })
            .await;
    }
    let (chunks, ()) = tokio::join!(export_all(&eu), async {
        for session in &sessions {
            us.update("shop", &session.id, Changes::new().set("later", "x")).await.unwrap();
        }
    });
    // The export contains the policy and the 30 live sessions, which carry their list entries.
    assert_eq!(record_count(&chunks), 31);

    let new = Cluster::start_in(data_dir_with_same_key(&old), "eu,us,ap", 1);
    let clients = [new.client("eu").await, new.client("us").await, new.client("ap").await];
    let import_result = import_all(&clients[1], &chunks).await;
    assert_eq!(import_result, ImportResponse { merged: 31, ..Default::default() });
    for client in &clients {
        for (number, session) in sessions.iter().enumerate() {
            eventually("the session replicates to every region", || async {
                client.get("shop", &session.id).await.is_ok()
            })
            .await;
            let read = client.get("shop", &session.id).await.unwrap().session;
            assert_eq!(read.text("number"), Some(number.to_string().as_str()));
            assert_eq!(read.counter("visits"), if number == 0 { 4 } else { 3 });
            assert!(read.has_member("tags", b"a"));
            assert_eq!(read.principal(), Some("ada"));
        }
        assert!(
            client.get("shop", &ended.id).await.is_err(),
            "an ended session must not be restored by the import"
        );
        eventually("the imported sessions are listed", || async {
            client.list_sessions("shop", "ada").await.unwrap().len() == 30
        })
        .await;
        eventually("the imported policy is visible", || async {
            client.policy("shop").await.unwrap().attributes_max == Some(9)
        })
        .await;
    }
    eventually("all replicas converge", || async { new.digests_agree() }).await;

    // Importing again does not undo later writes or revocations.
    clients[0]
        .update("shop", &sessions[0].id, Changes::new().set("number", "new").add("visits", 10))
        .await
        .unwrap();
    clients[0].revoke("shop", &sessions[1].id, "logout").await.unwrap();
    let again = import_all(&clients[0], &chunks).await;
    assert_eq!((again.merged, again.ended, again.unchanged), (0, 1, 30));
    assert!(is_revoked(&clients[0], &sessions[1]).await);
    let read = clients[0].get("shop", &sessions[0].id).await.unwrap().session;
    assert_eq!((read.text("number"), read.counter("visits")), (Some("new"), 14));
    clients[2].end_all_sessions("shop", "ada").await.unwrap();
    eventually("a global logout revokes the imported session", || async {
        is_revoked(&clients[0], &sessions[2]).await
    })
    .await;
    import_all(&clients[0], &chunks).await;
    assert!(is_revoked(&clients[0], &sessions[2]).await);
    let totals = clients[1].status(&new.addresses("us")[0], false).await.unwrap();
    assert_eq!(totals.imported_records_total, 31);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn import_into_same_cluster_preserves_later_writes_and_logouts() {
    let cluster = Cluster::start("eu,us", 2);
    let eu = cluster.client("eu").await;
    let us = cluster.client("us").await;
    let live = create_session(&eu, 1).await;
    let ended = create_session(&us, 2).await;
    for session in [&live, &ended] {
        eventually("the session replicates to `eu`", || async { visit_count(&eu, session).await == Some(3) })
            .await;
    }
    let chunks = export_all(&eu).await;
    assert_eq!(record_count(&chunks), 2);
    us.update("shop", &live.id, Changes::new().add("visits", 5).set("number", "new")).await.unwrap();
    us.revoke("shop", &ended.id, "logout").await.unwrap();
    eventually("the revocation replicates to `eu`", || async { is_revoked(&eu, &ended).await }).await;
    eventually("the update replicates to `eu`", || async { visit_count(&eu, &live).await == Some(8) }).await;
    let import_result = import_all(&us, &chunks).await;
    assert_eq!(
        (import_result.merged, import_result.ended, import_result.conflicting, import_result.refused),
        (0, 1, 0, 0),
        "{import_result:?}"
    );
    for client in [&eu, &us] {
        assert!(is_revoked(client, &ended).await);
        assert_eq!(visit_count(client, &live).await, Some(8), "no increment must be counted twice");
    }

    let changed = |change: &dyn Fn(&mut ExportChunk)| {
        let mut chunk = chunks.iter().find(|chunk| !chunk.records.is_empty()).unwrap().clone();
        change(&mut chunk);
        chunk
    };
    // The record itself is valid. Only its authentication tag shows that no node exported it.
    let forged = changed(&|chunk| chunk.records[0].tag = Bytes::from_static(&[0; 32]));
    assert_eq!(us.import("shop", forged).await.unwrap().refused, 1, "a forged state must be rejected");
    assert_eq!(
        us.import("bank", changed(&|_| ())).await.unwrap().refused,
        1,
        "a state from another namespace must be rejected"
    );
    let foreign = changed(&|chunk| chunk.fingerprint = Bytes::from_static(&[0; 16]));
    let rejected = us.import("shop", foreign).await.unwrap_err();
    assert_eq!(rejected.reason(), "FOREIGN_CLUSTER_KEY");
    let unknown = changed(&|chunk| chunk.lineage = Bytes::from_static(&[0; 3]));
    assert_eq!(us.import("shop", unknown).await.unwrap_err().details().unwrap().metadata["field"], "lineage");
    assert!(matches!(us.export("No Name").next().await, Err(Error::InvalidArgument(_))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cli_exports_and_imports_encrypted_file() {
    let cluster = Cluster::start_with_config("eu", 1, FEW_PARTITIONS);
    let eu = cluster.client("eu").await;
    let session = create_session(&eu, 7).await;
    let path = |name: &str| cluster.data_dir.path().join(name).to_str().unwrap().to_owned();
    let key = path("export.key");
    let file = path("shop.sojourn");
    cluster.cli_ok(&["namespace", "key", "-o", &key]);
    cluster.cli_ok(&["namespace", "export", "shop", "-o", &file, "--key-file", &key]);
    let content = std::fs::read(&file).unwrap();
    for secret in [session.id.reveal().as_bytes(), b"laptop", b"visits"] {
        assert!(!content.windows(secret.len()).any(|bytes| bytes == secret), "the export must be encrypted");
    }
    let import =
        |file: &str, key: &str| cluster.cli_output(&["namespace", "import", file, "--key-file", key]);
    let json = |text: String| serde_json::from_str::<BTreeMap<String, serde_json::Value>>(&text).unwrap();
    let done = json(import(&file, &key));
    assert_eq!((done["unchanged"].as_u64(), done["refused"].as_u64()), (Some(1), Some(0)), "{done:?}");

    let again = cluster.cli_output(&["namespace", "export", "shop", "-o", &file, "--key-file", &key]);
    assert!(again.contains("cannot write"), "an existing file must not be overwritten: {again}");
    let other = path("other.key");
    cluster.cli_ok(&["namespace", "key", "-o", &other]);
    assert!(import(&file, &other).contains("another key file"));
    let truncated = path("cut.sojourn");
    std::fs::write(&truncated, &content[..content.len() - 20]).unwrap();
    assert!(import(&truncated, &key).contains("the file is truncated"));
    assert!(import(&key, &key).contains("not a Sojourn export file"));
}

/// The number of sessions that are exported and imported while nodes are killed.
const SESSION_COUNT: usize = 1_500;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn export_and_import_continue_while_nodes_are_killed() {
    let old = Cluster::start("eu,us", 2);
    let eu = old.client("eu").await;
    let create = || eu.create("shop").changes(Changes::new().set("cart", "x".repeat(100)));
    let created = futures::stream::iter(0..SESSION_COUNT).map(|_| async { create().await.unwrap().id });
    let mut ids: Vec<_> = created.buffer_unordered(64).collect().await;
    eventually("all replicas converge", || async { old.digests_agree() }).await;

    let mut export = eu.export("shop");
    let mut chunks = Vec::new();
    for killed in ["eu-1", "us-2"] {
        while export.progress().0 < if killed == "eu-1" { 40 } else { 120 } {
            chunks.extend(export.next().await.unwrap());
        }
        old.cli_ok(&["node", "kill", killed]);
    }
    while let Some(chunk) = export.next().await.unwrap() {
        chunks.push(chunk);
    }
    let keys: BTreeSet<&[u8]> =
        chunks.iter().flat_map(|chunk| &chunk.records).map(|record| &record.key[..]).collect();
    assert_eq!(
        (keys.len() as u64, export.progress()),
        (record_count(&chunks), (257, 257)),
        "no record must be exported twice"
    );
    // On a busy machine the client may retry a create request, which creates an extra session.
    assert!(keys.len() >= SESSION_COUNT, "{} of {SESSION_COUNT}", keys.len());

    let new = Cluster::start_in(data_dir_with_same_key(&old), "eu,us", 2);
    let eu = new.client("eu").await;
    let us = new.client("us").await;
    let (first, rest) = chunks.split_at(chunks.len() / 2);
    import_all(&eu, first).await;
    new.cli_ok(&["node", "kill", "eu-2"]);
    import_all(&eu, rest).await;
    new.cli_ok(&["node", "restart", "eu-2"]);
    eventually("all replicas converge", || async { new.digests_agree() }).await;
    for id in ids.drain(..).step_by(7) {
        assert!(us.get("shop", &id).await.is_ok());
    }
}
