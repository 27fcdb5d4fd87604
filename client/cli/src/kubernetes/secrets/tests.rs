//! Tests the plan against an in-memory set of Secrets, and verifies the certificates with rustls.

use std::collections::BTreeMap;
use std::sync::Arc;

use clap::Parser;
use rustls::RootCertStore;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::UnixTime;
use sojourn_files::pem;
use sojourn_node::internal::{KeyFile, KeyKind};
use time::{Duration, OffsetDateTime};

use super::claims::Claim;
use super::plan::Installation;
use super::secret::{Entries, Secret, SecretId};
use crate::args::{Cli, Command, KubernetesCommand};

const EU: &str =
    "--region eu --host s.eu.svc --host 2001:DB8::0:1 --client shop=shop/login --other-region us";
const US: &str = "--region us --host s.us.svc --join-secret s-join-us";

/// The Secrets of a Kubernetes cluster, and its clock.
#[derive(Default)]
struct Kubernetes {
    secrets: BTreeMap<SecretId, Secret>,
    /// The region of the existing data volumes.
    volume_region: Option<&'static str>,
    day: i64,
}

fn id(path: &str) -> SecretId {
    let (namespace, name) = path.split_once('/').unwrap();
    SecretId { namespace: namespace.to_owned(), name: name.to_owned() }
}

impl Kubernetes {
    fn with_first_region() -> Self {
        let mut kubernetes = Self::default();
        kubernetes.run("eu", EU).unwrap();
        kubernetes
    }

    fn now(&self) -> OffsetDateTime {
        OffsetDateTime::UNIX_EPOCH + Duration::days(20_000 + self.day)
    }

    /// Runs the command for the installation `s`, and returns the names of the Secrets that it wrote.
    fn run(&mut self, namespace: &str, flags: &str) -> Result<Vec<String>, String> {
        let line = format!(
            "sojourn kubernetes secrets s --cluster-id prod --replicas-max 2 --pod-domain nodes \
             --redis-url rediss://s:6379 {flags}"
        );
        let Command::Kubernetes(KubernetesCommand::Secrets(args)) = Cli::parse_from(line.split(' ')).command
        else {
            panic!("{line}")
        };
        let volume = |region: &str| Claim {
            cluster_id: "prod".to_owned(),
            region: region.to_owned(),
            may_have_data: true,
        };
        let mut installation = Installation {
            args: &args,
            namespace,
            secrets: self.secrets.clone(),
            volumes: self.volume_region.map(volume).into_iter().collect(),
            now: self.now(),
        };
        let ids = installation.secret_ids();
        installation.secrets.retain(|id, _| ids.contains(id));
        let plan = installation.plan().map_err(|error| error.to_string())?;
        for write in &plan.writes {
            let stored = Secret::from_object(&write.id, &write.secret.to_object(&write.id, "s")).unwrap();
            self.secrets.insert(write.id.clone(), stored);
        }
        Ok(plan.writes.into_iter().map(|write| write.id.name).collect())
    }

    fn entry(&self, secret: &str, key: &str) -> String {
        self.secrets[&id(secret)].entries[key].clone()
    }

    fn insert(&mut self, secret: &str, entries: &[(&str, &str)]) {
        let entries: Entries =
            entries.iter().map(|(key, text)| ((*key).to_owned(), (*text).to_owned())).collect();
        self.secrets.insert(id(secret), Secret { entries, ..Secret::default() });
    }

    fn copy_join_secret(&mut self) {
        let manifest = serde_json::from_str(&self.entry("eu/s-join-us", "manifest")).unwrap();
        let target = id("us/s-join-us");
        self.secrets.insert(target.clone(), Secret::from_object(&target, &manifest).unwrap());
    }

    /// Returns whether a client that trusts `roots` accepts the region's second node as `host`.
    fn is_trusted(&self, roots: &str, region: &str, host: &'static str) -> bool {
        let mut store = RootCertStore::empty();
        store.add_parsable_certificates(pem::parse_certificates(roots).unwrap());
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let verifier = WebPkiServerVerifier::builder_with_provider(store.into(), provider).build().unwrap();
        let chain = self.entry(&format!("{region}/s-nodes"), &format!("s-{region}-1.crt"));
        let chain = pem::parse_certificates(&chain).unwrap();
        let now = UnixTime::since_unix_epoch((self.now() - OffsetDateTime::UNIX_EPOCH).unsigned_abs());
        verifier.verify_server_cert(&chain[0], &chain[1..], &host.try_into().unwrap(), &[], now).is_ok()
    }
}

#[track_caller]
fn assert_fails(outcome: Result<Vec<String>, String>, expected: &str) {
    let error = outcome.unwrap_err();
    assert!(error.contains(expected), "{error}");
}

