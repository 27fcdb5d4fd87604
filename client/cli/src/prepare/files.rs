//! Reads and writes the directory that `sojourn prepare` generates.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use sojourn_toolkit::authority::{Authority, Validity};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::private::{make_private_dir, secret, write_private};
use time::{Duration, OffsetDateTime};

use super::{Cluster, Node};
use crate::args::PrepareArgs;

/// The clients that get a certificate. Nodes reserve connections for `operator`, so that it can connect even
/// when applications have reached the limit.
const CLIENTS: [&str; 2] = ["application", "operator"];

/// How long the CA certificate is valid, in days.
const AUTHORITY_DAYS: u16 = 3_650;

/// How far certificates are backdated, so that machines whose clocks are slightly behind also accept them.
const BACKDATED: Duration = Duration::hours(1);

/// The output directory of `sojourn prepare`, which contains the CA and the files for each node and client.
pub(super) struct Folder {
    dir: PathBuf,
}

impl Folder {
    pub(super) fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned() }
    }

    /// Reads `cluster.toml` from an earlier run. Returns `None` if the file does not exist.
    pub(super) fn cluster(&self) -> Result<Option<Cluster>, CliError> {
        let path = self.dir.join("cluster.toml");
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(CliError::file("cannot read", &path, error)),
        };
        let cluster = toml::from_str(text.trim_start_matches('\u{feff}'));
        cluster.map(Some).map_err(|error| CliError::Failed(format!("{}: {error}", path.display())))
    }

    /// Writes the files for the `added` nodes, and any missing client certificates. With `--renew`, also
    /// reissues the certificates of all existing nodes and clients.
    pub(super) fn write(
        &self,
        cluster: &Cluster,
        added: &[Node],
        args: &PrepareArgs,
    ) -> Result<(), CliError> {
        make_private_dir(&self.dir)?;
        let authority = self.authority(&cluster.cluster_id)?;
        let validity = valid_for(args.days)?;
        let key = secret(&self.dir.join("authority/cluster.key"))?;
        let password = secret(&self.dir.join("authority/console-password"))?;
        for node in cluster.nodes.iter().filter(|node| args.renew || added.contains(node)) {
            let dir = self.dir.join("nodes").join(&node.name);
            make_private_dir(&dir.join("tls"))?;
            let pair =
                authority.node(&cluster.cluster_id, &node.region, &node.name, &[node.host()], validity)?;
            pair.write(&dir.join("tls/node.pem"), &dir.join("tls/node.key"))?;
            write_private(&dir.join("tls/ca.pem"), authority.cert_pem())?;
            // A renewal replaces only the certificates, so that edits to a node's configuration are
            // preserved.
            if added.contains(node) {
                write_private(&dir.join("cluster.key"), &key)?;
                write_private(&dir.join("console-password"), &password)?;
                write_readable(&dir.join("sojournd.toml"), &configuration(cluster, node, args))?;
            }
        }
        for client in CLIENTS {
            let dir = self.dir.join("clients").join(client);
            if dir.exists() && !args.renew {
                continue;
            }
            make_private_dir(&dir)?;
            let pair = authority.client(&cluster.cluster_id, client, validity)?;
            pair.write(&dir.join("client.pem"), &dir.join("client.key"))?;
            write_private(&dir.join("ca.pem"), authority.cert_pem())?;
        }
        // Write `cluster.toml` last, so that repeating an interrupted run writes all of its files again.
        let text = toml::to_string(cluster).map_err(|error| CliError::Failed(error.to_string()))?;
        write_private(&self.dir.join("cluster.toml"), &text)
    }

    fn authority(&self, cluster_id: &str) -> Result<Authority, CliError> {
        let dir = self.dir.join("authority");
        let (cert, key) = (dir.join("ca.pem"), dir.join("ca.key"));
        if cert.exists() && key.exists() {
            let read = |path: &Path| {
                fs::read_to_string(path).map_err(|error| CliError::file("cannot read", path, error))
            };
            return Authority::open(read(&cert)?, read(&key)?);
        }
        make_private_dir(&dir)?;
        let authority =
            Authority::new(&format!("Sojourn authority of {cluster_id}"), valid_for(AUTHORITY_DAYS)?)?;
        authority.pair().write(&cert, &key)?;
        Ok(authority)
    }
}

fn valid_for(days: u16) -> Result<Validity, CliError> {
    let seconds = i64::try_from(host::unix_ms() / 1_000).unwrap_or(i64::MAX);
    let now = OffsetDateTime::from_unix_timestamp(seconds)
        .map_err(|error| CliError::Failed(format!("the system clock is invalid: {error}")))?;
    Ok(Validity { from: now - BACKDATED, until: now + Duration::days(days.into()) })
}

/// Writes a file with default permissions, so that whichever user runs the node can read it. The file must
/// not contain secrets.
fn write_readable(path: &Path, text: &str) -> Result<(), CliError> {
    fs::write(path, text).map_err(|error| CliError::file("cannot write", path, error))
}

fn configuration(cluster: &Cluster, node: &Node, args: &PrepareArgs) -> String {
    let quoted = |text: &str| toml::Value::from(text).to_string();
    let seeds: Vec<String> = cluster.seeds().into_iter().map(quoted).collect();
    let port = node.address.rsplit(':').next().unwrap_or_default();
    let any = if node.host().contains(':') { "[::]" } else { "0.0.0.0" };
    let (tls, keys) = if args.without_systemd {
        ("/etc/sojourn/tls", "/etc/sojourn")
    } else {
        // systemd copies the files to this directory; see `LoadCredential` in the unit file.
        ("/run/credentials/sojournd.service", "/run/credentials/sojournd.service")
    };
    format!(
        r#"# Configuration for node {name}. Run `sojournd --print-default-config` to see all settings.
[node]
cluster_id = "{cluster_id}"
name = "{name}"
region = "{region}"
listen = "{any}:{port}"
advertise = {address}
data_dir = "/var/lib/sojourn"
founder = "{founder}"
seeds = [{seeds}]

[tls]
cert_file = "{tls}/node.pem"
key_file = "{tls}/node.key"
ca_file = "{tls}/ca.pem"

[keys]
cluster_key_file = "{keys}/cluster.key"

[api]
health_listen = {operations}
console_password_file = "{keys}/console-password"
"#,
        name = node.name,
        cluster_id = cluster.cluster_id,
        region = node.region,
        address = quoted(&node.address),
        founder = cluster.nodes[0].name,
        seeds = seeds.join(", "),
        operations = quoted(&args.operations_listen),
    )
}
