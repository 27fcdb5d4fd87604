//! The fixture for the guard tests: a node process with every port and every security control enabled.

use std::fs::File;
use std::path::PathBuf;
use std::process::Command;

use rustix::process::Signal;
use serde_json::Value;
use sojourn_node::security::TlsFiles;

use super::table::{ALL_ACCESS_PATHS, AccessPath};
use crate::support::RedisClient;
use crate::support::daemon::{ChildGuard, DaemonFixture, http_get};
use crate::support::http_port::{HttpConnection, api_key_toml};
use crate::support::nodes::{TestNode, free_address, wait_until};
use crate::support::oidc_provider::TestProvider;

/// The namespace that the test users are granted. It corresponds to Redis database 0.
pub(super) const OWN_NAMESPACE: &str = "redis";
/// Another tenant's namespace. It corresponds to Redis database 1.
pub(super) const FOREIGN_NAMESPACE: &str = "redis.1";
/// The client that has every role in every namespace.
pub(super) const ADMIN_USER: &str = "shop";
pub(super) const PASSWORD: &str = "correct horse battery";

pub(super) struct SecuredNode {
    pub(super) process: ChildGuard,
    pub(super) daemon: DaemonFixture,
    pub(super) node: TestNode,
    pub(super) redis_address: String,
    /// The address of the operations port.
    pub(super) http_address: String,
    /// The address of the HTTP port. It has a gateway and a provider for each namespace, named after it.
    pub(super) api_address: String,
    pub(super) provider: TestProvider,
    files_dir: tempfile::TempDir,
}

impl AccessPath {
    /// Returns the user name for this path. Each path has its own user, so that one path's limits do not
    /// affect another.
    pub(super) fn user_name(self) -> String {
        self.user_name_in(OWN_NAMESPACE)
    }

    /// Returns the user name for requests to `namespace`. A provider belongs to a single namespace.
    pub(super) fn user_name_in(self, namespace: &str) -> String {
        if self == Self::OidcLogout {
            format!("oidc.{namespace}")
        } else {
            format!("{self:?}").to_lowercase()
        }
    }

    pub(super) fn certificate_uri(self) -> String {
        let is_node = matches!(self, Self::InboundLink | Self::OutboundLink);
        format!("sojourn://dev/{}/{}", if is_node { "node/us" } else { "client" }, self.user_name())
    }

    /// Returns the serial number of this path's certificate. For the outbound link, that is the node's own
    /// certificate.
    pub(super) fn certificate_serial(self) -> u64 {
        self as u64 + 1
    }
}

pub(super) fn grant_toml(client: &str, namespace: &str, roles: &str) -> String {
    format!("[[grant]]\nclient = '{client}'\nnamespaces = ['{namespace}']\nroles = [{roles}]\n")
}

/// Returns a grants file that gives each path's user the `app` and `watch` roles in `OWN_NAMESPACE`.
pub(super) fn default_grants() -> String {
    ALL_ACCESS_PATHS.map(|path| grant_toml(&path.user_name(), OWN_NAMESPACE, "'app', 'watch'")).concat()
}

impl SecuredNode {
    pub(super) async fn start(grants: &str) -> Self {
        Self::start_customized(grants, "metrics_need_login = true", "true").await
    }

