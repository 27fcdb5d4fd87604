//! Tests that a node recovers after its disk temporarily rejects writes.

use std::process::Command;

use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};
use sojourn_proto::session::v1 as pb;
use tonic::Status;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use crate::support::daemon::{ChildGuard, DaemonFixture};
use crate::support::nodes::{TestNode, wait_until};

async fn is_serving(node: &TestNode) -> Option<bool> {
    let mut health = HealthClient::new(node.channel.clone());
    let response = health.check(HealthCheckRequest::default()).await.ok()?;
    Some(response.into_inner().status == 1)
}

/// Creates a session with `SYNCED` durability and returns its ID.
async fn create_synced_session(node: &TestNode) -> Result<String, Status> {
    let options = pb::WriteOptions { durability: pb::Durability::Synced.into(), ..Default::default() };
    let request =
        pb::CreateRequest { namespace: "shop".into(), options: Some(options), ..Default::default() };
    Ok(node.session_client().create(request).await?.into_inner().session_id)
}

#[tokio::test(flavor = "multi_thread")]
async fn node_accepts_writes_again_after_disk_space_is_freed() {
    let daemon = DaemonFixture::new("");
    // With SIGXFSZ ignored, a file size limit makes writes fail as they do on a full disk.
    let script = "trap '' XFSZ; exec \"$0\" --config \"$1\"";
    let mut command = Command::new("sh");
    command.args(["-c", script, env!("CARGO_BIN_EXE_sojournd")]).arg(&daemon.config_file);
    // Log to a file, so that logging fails along with the other writes.
    command.stderr(std::fs::File::create(daemon.cluster.dir().join("log")).unwrap());
    let process = ChildGuard(command.spawn().unwrap());
    let original = getrlimit(Resource::Fsize);
    let limit = |current| {
        prlimit(Some(Pid::from_child(&process.0)), Resource::Fsize, Rlimit { current, ..original }).unwrap()
    };
    let node = daemon.cluster.connect_to_process(0).await;
    let earlier_id = create_synced_session(&node).await.unwrap();

    limit(Some(1));
    wait_until("unwell", || async {
        drop(create_synced_session(&node).await);
        is_serving(&node).await == Some(false)
    })
    .await;
    limit(original.current);
    wait_until("the node serves again", || async { is_serving(&node).await == Some(true) }).await;
    wait_until("written", || async { create_synced_session(&node).await.is_ok() }).await;
    node.get_session(&earlier_id).await.unwrap();
}
