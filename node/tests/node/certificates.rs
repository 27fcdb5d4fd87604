//! Tests certificates that are invalid, expired, revoked, or rotated while a node runs.

use std::process::Stdio;

use rcgen::{ExtendedKeyUsagePurpose, date_time_ymd};
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::session_service_client::SessionServiceClient;

use crate::support::Authority;
use crate::support::daemon::{Daemon, Running, ask, command};
use crate::support::nodes::{World, free_address, settled, until};

const URI: &str = "sojourn://dev/node/eu/eu-1";
const OTHER_URI: &str = "sojourn://dev/node/us/eu-1";

#[test]
fn a_check_finds_what_others_would_refuse() {
    let daemon = Daemon::new("");
    assert!(daemon.check().status.success());
    let finds = |part: &str| {
        let output = daemon.check();
        let said = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.code() == Some(1) && said.contains(part), "{part}: {said}");
    };
    daemon.issue(URI, |params| params.not_after = date_time_ymd(2020, 1, 1));
    finds("it has expired");
    daemon.issue(URI, |params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth]);
    finds("lacks clientAuth");
    daemon.issue(URI, |params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth]);
    finds("lacks serverAuth");
    daemon.issue(URI, |params| {
        params.subject_alt_names.retain(|name| !matches!(name, rcgen::SanType::IpAddress(_)))
    });
    finds("it is not valid for 127.0.0.1");
    daemon.issue(OTHER_URI, |_| {});
    finds("in region us");
    daemon.issue(URI, |_| {});
    let config = std::fs::read_to_string(&daemon.config).unwrap();
    std::fs::write(&daemon.config, config.replace("advertise = '127.0.0.1", "advertise = '0.0.0.0")).unwrap();
    finds("which other machines cannot connect to");
}

#[cfg(unix)]
#[tokio::test(flavor = "multi_thread")]
async fn new_certificates_are_taken_over_and_unfit_ones_are_not() {
    let daemon = Daemon::new("");
    let soon = date_time_ymd(2048, 1, 1);
    let running = Running(daemon.command().stderr(Stdio::null()).spawn().unwrap());
    let node = daemon.world.attach(0).await;
    let expires = || async { node.status().await.unwrap().certificate_expires_at_ms / 1_000 };
    let first = expires().await;
    daemon.issue(OTHER_URI, |params| params.not_after = soon);
    running.signal("HUP");
    daemon.issue(URI, |params| params.not_after = soon);
    running.signal("HUP");
    let soon = u64::try_from(soon.unix_timestamp()).unwrap();
    assert_ne!(first, soon);
    until("taken over", || async { expires().await == soon }).await;
    // The node still serves requests, and never used the certificate for the wrong region.
    assert!(node.create().await.session.is_some());
}

/// Only one node has the CRL, so that node must close the connection, whether it dialed or accepted it.
#[cfg(unix)]
#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_node_stops_replicating_whichever_node_has_dialed() {
    const NODES: [(&str, &str); 2] = [("eu", "eu-1"), ("us", "us-1")];
    for revoked in 0..2 {
        let honest = 1 - revoked;
        let world = World::new(&NODES);
        world.authority().revoke(&[]);
        let mut running = Vec::new();
        let mut nodes = Vec::new();
        for (index, (region, name)) in NODES.into_iter().enumerate() {
            let crl = format!("[tls]\ncrl_file = '{}'\n", world.dir().join("tls/revoked.pem").display());
            let text = world.config_text(index, "");
            let config = world.dir().join(format!("{name}.toml"));
            std::fs::write(&config, if index == honest { text.replace("[tls]\n", &crl) } else { text })
                .unwrap();
            let uri = format!("sojourn://dev/node/{region}/{name}");
            world
                .authority()
                .issue_with(name, &[&uri], |params| params.serial_number = Some((index as u64 + 1).into()));
            running.push(Running(command(&config).stderr(Stdio::null()).spawn().unwrap()));
            nodes.push(world.attach(index).await);
        }
        settled(&nodes).await;
        world.authority().revoke(&[revoked as u64 + 1]);
        running[honest].signal("HUP");
        for (writer, reader) in [(honest, revoked), (revoked, honest)] {
            until("the link is down", async || !nodes[writer].status().await.unwrap().peers[0].connected)
                .await;
            let id = nodes[writer].create().await.session_id;
            assert!(nodes[reader].get(&id).await.is_err());
        }
    }
}

#[cfg(unix)]
#[tokio::test(flavor = "multi_thread")]
async fn a_ca_is_rotated_to_one_with_the_same_subject_while_crls_are_in_use() {
    let daemon = Daemon::new("");
    let dir = daemon.world.dir();
    let old = daemon.world.authority();
    let new = Authority::new(&dir.join("new"));
    let read = |name: &str| std::fs::read_to_string(dir.join(name)).unwrap();
    let own = read("eu-1.toml").replace("tls/ca.pem", "bundle.pem");
    let crl = format!("[tls]\ncrl_file = '{}'\n", dir.join("lists.pem").display());
    std::fs::write(&daemon.config, own.replace("[tls]\n", &crl)).unwrap();
    std::fs::write(dir.join("bundle.pem"), read("tls/ca.pem") + &read("new/ca.pem")).unwrap();
    std::fs::write(dir.join("lists.pem"), old.revocation_list(&[1]) + &new.revocation_list(&[2])).unwrap();
    let running = Running(daemon.command().stderr(Stdio::null()).spawn().unwrap());
    daemon.world.attach(0).await;
    // Both CAs use the same serial numbers, so each CRL must apply only to its own CA.
    let clients = [(old, 1_u64), (old, 2), (&new, 1), (&new, 2)].map(|(authority, serial)| {
        let files = authority.issue_with("rotated", &["sojourn://dev/client/shop"], |params| {
            params.serial_number = Some(serial.into());
        });
        let files = sojourn_node::security::TlsFiles { ca_file: dir.join("bundle.pem"), ..files };
        SessionServiceClient::new(daemon.world.channel_with(0, &files))
    });
    let served = async || {
        let request = pb::CreateRequest { namespace: "shop".into(), ..Default::default() };
        let create = clients.iter().map(async |client| client.clone().create(request.clone()).await.is_ok());
        futures::future::join_all(create).await
    };
    assert_eq!(served().await, [false, true, true, false]);
    std::fs::write(dir.join("bundle.pem"), read("new/ca.pem")).unwrap();
    running.signal("HUP");
    until("the old CA's connection is closed", async || served().await == [false, false, true, false]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn probes_need_no_certificate() {
    let address = free_address();
    let daemon = Daemon::new(&format!("[api]\nhealth_listen = '{address}'\n"));
    let _running = Running(daemon.command().stderr(Stdio::null()).spawn().unwrap());
    until("alive", || async { ask(&address, "/livez").is_some_and(|said| said.starts_with("HTTP/1.1 200")) })
        .await;
    until("ready", || async {
        ask(&address, "/readyz").is_some_and(|said| said.ends_with("\r\n\r\nready\n"))
    })
    .await;
}
