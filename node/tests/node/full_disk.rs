//! Tests that a node recovers after its disk temporarily rejects writes.

use std::process::Command;

use sojourn_proto::session::v1 as pb;
use tonic::Status;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use crate::support::daemon::{Daemon, Running};
use crate::support::nodes::{TestNode, until};

async fn is_serving(node: &TestNode) -> Option<bool> {
    let mut health = HealthClient::new(node.channel.clone());
    let answer = health.check(HealthCheckRequest::default()).await.ok()?;
    Some(answer.into_inner().status == 1)
}

/// Creates a session with `SYNCED` durability and returns its ID.
async fn create(node: &TestNode) -> Result<String, Status> {
    let options = pb::WriteOptions { durability: pb::Durability::Synced.into(), ..Default::default() };
    let request =
        pb::CreateRequest { namespace: "shop".into(), options: Some(options), ..Default::default() };
    Ok(node.sessions().create(request).await?.into_inner().session_id)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_disk_was_full_takes_writes_again_once_there_is_room() {
    let daemon = Daemon::new("");
    // With SIGXFSZ ignored, a file size limit makes writes fail as they do on a full disk.
    let script = "trap '' XFSZ; exec \"$0\" --config \"$1\"";
    let mut command = Command::new("sh");
    command.args(["-c", script, env!("CARGO_BIN_EXE_sojournd")]).arg(&daemon.config);
    // Log to a file, so that logging fails along with the other writes.
    command.stderr(std::fs::File::create(daemon.world.dir().join("log")).unwrap());
    let process = Running(command.spawn().unwrap());
    let limit = |bytes: &str| {
        let pid = process.0.id().to_string();
        let set = Command::new("prlimit").args(["--pid", &pid, &format!("--fsize={bytes}:")]).status();
        assert!(set.unwrap().success());
    };
    let node = daemon.world.attach(0).await;
    let kept = create(&node).await.unwrap();

    limit("1");
    until("unwell", || async {
        drop(create(&node).await);
        is_serving(&node).await == Some(false)
    })
    .await;
    limit("unlimited");
    until("well again", || async { is_serving(&node).await == Some(true) }).await;
    until("written", || async { create(&node).await.is_ok() }).await;
    node.get(&kept).await.unwrap();
}
