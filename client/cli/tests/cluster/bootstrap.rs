//! Tests that a cluster is bootstrapped only once.

use std::io::{BufRead, BufReader};
use std::time::Instant;

use sojourn_client::Consistency;
use sojourn_proto::session::v1::GetRequest;
use sojourn_proto::session::v1::session_service_client::SessionServiceClient;
use tonic::Code;

use crate::harness::{Cluster, WAIT_TIMEOUT};
use crate::identities::{combined_output, sojournd_command};
use crate::raw_grpc;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bootstrap_node_with_lost_disk_exits_without_reporting_sessions_missing() {
    let cluster = Cluster::start("eu,us,ap", 1);
    let client = cluster.client("us").await;
    let created = client.create("shop").consistency(Consistency::All).await.unwrap();
    cluster.cli_ok(&["node", "kill", "eu-1"]);
    std::fs::remove_dir_all(cluster.data_dir.path().join("nodes/eu-1")).unwrap();

    // Configure the node as operators typically configure the first one: with `bootstrap = true` and no
    // seeds.
    let file = cluster.data_dir.path().join("config/eu-1.toml");
    let mut config: toml::Table = toml::from_str(&std::fs::read_to_string(&file).unwrap()).unwrap();
    let node = config["node"].as_table_mut().unwrap();
    node.insert("bootstrap".into(), true.into());
    node.insert("seeds".into(), toml::Value::Array(Vec::new()));
    node.remove("bootstrap_wait_ms");
    std::fs::write(&file, toml::to_string(&config).unwrap()).unwrap();
    let mut bootstrap_node = sojournd_command(&file).spawn().unwrap();

    let address = &cluster.addresses("eu")[0];
    let started = Instant::now();
    while bootstrap_node.try_wait().unwrap().is_none() {
        if started.elapsed() > WAIT_TIMEOUT {
            bootstrap_node.kill().unwrap();
            panic!("the node did not exit: {}", combined_output(&bootstrap_node.wait_with_output().unwrap()));
        }
        let Ok(channel) = raw_grpc::connect_channel(address, &cluster.tls_dir(), "client").await else {
            continue;
        };
        let session_id = created.id.reveal().to_owned();
        let get = GetRequest { namespace: "shop".into(), session_id, ..Default::default() };
        if let Err(status) = SessionServiceClient::new(channel).get(get).await
            && status.code() == Code::NotFound
        {
            bootstrap_node.kill().unwrap();
            panic!(
                "the node reported a live session as not found: {}",
                combined_output(&bootstrap_node.wait_with_output().unwrap())
            );
        }
    }
    let output = bootstrap_node.wait_with_output().unwrap();
    assert!(!output.status.success());
    let said = combined_output(&output);
    assert!(said.contains("\"eu-1\"") && said.contains("sojourn node replace eu-1"), "{said}");
}

#[test]
fn nodes_awaiting_bootstrap_report_unreachable_seeds() {
    let mut cluster = Cluster::start("eu,us,ap", 1);
    cluster.stop();
    std::fs::remove_dir_all(cluster.data_dir.path().join("nodes")).unwrap();
    let seeds = ["eu", "us", "ap"].map(|region| cluster.addresses(region).remove(0));
    let configure = |name: &str| {
        let file = cluster.data_dir.path().join(format!("config/{name}.toml"));
        let mut config: toml::Table = toml::from_str(&std::fs::read_to_string(&file).unwrap()).unwrap();
        let node = config["node"].as_table_mut().unwrap();
        node.retain(|key, _| !["bootstrap", "routes"].contains(&key));
        node.insert("founder".into(), "eu-1".into());
        node.insert("seeds".into(), seeds.to_vec().into());
        std::fs::write(&file, toml::to_string(&config).unwrap()).unwrap();
        file
    };
    let checked = combined_output(&sojournd_command(&configure("eu-1")).arg("--check").output().unwrap());
    assert!(checked.contains(&format!("did not respond: {}, {}", seeds[1], seeds[2])), "{checked}");
    assert!(checked.contains("bootstraps a new cluster only once"), "{checked}");

    let mut nodes = ["eu-1", "us-1"].map(|name| sojournd_command(&configure(name)).spawn().unwrap());
    let expected = [format!("check the network: {} (", seeds[2]), format!("unreachable seeds: {}", seeds[2])];
    // Each node eventually gives up and closes its log, so this search cannot block forever.
    let mut logs = nodes.each_mut().map(|node| BufReader::new(node.stderr.take().unwrap()).lines());
    let found: Vec<bool> = logs
        .iter_mut()
        .zip(&expected)
        .map(|(log, text)| log.any(|line| line.unwrap().contains(text)))
        .collect();
    for mut node in nodes {
        node.kill().unwrap();
        node.wait().unwrap();
    }
    assert_eq!(found, [true, true], "{expected:?}");
}
