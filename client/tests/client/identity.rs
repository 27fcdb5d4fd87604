//! Tests that the client verifies each node's certificate and identity.

use sojourn_client::{ClientConfig, ConfigError, Error};

use crate::support::{Cluster, TestCa};

async fn connect_error_message(cluster: &Cluster, mut config: ClientConfig) -> String {
    config.request_timeout_ms = 300;
    match cluster.connect(config).await {
        Err(Error::Unavailable(details)) => details.message,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn rejects_node_of_another_cluster() {
    let cluster = Cluster::start(&[("eu", "eu-1")]);
    let mut config = cluster.config("eu-1");
    config.cluster_id = "prod".into();
    let message = connect_error_message(&cluster, config).await;
    assert!(message.contains("sojourn://dev/node/eu/eu-1"), "{message}");
    assert!(message.contains("sojourn://prod/node/"), "{message}");
}

#[tokio::test]
async fn rejects_node_signed_by_unknown_ca() {
    let cluster = Cluster::start(&[("eu", "eu-1")]);
    let mut config = cluster.config("eu-1");
    config.tls.ca_pem = TestCa::new().issue("sojourn://dev/client/test").ca_pem;
    let message = connect_error_message(&cluster, config).await;
    assert!(message.contains("invalid peer certificate"), "{message}");
}

#[tokio::test]
async fn rejects_node_at_another_nodes_address() {
    let cluster = Cluster::start(&[("eu", "eu-1"), ("eu", "eu-2")]);
    let mut config = cluster.config("eu-2").address_override("eu-1:1", "eu-2:1");
    config.retries_max = 0;
    let client = cluster.connect(config).await.unwrap();
    let failed = client.get("shop", &"any".into()).await.unwrap_err();
    assert!(failed.to_string().contains("expected sojourn://dev/node/eu/eu-1"), "{failed}");
}

#[tokio::test]
async fn distinguishes_malformed_key_from_mismatched_key() {
    let cluster = Cluster::start(&[("eu", "eu-1")]);
    let mut config = cluster.config("eu-1");
    config.tls.key_pem = "no key".into();
    let Err(Error::Config(ConfigError::Invalid { field, .. })) = cluster.connect(config).await else {
        panic!()
    };
    assert_eq!(field, "tls.key_pem");
    let mut config = cluster.config("eu-1");
    config.tls.key_pem = cluster.ca.issue("sojourn://dev/client/other").key_pem;
    let Err(Error::Config(ConfigError::Invalid { problem, .. })) = cluster.connect(config).await else {
        panic!()
    };
    assert!(problem.contains("does not match the certificate"), "{problem}");
}
