//! The fixture for the guard tests: a node process with every port and every security control enabled.

use std::fs::File;
use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;
use sojourn_node::security::TlsFiles;

use super::table::{PATHS, Path};
use crate::redis::Redis;
use crate::support::daemon::{Daemon, Running, ask};
use crate::support::nodes::{TestNode, free_address, until};

/// The namespace that the test users are granted. It corresponds to Redis database 0.
pub(super) const OWN: &str = "redis";
/// Another tenant's namespace. It corresponds to Redis database 1.
pub(super) const FOREIGN: &str = "redis.1";
/// The client that has every role in every namespace.
pub(super) const ADMIN: &str = "shop";
pub(super) const PASSWORD: &str = "correct horse battery";

pub(super) struct Lab {
    pub(super) running: Running,
    pub(super) daemon: Daemon,
    pub(super) node: TestNode,
    pub(super) redis: String,
    pub(super) http: String,
    files: tempfile::TempDir,
}

impl Path {
    /// Returns the user name for this path. Each path has its own user, so that one path's limits do not
    /// affect another.
    pub(super) fn user(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    pub(super) fn uri(self) -> String {
        let is_node = matches!(self, Self::InboundLink | Self::OutboundLink);
        format!("sojourn://dev/{}/{}", if is_node { "node/us" } else { "client" }, self.user())
    }

    /// Returns the serial number of this path's certificate. For the outbound link, that is the node's own
    /// certificate.
    pub(super) fn serial(self) -> u64 {
        self as u64 + 1
    }
}

pub(super) fn grant(client: &str, namespace: &str, roles: &str) -> String {
    format!("[[grant]]\nclient = '{client}'\nnamespaces = ['{namespace}']\nroles = [{roles}]\n")
}

/// Returns a grants file that gives each path's user the `app` and `watch` roles in `OWN_NAMESPACE`.
pub(super) fn usual_grants() -> String {
    PATHS.map(|path| grant(&path.user(), OWN, "'app', 'watch'")).concat()
}

impl Lab {
    pub(super) async fn start(grants: &str) -> Self {
        Self::start_with(grants, "metrics_need_login = true", "true").await
    }

    /// Starts the node with `api_config` added to its `[api]` section. `setup_command` is a shell command
    /// that runs first, such as `ulimit`.
    pub(super) async fn start_with(grants: &str, api: &str, limit: &str) -> Self {
        let files = tempfile::tempdir().unwrap();
        let file = |name: &str| files.path().join(name).display().to_string();
        let users = PATHS.map(Path::user).into_iter().chain([ADMIN.to_owned()]);
        let users = users.inspect(|user| std::fs::write(file(user), PASSWORD).unwrap());
        let users = users.map(|user| format!("{user} = '{}'", file(&user))).collect::<Vec<_>>().join(", ");
        let redis = free_address();
        let http = free_address();
        let daemon = Daemon::new(&format!(
            "[api]\nhealth_listen = '{http}'\ntoken_clients = {{ {users} }}\nconsole_password_file = '{}'\n{api}\n\
             [redis]\nlisten = '{redis}'\nusers = {{ {users} }}\n[transport]\nhandshake_timeout_ms = '1h'\n\
             [access]\ngrants_file = '{}'\n[audit]\nfile = '{}'\n",
            file("console"),
            file("grants"),
            file("audit"),
        ));
        let config = std::fs::read_to_string(&daemon.config).unwrap();
        std::fs::write(
            &daemon.config,
            config.replace("[tls]\n", &format!("[tls]\ncrl_file = '{}'\n", file("crl"))),
        )
        .unwrap();
        std::fs::write(file("crl"), daemon.world.authority().revocation_list(&[])).unwrap();
        std::fs::write(file("grants"), with_admin(grants)).unwrap();
        daemon.issue("sojourn://dev/node/eu/eu-1", |params| {
            params.serial_number = Some(Path::OutboundLink.serial().into())
        });
        let node = daemon.command();
        let mut command = Command::new("sh");
        command
            .args(["-c", &format!("{limit} && exec \"$@\""), "sh"])
            .arg(node.get_program())
            .args(node.get_args());
        // Threads and arenas reserve address space, so their number must not depend on the machine.
        command.envs([
            ("TOKIO_WORKER_THREADS", "2"),
            ("_RJEM_MALLOC_CONF", "narenas:2"),
            ("MALLOC_ARENA_MAX", "2"),
        ]);
        let running = Running(command.stderr(File::create(file("log")).unwrap()).spawn().unwrap());
        let node = daemon.world.attach(0).await;
        until("ready", async || {
            ask(&http, "/readyz").is_some_and(|response| response.ends_with("\nready\n"))
        })
        .await;
        Self { running, daemon, node, redis, http, files }
    }

    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.files.path().join(name)
    }

    /// Atomically replaces the named files, and sends SIGHUP so that the node reloads them.
    pub(super) fn reload(&self, files: &[(&str, &str)]) {
        for (name, content) in files {
            std::fs::write(self.file("new"), content).unwrap();
            std::fs::rename(self.file("new"), self.file(name)).unwrap();
        }
        self.running.signal("HUP");
    }

    pub(super) fn reload_grants(&self, grants: &str) {
        self.reload(&[("grants", &with_admin(grants))]);
    }

    pub(super) fn certificate(&self, path: Path) -> TlsFiles {
        let set_serial =
            |params: &mut rcgen::CertificateParams| params.serial_number = Some(path.serial().into());
        self.daemon.world.authority().issue_with(&path.user(), &[&path.uri()], set_serial)
    }

    pub(super) async fn redis_as(&self, user: &str) -> Redis {
        let mut redis = Redis::connect(&self.redis).await;
        assert_eq!(redis.call(&["AUTH", user, PASSWORD]).await.as_deref(), Some("OK"));
        redis
    }

    pub(super) fn log(&self) -> String {
        std::fs::read_to_string(self.file("log")).unwrap()
    }

    pub(super) fn audit(&self) -> Vec<Value> {
        let text = std::fs::read_to_string(self.file("audit")).unwrap();
        text.lines().flat_map(serde_json::from_str).collect()
    }

    pub(super) async fn until_audited(&self, expected: &[(&str, &str)]) {
        let matches = |line: &Value| expected.iter().all(|(field, value)| line[field] == *value);
        until(&format!("audited: {expected:?}"), async || self.audit().iter().any(matches)).await;
    }
}

fn with_admin(grants: &str) -> String {
    grant(ADMIN, "*", "'app', 'watch', 'export', 'admin', 'operate'") + grants
}

impl Drop for Lab {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("{}", self.log());
        }
    }
}