    /// Starts the node with `api_config` added to its `[api]` section. `setup_command` is a shell command
    /// that runs first, such as `ulimit`.
    pub(super) async fn start_customized(grants: &str, api_config: &str, setup_command: &str) -> Self {
        let files_dir = tempfile::tempdir().unwrap();
        let file = |name: &str| files_dir.path().join(name).display().to_string();
        let users = ALL_ACCESS_PATHS.map(AccessPath::user_name).into_iter().chain([ADMIN_USER.to_owned()]);
        let users = users.inspect(|user| std::fs::write(file(user), PASSWORD).unwrap());
        let users = users.map(|user| format!("'{user}' = '{}'", file(&user))).collect::<Vec<_>>().join(", ");
        let redis_address = free_address();
        let http_address = free_address();
        let api_address = free_address();
        let provider = TestProvider::start().await;
        let endpoints = [OWN_NAMESPACE, FOREIGN_NAMESPACE].map(|name| {
            format!("[[http.gateway]]\nname = '{name}'\nnamespace = '{name}'\ncookie = 'id'\nlogin_level_min = 0\n")
                + &provider.config_toml(name, name)
        });
        std::fs::write(
            file("api-keys"),
            ALL_ACCESS_PATHS.map(|path| api_key_toml(&path.user_name())).concat(),
        )
        .unwrap();
        let daemon = DaemonFixture::new(&format!(
            "[api]\nhealth_listen = '{http_address}'\ntoken_clients = {{ {users} }}\nconsole_password_file = '{}'\n{api_config}\n\
             [redis]\nlisten = '{redis_address}'\nusers = {{ {users} }}\n[transport]\nhandshake_timeout_ms = '1h'\n\
             [access]\ngrants_file = '{}'\napi_keys_file = '{}'\n[audit]\nfile = '{}'\n[http]\nlisten = '{api_address}'\n{}",
            file("console"),
            file("grants"),
            file("api-keys"),
            file("audit"),
            endpoints.concat(),
        ));
        let config = std::fs::read_to_string(&daemon.config_file).unwrap();
        std::fs::write(
            &daemon.config_file,
            config.replace("[tls]\n", &format!("[tls]\ncrl_file = '{}'\n", file("crl"))),
        )
        .unwrap();
        std::fs::write(file("crl"), daemon.cluster.ca().crl_pem(&[])).unwrap();
        std::fs::write(file("grants"), add_admin_grant(grants)).unwrap();
        daemon.issue_node_certificate("sojourn://dev/node/eu/eu-1", |params| {
            params.serial_number = Some(AccessPath::OutboundLink.certificate_serial().into())
        });
        let node = daemon.command();
        let mut command = Command::new("sh");
        command
            .args(["-c", &format!("{setup_command} && exec \"$@\""), "sh"])
            .arg(node.get_program())
            .args(node.get_args());
        // Threads and arenas reserve address space, so their number must not depend on the machine.
        command.envs([
            ("TOKIO_WORKER_THREADS", "2"),
            ("_RJEM_MALLOC_CONF", "narenas:2"),
            ("MALLOC_ARENA_MAX", "2"),
        ]);
        let process = ChildGuard(command.stderr(File::create(file("log")).unwrap()).spawn().unwrap());
        let node = daemon.cluster.connect_to_process(0).await;
        wait_until("ready", async || {
            http_get(&http_address, "/readyz").is_some_and(|response| response.ends_with("\nready\n"))
        })
        .await;
        HttpConnection::open_when_ready(&api_address).await;
        Self { process, daemon, node, redis_address, http_address, api_address, provider, files_dir }
    }

    pub(super) fn file_path(&self, name: &str) -> PathBuf {
        self.files_dir.path().join(name)
    }

    /// Atomically replaces the named files, and sends SIGHUP so that the node reloads them.
    pub(super) fn replace_files_and_reload(&self, files: &[(&str, &str)]) {
        for (name, content) in files {
            std::fs::write(self.file_path("new"), content).unwrap();
            std::fs::rename(self.file_path("new"), self.file_path(name)).unwrap();
        }
        self.process.send_signal(Signal::HUP);
    }

    pub(super) fn reload_grants(&self, grants: &str) {
        self.replace_files_and_reload(&[("grants", &add_admin_grant(grants))]);
    }

    pub(super) fn issue_certificate(&self, path: AccessPath) -> TlsFiles {
        let set_serial = |params: &mut rcgen::CertificateParams| {
            params.serial_number = Some(path.certificate_serial().into())
        };
        self.daemon.cluster.ca().issue_with(&path.user_name(), &[&path.certificate_uri()], set_serial)
    }

    pub(super) async fn connect_redis_as(&self, user: &str) -> RedisClient {
        let mut redis = RedisClient::connect(&self.redis_address).await;
        assert_eq!(redis.run_command(&["AUTH", user, PASSWORD]).await.as_deref(), Some("OK"));
        redis
    }

    pub(super) fn read_log(&self) -> String {
        std::fs::read_to_string(self.file_path("log")).unwrap()
    }

    pub(super) fn read_audit_entries(&self) -> Vec<Value> {
        let text = std::fs::read_to_string(self.file_path("audit")).unwrap();
        text.lines().flat_map(serde_json::from_str).collect()
    }

    pub(super) async fn wait_for_audit_entry(&self, expected: &[(&str, &str)]) {
        let matches = |line: &Value| expected.iter().all(|(field, value)| line[field] == *value);
        wait_until(&format!("audited: {expected:?}"), async || self.read_audit_entries().iter().any(matches))
            .await;
    }
}

fn add_admin_grant(grants: &str) -> String {
    grant_toml(ADMIN_USER, "*", "'app', 'watch', 'export', 'admin', 'operate'") + grants
}

impl Drop for SecuredNode {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("{}", self.read_log());
        }
    }
}