const LEAF_SECRETS: [&str; 4] = ["s-nodes", "s-operator", "s-backup", "login"];

#[test]
fn first_run_issues_trusted_certificates_and_second_run_writes_nothing() {
    let mut kubernetes = Kubernetes::with_first_region();
    let roots = kubernetes.entry("shop/login", "ca.crt");
    for host in ["s-eu-1.nodes", "s.eu.svc", "2001:db8::1"] {
        assert!(kubernetes.is_trusted(&roots, "eu", host), "{host}");
    }
    assert!(!kubernetes.is_trusted(&roots, "eu", "s-eu-0.nodes"));
    kubernetes.volume_region = Some("eu");
    assert_eq!(kubernetes.run("eu", EU).unwrap(), [""; 0]);
}

#[test]
fn certificates_are_renewed_at_half_life_on_request_and_when_settings_change() {
    let mut kubernetes = Kubernetes::with_first_region();
    kubernetes.day = 44;
    assert_eq!(kubernetes.run("eu", EU).unwrap(), [""; 0]);
    kubernetes.day = 46;
    assert_eq!(kubernetes.run("eu", EU).unwrap(), LEAF_SECRETS);
    assert_eq!(kubernetes.run("eu", &format!("{EU} --host extra")).unwrap(), ["s-nodes"]);
    assert_eq!(kubernetes.run("eu", &format!("{EU} --days 30")).unwrap(), LEAF_SECRETS);

    let client_key = kubernetes.entry("shop/login", "tls.key");
    let region_key = kubernetes.entry("eu/s-join-us", "tls.key");
    let forced = format!("{EU} --days 30 --renewal-id 1");
    kubernetes.run("eu", &forced).unwrap();
    assert_ne!(kubernetes.entry("shop/login", "tls.key"), client_key);
    assert_eq!(kubernetes.entry("eu/s-join-us", "tls.key"), region_key);
    assert_eq!(kubernetes.run("eu", &forced).unwrap(), [""; 0]);
}

#[test]
fn existing_data_prevents_new_keys_and_a_new_identity() {
    for missing in ["eu/s-keys", "eu/s-ca"] {
        let mut kubernetes = Kubernetes::with_first_region();
        kubernetes.volume_region = Some("eu");
        kubernetes.secrets.remove(&id(missing));
        assert_fails(kubernetes.run("eu", EU), &format!("{missing} is missing"));
    }
    let mut kubernetes = Kubernetes::with_first_region();
    kubernetes.volume_region = Some("eu");
    assert_fails(kubernetes.run("eu", "--region ap"), "cannot be changed");
    kubernetes.secrets.get_mut(&id("eu/s-keys")).unwrap().entries.remove("disk.key");
    assert_fails(kubernetes.run("eu", EU), "no entry disk.key");
}

#[test]
fn second_region_shares_keys_and_trust_but_not_the_root_key() {
    let mut kubernetes = Kubernetes::with_first_region();
    assert_fails(kubernetes.run("us", US), "us/s-join-us does not exist");
    kubernetes.copy_join_secret();
    assert_fails(kubernetes.run("us", "--region ap --join-secret s-join-us"), "is for region \"us\"");
    assert_fails(kubernetes.run("us", &format!("{US} --other-region ap")), "path length of 0");
    kubernetes.run("us", US).unwrap();
    assert_eq!(kubernetes.run("us", US).unwrap(), [""; 0]);

    let is_shared = |key| kubernetes.entry("eu/s-keys", key) == kubernetes.entry("us/s-keys", key);
    assert_eq!(["cluster.key", "id.key", "backup.key", "disk.key"].map(is_shared), [true, true, true, false]);
    assert!(kubernetes.is_trusted(&kubernetes.entry("eu/s-nodes", "ca.crt"), "us", "s.us.svc"));
    let root_key = kubernetes.entry("eu/s-ca", "tls.key");
    let has_root_key = |secret: &&Secret| secret.entries.values().any(|text| *text == root_key);
    assert_eq!(kubernetes.secrets.values().filter(has_root_key).count(), 1);
}

/// Takes the first step of a rotation in region us, and returns the new file.
fn rotate_cluster_key(kubernetes: &mut Kubernetes) -> String {
    let file = KeyFile::parse(&kubernetes.entry("us/s-keys", "cluster.key")).unwrap();
    let text = file.advance(KeyKind::Cluster, [7; 32]).unwrap().to_text().to_string();
    kubernetes
        .secrets
        .get_mut(&id("us/s-keys"))
        .unwrap()
        .entries
        .insert("cluster.key".to_owned(), text.clone());
    text
}

