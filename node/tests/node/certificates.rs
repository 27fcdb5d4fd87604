//! Tests certificates that are invalid, expired, revoked, or rotated while a node runs.

use std::process::Stdio;

use rcgen::{ExtendedKeyUsagePurpose, date_time_ymd};
use rustix::process::Signal;
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::session_service_client::SessionServiceClient;

use crate::support::TestCa;
use crate::support::daemon::{ChildGuard, DaemonFixture, http_get, sojournd_command};
use crate::support::nodes::{TestCluster, free_address, wait_for_stable_cluster, wait_until};

const NODE_URI: &str = "sojourn://dev/node/eu/eu-1";
const WRONG_REGION_URI: &str = "sojourn://dev/node/us/eu-1";

#[test]
fn config_check_reports_certificates_that_peers_would_reject() {
    let daemon = DaemonFixture::new("");
    assert!(daemon.run_config_check().status.success());
    let assert_check_reports = |part: &str| {
        let output = daemon.run_config_check();
        let output_text = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.code() == Some(1) && output_text.contains(part), "{part}: {output_text}");
    };
    daemon.issue_node_certificate(NODE_URI, |params| params.not_after = date_time_ymd(2020, 1, 1));
    assert_check_reports("it has expired");
    daemon.issue_node_certificate(NODE_URI, |params| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth]
    });
    assert_check_reports("lacks clientAuth");
    daemon.issue_node_certificate(NODE_URI, |params| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth]
    });
    assert_check_reports("lacks serverAuth");
    daemon.issue_node_certificate(NODE_URI, |params| {
        params.subject_alt_names.retain(|name| !matches!(name, rcgen::SanType::IpAddress(_)))
    });
    assert_check_reports("it is not valid for 127.0.0.1");
    daemon.issue_node_certificate(WRONG_REGION_URI, |_| {});
    assert_check_reports("in region us");
    daemon.issue_node_certificate(NODE_URI, |_| {});
    let config = std::fs::read_to_string(&daemon.config_file).unwrap();
    std::fs::write(&daemon.config_file, config.replace("advertise = '127.0.0.1", "advertise = '0.0.0.0"))
        .unwrap();
    assert_check_reports("which other machines cannot connect to");
}

#[cfg(unix)]
#[tokio::test(flavor = "multi_thread")]
async fn reload_accepts_valid_certificates_and_ignores_invalid_ones() {
    let daemon = DaemonFixture::new("");
    let soon = date_time_ymd(2048, 1, 1);
    let running = ChildGuard(daemon.command().stderr(Stdio::null()).spawn().unwrap());
    let node = daemon.cluster.connect_to_process(0).await;
    let expires = || async { node.status().await.unwrap().certificate_expires_at_ms / 1_000 };
    let first = expires().await;
    daemon.issue_node_certificate(WRONG_REGION_URI, |params| params.not_after = soon);
    running.send_signal(Signal::HUP);
    daemon.issue_node_certificate(NODE_URI, |params| params.not_after = soon);
    running.send_signal(Signal::HUP);
    let soon = u64::try_from(soon.unix_timestamp()).unwrap();
    assert_ne!(first, soon);
    wait_until("the certificate is reloaded", || async { expires().await == soon }).await;
    // The node still serves requests, and never used the certificate for the wrong region.
    assert!(node.create_session().await.session.is_some());
}

