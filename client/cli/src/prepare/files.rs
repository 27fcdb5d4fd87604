//! Reads and writes the directory that `sojourn prepare` generates.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use sojourn_toolkit::certificate_authority::{CertificateAuthority, ValidityPeriod};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::private_files::{create_private_dir, read_or_create_secret, write_private_file};
use time::{Duration, OffsetDateTime};

use super::node_config::{render_http_sections, render_node_config};
use super::options::NodeOptions;
use super::{Changes, ClusterSpec, NodeSpec, api_key};
use crate::args::PrepareClusterFilesArgs;
use crate::time_format::format_file_timestamp;

/// The names of the clients that get a certificate. `operator` is separate because nodes reserve connections
/// for that name, so it can connect even when applications have reached the connection limit.
const CLIENT_CERTIFICATE_NAMES: [&str; 2] = ["application", "operator"];

/// How long the CA certificate is valid, in days.
const CA_VALIDITY_DAYS: u16 = 3_650;

/// How far certificates are backdated, so that machines whose clocks are slightly behind also accept them.
const CERT_BACKDATE_DURATION: Duration = Duration::hours(1);

/// The output directory of `sojourn prepare`, which contains the CA and the files for each node and client.
pub(super) struct ClusterFilesOutputDir {
    dir: PathBuf,
}

