//! Tests the files that `sojourn prepare` generates. `tests/engines/systemd` runs nodes with them.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output};

use sojourn_node::config::internal::Settings;
use sojourn_node::env::Environment;
use sojourn_node::security::NodeTls;
use sojourn_toolkit::api_keys;

struct Workstation(tempfile::TempDir);

impl Workstation {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn path(&self, file: &str) -> PathBuf {
        self.0.path().join("prod").join(file)
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.path(file)).unwrap()
    }

    fn try_prepare(&self, arguments: &str) -> Output {
        let mut command = Command::new(env!("CARGO_BIN_EXE_sojourn"));
        command.arg("prepare").arg(self.path("")).args(arguments.split(' ')).output().unwrap()
    }

    fn prepare(&self, arguments: &str) -> String {
        let output = self.try_prepare(arguments);
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Parses a node's configuration, with its paths changed to the generated files.
    fn config(&self, node: &str) -> Settings {
        let dir = self.path(&format!("nodes/{node}"));
        let text = self.read(&format!("nodes/{node}/sojournd.toml"));
        Settings::parse(&text.replace("/etc/sojourn", dir.to_str().unwrap())).unwrap()
    }

    fn certificate_covers(&self, node: &str, host: &str) -> bool {
        let config = self.config(node);
        let tls = NodeTls::load(&config.tls, "prod", &config.node.identity(), Environment::real().clock);
        tls.unwrap().certificate_problems(host).is_empty()
    }
}

#[test]
fn new_cluster_serves_redis_with_tls_and_one_password() {
    let workstation = Workstation::new();
    let printed = workstation.prepare("eu/a=a.example us/b=[2001:db8::1] --without-systemd");
    let password = workstation.read("clients/application/redis-password");
    assert!(password.len() >= 32 && !printed.contains(&password));
    workstation.prepare("ap/c=c.example --renew");
    for (node, listen) in [("a", "0.0.0.0:6379"), ("b", "[::]:6379"), ("c", "0.0.0.0:6379")] {
        let redis = workstation.config(node).redis;
        assert_eq!((redis.listen.as_str(), redis.tls, redis.allow_plaintext), (listen, true, false));
        assert_eq!(fs::read_to_string(&redis.password_file).unwrap(), password);
    }
}

#[test]
fn an_added_client_is_renewed_with_the_others() {
    let workstation = Workstation::new();
    workstation.prepare("eu/a=a.example");
    workstation.prepare("--client forward.logouts");
    let first = workstation.read("clients/forward.logouts/client.pem");
    workstation.prepare("--renew");
    assert_ne!(workstation.read("clients/forward.logouts/client.pem"), first);
    for name in ["..", "a/b", "Upper"] {
        assert_eq!(workstation.try_prepare(&format!("--client {name}")).status.code(), Some(2), "{name}");
    }
}

#[test]
fn nodes_on_one_host_get_different_ports() {
    let workstation = Workstation::new();
    workstation.prepare("eu/a=127.0.0.1:7001 eu/b=localhost:6380 eu/c=other.example");
    workstation.prepare("eu/d=127.0.0.1:7004");
    let operations_addresses =
        ["a", "b", "c", "d"].map(|node| workstation.config(node).api.health_listen.clone());
    assert_eq!(operations_addresses, [7081, 7082, 7081, 7083].map(|port| format!("127.0.0.1:{port}")));
    let listen = ["a", "b", "c", "d"].map(|node| workstation.config(node).redis.released.listen);
    assert_eq!(listen, ["0.0.0.0:6379", "0.0.0.0:6381", "0.0.0.0:6379", "0.0.0.0:6382"]);
}

#[test]
fn added_nodes_inherit_the_options_of_their_cluster() {
    let workstation = Workstation::new();
    workstation.prepare("eu/a=a --redis-plaintext --redis-listen [::]:7000 --operations-listen 0.0.0.0:9000");
    workstation.prepare("eu/b=b --no-redis");
    workstation.prepare("eu/c=c");
    assert_eq!(workstation.config("b").redis.listen, "");
    assert!(!workstation.path("nodes/b/redis-password").exists());
    let Settings { redis, api, .. } = workstation.config("c");
    assert_eq!((redis.listen.as_str(), redis.tls, redis.allow_plaintext), ("[::]:7000", false, true));
    assert_eq!(api.health_listen, "0.0.0.0:9000");
}

#[test]
fn directory_from_an_earlier_release_stays_without_redis() {
    let workstation = Workstation::new();
    workstation.prepare("eu/a=a --no-redis");
    let cluster = "cluster_id = \"prod\"\n\n[[nodes]]\nname = \"a\"\nregion = \"eu\"\naddress = \"a:7001\"\n";
    fs::write(workstation.path("cluster.toml"), cluster).unwrap();
    let config = workstation
        .read("nodes/a/sojournd.toml")
        .replace("/etc/sojourn/tls", "/run/credentials/sojournd.service");
    fs::write(workstation.path("nodes/a/sojournd.toml"), &config).unwrap();
    workstation.prepare("eu/b=b");
    assert_eq!(workstation.config("b").redis.listen, "");
    assert!(!workstation.path("authority/redis-password").exists());

    let printed = workstation.prepare("--renew");
    assert!(printed.contains("on a, and restart") && printed.contains("on b, and reload"), "{printed}");
    assert_eq!(workstation.read("nodes/a/sojournd.toml"), config);
    workstation.prepare("eu/c=c --redis-listen 0.0.0.0:6379");
    assert!(
        workstation.config("c").redis.tls && workstation.path("clients/application/redis-password").exists()
    );
}