/// Only one node has the CRL, so that node must close the connection, whether it dialed or accepted it.
#[cfg(unix)]
#[tokio::test(flavor = "multi_thread")]
async fn revoked_node_stops_replicating_regardless_of_which_side_dialed() {
    const NODES: [(&str, &str); 2] = [("eu", "eu-1"), ("us", "us-1")];
    for revoked in 0..2 {
        let honest = 1 - revoked;
        let cluster = TestCluster::new(&NODES);
        cluster.ca().write_crl(&[]);
        let mut running = Vec::new();
        let mut nodes = Vec::new();
        for (index, (region, name)) in NODES.into_iter().enumerate() {
            let crl = format!("[tls]\ncrl_file = '{}'\n", cluster.dir().join("tls/revoked.pem").display());
            let text = cluster.config_text(index, "");
            let config = cluster.dir().join(format!("{name}.toml"));
            std::fs::write(&config, if index == honest { text.replace("[tls]\n", &crl) } else { text })
                .unwrap();
            let uri = format!("sojourn://dev/node/{region}/{name}");
            cluster
                .ca()
                .issue_with(name, &[&uri], |params| params.serial_number = Some((index as u64 + 1).into()));
            running.push(ChildGuard(sojournd_command(&config).stderr(Stdio::null()).spawn().unwrap()));
            nodes.push(cluster.connect_to_process(index).await);
        }
        wait_for_stable_cluster(&nodes).await;
        cluster.ca().write_crl(&[revoked as u64 + 1]);
        running[honest].send_signal(Signal::HUP);
        for (writer, reader) in [(honest, revoked), (revoked, honest)] {
            wait_until("the link is down", async || {
                !nodes[writer].status().await.unwrap().peers[0].connected
            })
            .await;
            let id = nodes[writer].create_session().await.session_id;
            assert!(nodes[reader].get_session(&id).await.is_err());
        }
    }
}

#[cfg(unix)]
#[tokio::test(flavor = "multi_thread")]
async fn rotates_to_a_ca_with_the_same_subject_while_crls_are_in_use() {
    let daemon = DaemonFixture::new("");
    let dir = daemon.cluster.dir();
    let old = daemon.cluster.ca();
    let new = TestCa::new(&dir.join("new"));
    let read = |name: &str| std::fs::read_to_string(dir.join(name)).unwrap();
    let node_config = read("eu-1.toml").replace("tls/ca.pem", "bundle.pem");
    let crl = format!("[tls]\ncrl_file = '{}'\n", dir.join("lists.pem").display());
    std::fs::write(&daemon.config_file, node_config.replace("[tls]\n", &crl)).unwrap();
    std::fs::write(dir.join("bundle.pem"), read("tls/ca.pem") + &read("new/ca.pem")).unwrap();
    std::fs::write(dir.join("lists.pem"), old.crl_pem(&[1]) + &new.crl_pem(&[2])).unwrap();
    let running = ChildGuard(daemon.command().stderr(Stdio::null()).spawn().unwrap());
    daemon.cluster.connect_to_process(0).await;
    // Both CAs use the same serial numbers, so each CRL must apply only to its own CA.
    let clients = [(old, 1_u64), (old, 2), (&new, 1), (&new, 2)].map(|(authority, serial)| {
        let files = authority.issue_with("rotated", &["sojourn://dev/client/shop"], |params| {
            params.serial_number = Some(serial.into());
        });
        let files = sojourn_node::security::TlsFiles { ca_file: dir.join("bundle.pem"), ..files };
        SessionServiceClient::new(daemon.cluster.channel_with_certificate(0, &files))
    });
    let served = async || {
        let request = pb::CreateRequest { namespace: "shop".into(), ..Default::default() };
        let create = clients.iter().map(async |client| client.clone().create(request.clone()).await.is_ok());
        futures::future::join_all(create).await
    };
    assert_eq!(served().await, [false, true, true, false]);
    std::fs::write(dir.join("bundle.pem"), read("new/ca.pem")).unwrap();
    running.send_signal(Signal::HUP);
    wait_until("the old CA's connection is closed", async || served().await == [false, false, true, false])
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn health_probes_need_no_certificate() {
    let address = free_address();
    let daemon = DaemonFixture::new(&format!("[api]\nhealth_listen = '{address}'\n"));
    let _running = ChildGuard(daemon.command().stderr(Stdio::null()).spawn().unwrap());
    wait_until("alive", || async {
        http_get(&address, "/livez").is_some_and(|response| response.starts_with("HTTP/1.1 200"))
    })
    .await;
    wait_until("ready", || async {
        http_get(&address, "/readyz").is_some_and(|response| response.ends_with("\r\n\r\nready\n"))
    })
    .await;
}