#[test]
fn a_region_of_another_cluster_cannot_join() {
    let mut kubernetes = Kubernetes::with_first_region();
    kubernetes.run("us", "--region us").unwrap();
    kubernetes.copy_join_secret();
    assert_fails(kubernetes.run("us", US), "different cluster keys");
    rotate_cluster_key(&mut kubernetes);
    assert_fails(kubernetes.run("us", US), "different cluster keys");
}

#[test]
fn rotated_cluster_key_is_kept_although_the_join_secret_predates_it() {
    let mut kubernetes = Kubernetes::with_first_region();
    kubernetes.copy_join_secret();
    kubernetes.run("us", US).unwrap();
    let rotated = rotate_cluster_key(&mut kubernetes);
    assert_eq!(kubernetes.run("us", US), Ok(Vec::new()));
    assert_eq!(kubernetes.entry("us/s-keys", "cluster.key"), rotated);
}

#[test]
fn renewed_cas_stay_compatible_with_the_old_root_certificate() {
    let mut kubernetes = Kubernetes::with_first_region();
    kubernetes.copy_join_secret();
    let old_root = kubernetes.entry("eu/s-nodes", "ca.crt");
    kubernetes.day = 1_830;
    assert_fails(kubernetes.run("us", US), "expired on");

    assert!(kubernetes.run("eu", EU).unwrap().contains(&"s-ca".to_owned()));
    kubernetes.copy_join_secret();
    kubernetes.run("us", US).unwrap();
    let new_root = kubernetes.entry("us/s-nodes", "ca.crt");
    assert_ne!(new_root, old_root);
    for root in [old_root, new_root] {
        assert!(kubernetes.is_trusted(&root, "eu", "s.eu.svc"));
        assert!(kubernetes.is_trusted(&root, "us", "s.us.svc"));
    }
}

#[test]
fn another_ca_reissues_certificates_and_must_match_its_key() {
    let mut kubernetes = Kubernetes::with_first_region();
    kubernetes.run("other", "--region eu").unwrap();
    let root = kubernetes.entry("other/s-ca", "tls.crt");
    let flags = format!("{EU} --ca-secret own");
    kubernetes.insert("eu/own", &[("tls.crt", &root), ("tls.key", &kubernetes.entry("eu/s-ca", "tls.key"))]);
    assert_fails(kubernetes.run("eu", &flags), "cannot use the CA in Secret eu/own");
    kubernetes
        .insert("eu/own", &[("tls.crt", &root), ("tls.key", &kubernetes.entry("other/s-ca", "tls.key"))]);
    kubernetes.run("eu", &flags).unwrap();
    assert!(kubernetes.is_trusted(&root, "eu", "s.eu.svc"));
}

#[test]
fn client_secret_has_an_escaped_url_and_overwrites_no_other_secret() {
    let mut kubernetes = Kubernetes::default();
    kubernetes.insert("eu/own", &[("redis-password", "p@ss/wörd: 12\n"), ("console-password", "x")]);
    let flags = "--region eu --no-certificates --passwords-secret own --client shop=shop/login";
    assert_eq!(kubernetes.run("eu", flags).unwrap(), ["s-keys", "login"]);
    assert_eq!(kubernetes.entry("shop/login", "redis-url"), "rediss://:p%40ss%2Fw%C3%B6rd%3A%2012@s:6379");
    assert_fails(kubernetes.run("us", "--region us --client shop=shop/login"), "did not create it");
    assert_fails(kubernetes.run("eu", "--region eu --client shop=eu/s-keys"), "more than one use");
}

#[test]
fn api_key_is_kept_until_its_entry_or_its_client_is_removed() {
    let mut kubernetes = Kubernetes::with_first_region();
    let flags = format!("{EU} --http-url https://s:7301");
    assert_eq!(kubernetes.run("eu", &flags).unwrap(), ["s-api-keys", "login"]);
    kubernetes.day = 1;
    assert_eq!(kubernetes.run("eu", &flags).unwrap(), [""; 0]);
    let default_key = kubernetes.entry("eu/s-api-keys", "default.key");
    let old_key = kubernetes.entry("shop/login", "api-key");
    assert!(!kubernetes.entry("eu/s-api-keys", "api-keys.toml").contains(&old_key));

    kubernetes.secrets.get_mut(&id("eu/s-api-keys")).unwrap().entries.remove("shop.key");
    kubernetes.run("eu", &flags).unwrap();
    assert_ne!(kubernetes.entry("shop/login", "api-key"), old_key);
    assert_eq!(kubernetes.entry("eu/s-api-keys", "api-keys.toml").matches("shop").count(), 1);

    kubernetes.run("eu", "--region eu --http-url https://s:7301").unwrap();
    assert!(!kubernetes.entry("eu/s-api-keys", "api-keys.toml").contains("shop"));
    assert_eq!(kubernetes.entry("eu/s-api-keys", "default.key"), default_key);
}