#[test]
fn certificate_names_apply_to_added_nodes_and_survive_renewal() {
    let workstation = Workstation::new();
    workstation.prepare("eu/a=a.example --certificate-name lb.example");
    workstation.prepare("eu/b=b.example");
    assert!(
        workstation.certificate_covers("b", "lb.example") && !workstation.certificate_covers("b", "10.0.0.9")
    );
    assert_eq!(workstation.try_prepare("eu/c=c --certificate-name 10.0.0.9").status.code(), Some(2));
    workstation.prepare("--renew --certificate-name 10.0.0.9");
    workstation.prepare("--renew");
    for host in ["a.example", "lb.example", "10.0.0.9"] {
        assert!(workstation.certificate_covers("a", host), "{host}");
    }
}

#[test]
fn nodes_get_the_same_api_key_and_free_http_ports() {
    let workstation = Workstation::new();
    let output = workstation.try_prepare("--http eu/a=localhost:7001 eu/b=localhost:7302 us/c=[2001:db8::1]");
    let key = workstation.read("clients/application/api-key");
    assert!(!format!("{output:?}").contains(&key));
    workstation.prepare("eu/d=localhost:7004 --renew");
    for (node, listen) in
        [("a", "0.0.0.0:7301"), ("b", "0.0.0.0:7303"), ("c", "[::]:7301"), ("d", "0.0.0.0:7304")]
    {
        let config = workstation.config(node);
        assert_eq!(config.http.listen, listen);
        let keys = api_keys::read(&config.access.api_keys_file).unwrap().keys;
        assert!(keys.len() == 1 && keys[0].matches(&key), "{node}");
    }
}

#[test]
fn http_port_is_added_only_on_request() {
    let workstation = Workstation::new();
    workstation.prepare("eu/a=a");
    workstation.prepare("eu/b=b --renew");
    assert_eq!(workstation.config("b").http.listen, "");
    let original = workstation.read("nodes/a/sojournd.toml");
    workstation.prepare("--http-listen 0.0.0.0:8443");
    assert_eq!(workstation.read("nodes/a/sojournd.toml"), original);
    let extended = Settings::parse(&(original + &workstation.read("nodes/a/http.toml"))).unwrap();
    assert_eq!(extended.http.listen, "0.0.0.0:8443");
    assert_eq!(workstation.try_prepare("--http-listen 0.0.0.0:9443").status.code(), Some(2));
    workstation.prepare("eu/c=c");
    assert_eq!(workstation.config("c").http.listen, "0.0.0.0:8443");
    assert_eq!(workstation.read("nodes/c/api-keys.toml"), workstation.read("nodes/a/api-keys.toml"));
}

#[test]
fn added_node_does_not_get_a_revoked_key() {
    let workstation = Workstation::new();
    workstation.prepare("--http eu/a=a");
    let copy = workstation.path("nodes/a/api-keys.toml");
    api_keys::revoke(&copy, &api_keys::read(&copy).unwrap().keys[0].id).unwrap();
    assert!(!workstation.try_prepare("eu/b=b").status.success() && !workstation.path("nodes/b").exists());
    fs::copy(copy, workstation.path("authority/api-keys.toml")).unwrap();
    workstation.prepare("--http eu/b=b");
    assert!(api_keys::read(&workstation.path("nodes/b/api-keys.toml")).unwrap().keys.is_empty());
}

#[test]
fn extra_config_is_validated_and_inherited() {
    let workstation = Workstation::new();
    let file = workstation.0.path().join("extra.toml");
    let arguments = format!("--http eu/a=a --extra-config {}", file.display());
    let settings = "api.token_issuer = 'issuer'\n[[http.gateway]]\nname = 'shop'\nnamespace = 'shop'\n";
    fs::write(&file, settings).unwrap();
    assert_eq!(workstation.try_prepare(&arguments).status.code(), Some(2));
    assert!(!workstation.path("authority").exists());
    fs::write(&file, format!("{settings}cookie = 'sid'\n")).unwrap();
    workstation.prepare(&arguments);
    workstation.prepare("eu/b=b");
    let Settings { api, http, .. } = workstation.config("b");
    assert_eq!((api.token_issuer.as_str(), api.health_listen.as_str()), ("issuer", "127.0.0.1:7081"));
    assert_eq!(http.gateway[0].cookie, "sid");
}

#[test]
fn invalid_options_are_rejected_before_any_file_is_written() {
    let workstation = Workstation::new();
    for arguments in [
        "eu/a=a --redis-listen 6379",
        "eu/a=a --redis-listen 0.0.0.0:0",
        "eu/a=a --no-redis --redis-plaintext",
        "eu/a=a --certificate-name lb.example:6379",
        "eu/a=a:1 eu/b=a:2 --redis-listen 0.0.0.0:65535",
        "--renew --redis-plaintext",
        "--http",
        "eu/a=a --http-listen 0.0.0.0:0",
        "eu/a=a:1 eu/b=a:2 --http-listen 0.0.0.0:65535",
    ] {
        assert_eq!(workstation.try_prepare(arguments).status.code(), Some(2), "{arguments}");
        assert!(!workstation.path("authority").exists(), "{arguments}");
    }
}
