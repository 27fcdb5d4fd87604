//! Tests which clients may connect to a cluster, and which nodes may join it.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Instant;

use rcgen::{CertificateParams, KeyPair, SanType};
use sojourn_client::{Client, ClientConfig, TlsConfig};
use sojourn_proto::replication::v1::FetchRequest;
use sojourn_proto::replication::v1::replication_service_client::ReplicationServiceClient;
use sojourn_proto::session::v1::GetRequest;
use sojourn_proto::session::v1::session_service_client::SessionServiceClient;

use crate::harness::{Cluster, WAIT_TIMEOUT, poll_pause};
use crate::raw_grpc;

/// Writes a certificate to `{file}.pem` and its key to `{file}.key`, with `uri` as a subject alternative
/// name.
pub(crate) fn write_certificate(
    dir: &Path,
    file: &str,
    uri: &str,
    sign: impl FnOnce(CertificateParams, &KeyPair) -> String,
) {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    params.subject_alt_names.push(SanType::IpAddress([127, 0, 0, 1].into()));
    params.subject_alt_names.push(SanType::URI(uri.try_into().unwrap()));
    std::fs::write(dir.join(format!("{file}.pem")), sign(params, &key)).unwrap();
    std::fs::write(dir.join(format!("{file}.key")), key.serialize_pem()).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejects_untrusted_certificate_and_client_access_to_replication() {
    let cluster = Cluster::start("eu", 1);
    let address = &cluster.addresses("eu")[0];
    let tls = cluster.tls_dir();
    let get = GetRequest { namespace: "shop".into(), session_id: "A".repeat(43), ..Default::default() };

    let client_uri = format!("sojourn://{}/client/app", cluster.cluster_id());
    write_certificate(&tls, "stranger", &client_uri, |params, key| params.self_signed(key).unwrap().pem());
    if let Ok(channel) = raw_grpc::connect_channel(address, &tls, "stranger").await {
        SessionServiceClient::new(channel)
            .get(get)
            .await
            .expect_err("a certificate from an unknown CA must be rejected");
    }

    let channel = raw_grpc::connect_channel(address, &tls, "client").await.unwrap();
    let status = ReplicationServiceClient::new(channel).fetch(FetchRequest::default()).await.unwrap_err();
    assert_eq!(
        status.code(),
        tonic::Code::PermissionDenied,
        "a client must be denied access to replication: {status}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_with_wrong_cluster_id_fails_to_connect() {
    let cluster = Cluster::start("eu", 1);
    let tls: TlsConfig = cluster.tls_config();
    let config = ClientConfig::new(cluster.addresses("eu"), "another-cluster", tls).region("eu");
    let error = Client::connect(config).await.expect_err("connecting to the wrong cluster must fail");
    assert!(!error.to_string().is_empty());
}

/// Runs a node with an edited copy of the configuration of `eu-1`, and waits for it to exit.
fn run_joining_node(
    cluster: &Cluster,
    name: &str,
    listen: &str,
    edit: impl FnOnce(String) -> String,
) -> Output {
    run_node_until_exit(&write_joining_node_config(cluster, name, listen, edit))
}

/// Writes the configuration for a joining node, as an edited copy of that of `eu-1`, and returns its path.
pub(crate) fn write_joining_node_config(
    cluster: &Cluster,
    name: &str,
    listen: &str,
    edit: impl FnOnce(String) -> String,
) -> PathBuf {
    let dir = cluster.data_dir.path().join("intruder");
    std::fs::create_dir_all(&dir).unwrap();
    let original = std::fs::read_to_string(config_file(cluster, "eu-1")).unwrap();
    let mut config: toml::Table = toml::from_str(&original).unwrap();
    let node = config["node"].as_table_mut().unwrap();
    node.insert("name".into(), name.into());
    node.insert("listen".into(), listen.into());
    node.insert("advertise".into(), listen.into());
    node.insert("bootstrap".into(), false.into());
    node.insert("seeds".into(), toml::Value::Array(vec![cluster.addresses("eu")[0].clone().into()]));
    node.insert("data_dir".into(), dir.join("data").display().to_string().into());
    let file = dir.join("node.toml");
    std::fs::write(&file, edit(toml::to_string(&config).unwrap())).unwrap();
    file
}

pub(crate) fn config_file(cluster: &Cluster, node: &str) -> PathBuf {
    cluster.data_dir.path().join("config").join(format!("{node}.toml"))
}

pub(crate) fn sojournd_command(config: &Path) -> Command {
    use std::os::unix::process::CommandExt;
    let mut command = Command::new(env!("CARGO_BIN_EXE_sojourn"));
    command.arg0("sojournd").arg("--config").arg(config);
    command.stdout(std::process::Stdio::piped()).stderr(std::process::Stdio::piped());
    command
}

/// Runs a node until it exits. Kills the node and panics if it is still running after `WAIT_TIMEOUT`.
pub(crate) fn run_node_until_exit(config: &Path) -> Output {
    let mut child = sojournd_command(config).spawn().unwrap();
    let started = Instant::now();
    while child.try_wait().unwrap().is_none() {
        if started.elapsed() > WAIT_TIMEOUT {
            child.kill().unwrap();
            let output = child.wait_with_output().unwrap();
            panic!("the node did not exit: {}", String::from_utf8_lossy(&output.stderr));
        }
        std::thread::sleep(poll_pause(started));
    }
    child.wait_with_output().unwrap()
}

pub(crate) fn combined_output(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejects_join_with_duplicate_node_name() {
    let cluster = Cluster::start("eu", 1);
    let output = run_joining_node(&cluster, "eu-1", "127.0.0.1:21950", |config| config);
    assert!(!output.status.success());
    assert!(combined_output(&output).contains("eu-1"), "{}", combined_output(&output));
    let members = cluster.client("eu").await.members().await.unwrap().members;
    assert_eq!(members.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejects_join_from_another_cluster() {
    let cluster = Cluster::start("eu", 1);
    let cluster_id = cluster.cluster_id();
    let output = run_joining_node(&cluster, "eu-9", "127.0.0.1:22050", |config| {
        config.replace(&cluster_id, "another-cluster")
    });
    assert!(!output.status.success());
    assert!(combined_output(&output).contains("another-cluster"), "{}", combined_output(&output));
    let members = cluster.client("eu").await.members().await.unwrap().members;
    assert_eq!(members.len(), 1);
}