impl ClusterFilesOutputDir {
    pub(super) fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned() }
    }

    /// Reads the `cluster.toml` that an earlier run of `sojourn prepare` wrote. Returns `None` if the file
    /// does not exist.
    pub(super) fn read_cluster_spec(&self) -> Result<Option<ClusterSpec>, CliError> {
        let path = self.dir.join("cluster.toml");
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(CliError::from_file_error("cannot read", &path, error)),
        };
        let cluster = toml::from_str(text.trim_start_matches('\u{feff}'));
        cluster.map(Some).map_err(|error| CliError::Other(format!("{}: {error}", path.display())))
    }

    /// Writes the files for the changed nodes, and any missing client certificates. With `--renew`, also
    /// reissues the certificates of all existing nodes and clients.
    pub(super) fn write_cluster_files(
        &self,
        cluster: &ClusterSpec,
        changes: &Changes,
        options: &NodeOptions,
        args: &PrepareClusterFilesArgs,
    ) -> Result<(), CliError> {
        let Changes { added, http_enabled } = changes;
        let configs: Vec<String> =
            added.iter().map(|node| render_node_config(cluster, node, options)).collect::<Result<_, _>>()?;
        let needs_api_keys: Vec<&NodeSpec> =
            added.iter().chain(http_enabled).filter(|node| node.http_port.is_some()).collect();
        if !needs_api_keys.is_empty() {
            api_key::check_copies(&self.dir, &cluster.nodes)?;
        }
        create_private_dir(&self.dir)?;
        let ca = self.load_or_create_ca(&cluster.cluster_id)?;
        let validity = validity_period_from_now(args.days)?;
        let key = read_or_create_secret(&self.dir.join("authority/cluster.key"))?;
        let password = read_or_create_secret(&self.dir.join("authority/console-password"))?;
        let has_redis = added.iter().any(|node| node.redis_port.is_some());
        let redis_password = has_redis
            .then(|| read_or_create_secret(&self.dir.join("authority/redis-password")))
            .transpose()?;
        for node in cluster.nodes.iter().filter(|node| args.renew || added.contains(node)) {
            let dir = node.directory(&self.dir);
            create_private_dir(&dir.join("tls"))?;
            let mut hosts = vec![node.host()];
            hosts.extend(
                cluster.certificate_names.iter().map(String::as_str).filter(|name| *name != node.host()),
            );
            let pair = ca.issue_node_cert(&cluster.cluster_id, &node.region, &node.name, &hosts, validity)?;
            self.keep_replaced_certificate(&dir.join("tls/node.pem"), "nodes", &node.name)?;
            pair.write_pem_files(&dir.join("tls/node.pem"), &dir.join("tls/node.key"))?;
            write_private_file(&dir.join("tls/ca.pem"), ca.cert_pem())?;
        }
        for (node, config) in added.iter().zip(&configs) {
            let dir = node.directory(&self.dir);
            write_private_file(&dir.join("cluster.key"), &key)?;
            write_private_file(&dir.join("console-password"), &password)?;
            if let Some(redis_password) = &redis_password {
                write_private_file(&dir.join("redis-password"), redis_password)?;
            }
            write_non_secret_file(&dir.join("sojournd.toml"), config)?;
        }
        // An existing node gets only the new sections, because its configuration may have been edited on its server.
        for node in http_enabled {
            let dir = node.directory(&self.dir);
            create_private_dir(&dir)?;
            write_non_secret_file(
                &dir.join("http.toml"),
                &render_http_sections(node, options).unwrap_or_default(),
            )?;
        }
        for client in CLIENT_CERTIFICATE_NAMES.into_iter().chain(cluster.clients.iter().map(String::as_str)) {
            let dir = self.dir.join("clients").join(client);
            if dir.exists() && !args.renew {
                continue;
            }
            create_private_dir(&dir)?;
            let pair = ca.issue_client_cert(&cluster.cluster_id, client, validity)?;
            self.keep_replaced_certificate(&dir.join("client.pem"), "clients", client)?;
            pair.write_pem_files(&dir.join("client.pem"), &dir.join("client.key"))?;
            write_private_file(&dir.join("ca.pem"), ca.cert_pem())?;
        }
        if let Some(redis_password) = &redis_password {
            write_private_file(&self.dir.join("clients/application/redis-password"), redis_password)?;
        }
        for node in needs_api_keys {
            api_key::install_keys_file(&self.dir, node)?;
        }
        // Write `cluster.toml` last, so that repeating an interrupted run writes all of its files again.
        let text = toml::to_string(cluster).map_err(|error| CliError::Other(error.to_string()))?;
        write_private_file(&self.dir.join("cluster.toml"), &text)
    }

    /// Copies a certificate, if it exists, to `replaced/KIND/NAME`. It stays valid, so it may have to be revoked.
    fn keep_replaced_certificate(&self, path: &Path, kind: &str, name: &str) -> Result<(), CliError> {
        let certificate = match fs::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            read => read.map_err(|error| CliError::from_file_error("cannot read", path, error))?,
        };
        let dir = self.dir.join("replaced").join(kind).join(name);
        create_private_dir(&dir)?;
        // The hash separates renewals within one second.
        let hash = blake3::hash(&certificate).to_hex();
        let copy = dir.join(format!("{}-{}.pem", format_file_timestamp(host::now_unix_ms()), &hash[..8]));
        fs::write(&copy, certificate).map_err(|error| CliError::from_file_error("cannot write", &copy, error))
    }

    /// Returns whether a node's configuration, as an earlier release generated it, refers to systemd's copy of
    /// the certificate. systemd updates that copy only when it starts the service.
    pub(super) fn uses_systemd_credentials(&self, node: &NodeSpec) -> bool {
        let config = fs::read_to_string(node.directory(&self.dir).join("sojournd.toml"));
        config.is_ok_and(|text| text.contains("/run/credentials/sojournd.service/node.pem"))
    }

    fn load_or_create_ca(&self, cluster_id: &str) -> Result<CertificateAuthority, CliError> {
        let dir = self.dir.join("authority");
        let cert = dir.join("ca.pem");
        let key = dir.join("ca.key");
        if cert.exists() && key.exists() {
            let read = |path: &Path| {
                fs::read_to_string(path)
                    .map_err(|error| CliError::from_file_error("cannot read", path, error))
            };
            return CertificateAuthority::from_pem(read(&cert)?, read(&key)?);
        }
        create_private_dir(&dir)?;
        let ca = CertificateAuthority::new(
            &format!("Sojourn authority of {cluster_id}"),
            validity_period_from_now(CA_VALIDITY_DAYS)?,
        )?;
        ca.cert_and_key().write_pem_files(&cert, &key)?;
        Ok(ca)
    }
}

fn validity_period_from_now(days: u16) -> Result<ValidityPeriod, CliError> {
    let seconds = i64::try_from(host::now_unix_ms() / 1_000).unwrap_or(i64::MAX);
    let now = OffsetDateTime::from_unix_timestamp(seconds)
        .map_err(|error| CliError::Other(format!("the system clock is invalid: {error}")))?;
    Ok(ValidityPeriod {
        not_before: now - CERT_BACKDATE_DURATION,
        not_after: now + Duration::days(days.into()),
    })
}

/// Writes a file with default permissions, so that whichever user runs the node can read it. The file must
/// not contain secrets.
fn write_non_secret_file(path: &Path, text: &str) -> Result<(), CliError> {
    fs::write(path, text).map_err(|error| CliError::from_file_error("cannot write", path, error))
}
