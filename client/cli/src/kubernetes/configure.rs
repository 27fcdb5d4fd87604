//! The `sojourn kubernetes configure` command, which writes one pod's configuration file.
//!
//! The shared settings are JSON because Helm stores all numbers as floats, and writes them to TOML as such.

use std::path::Path;

use serde_json::json;
use sojourn_node::access::Grants;
use sojourn_node::config::internal::Settings;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;
use toml::{Table, Value};

use super::api::KubernetesApi;
use super::certificate::ensure_certificate_exists;
use super::read_text_file;
use super::volume::DataVolume;
use crate::args::{ConfigurePodArgs, PodArgs};

pub(super) async fn run(args: &ConfigurePodArgs, output: &Output) -> Result<(), CliError> {
    let pod = &args.pod.pod;
    ensure_certificate_exists(&args.certificates, pod)?;
    let zone = match &args.kubernetes_node {
        Some(node) => fetch_node_label(node, &args.zone_label).await?,
        None => None,
    };
    let text =
        render_config(&read_text_file(&args.settings)?, &args.pod, &args.certificates, zone.as_deref())?;
    std::fs::write(&args.file, text)
        .map_err(|error| CliError::from_file_error("cannot write", &args.file, error))?;
    output.print_line(match &zone {
        Some(zone) => format!("configured {pod} in zone {zone}"),
        None => format!("configured {pod} without a zone label"),
    });
    output.print_json(&json!({ "node": pod, "zone": zone }));
    Ok(())
}

/// Parses the chart's ConfigMap, which is mounted at `directory`, as the StatefulSet's first pod would.
pub(super) fn validate(directory: &Path, stateful_set: &str) -> Result<(), CliError> {
    // Parsing opens none of the pod's own paths, so any directory can stand in for them.
    let pod = PodArgs { pod: format!("{stateful_set}-0"), volume: directory.to_owned() };
    render_config(&read_text_file(&directory.join("settings.json"))?, &pod, directory, None)?;
    let grants = directory.join("grants.toml");
    if grants.exists() {
        Grants::read(&grants).map_err(|error| CliError::Usage(format!("invalid grants: {error}")))?;
    }
    Ok(())
}

async fn fetch_node_label(node: &str, label: &str) -> Result<Option<String>, CliError> {
    let object = KubernetesApi::from_pod_environment()?.get(&format!("/api/v1/nodes/{node}")).await?;
    let object = object.ok_or_else(|| CliError::Other(format!("Kubernetes has no node {node}")))?;
    Ok(object["metadata"]["labels"][label].as_str().map(str::to_owned))
}

/// Adds the pod's own settings to the shared ones, and returns the validated configuration as TOML.
fn render_config(
    shared_json: &str,
    args: &PodArgs,
    certificates: &Path,
    zone: Option<&str>,
) -> Result<String, CliError> {
    let invalid = |problem: &dyn std::fmt::Display| CliError::Usage(format!("invalid settings: {problem}"));
    let pod = &args.pod;
    let certificate_file = |name: &str| certificates.join(name).display().to_string();
    let mut own_settings = vec![
        ("node", "name", pod.clone()),
        ("node", "data_dir", DataVolume(&args.volume).data_dir().display().to_string()),
        ("tls", "cert_file", certificate_file(&format!("{pod}.crt"))),
        ("tls", "key_file", certificate_file(&format!("{pod}.key"))),
        ("tls", "ca_file", certificate_file("ca.crt")),
    ];
    // Label values and zone names allow the same characters, except for uppercase letters.
    own_settings.extend(zone.map(|zone| ("node", "zone", zone.to_ascii_lowercase())));

    let mut config: Table = serde_json::from_str(shared_json).map_err(|error| invalid(&error))?;
    for (section, key, value) in own_settings {
        let table = config.entry(section).or_insert_with(|| Table::new().into()).as_table_mut();
        let table = table.ok_or_else(|| invalid(&format_args!("{section} must be a table")))?;
        if table.insert(key.to_owned(), Value::String(value)).is_some() {
            return Err(invalid(&format_args!("remove {section}.{key}, because each pod sets its own")));
        }
    }
    let text = toml::to_string(&config).map_err(|error| invalid(&error))?;
    Settings::parse(&text).map_err(|error| invalid(&error))?;
    Ok(text)
}

#[cfg(test)]
mod tests {
    use serde_json::Value as Json;

    use super::*;

    fn render(change: impl FnOnce(&mut Json), zone: Option<&str>) -> Result<Settings, String> {
        let mut shared = json!({
            "node": { "cluster_id": "prod", "region": "eu", "listen": "0.0.0.0:7001", "seeds": ["eu-0:7001"] },
            "keys": { "cluster_key_file": "/keys/cluster.key" },
        });
        change(&mut shared);
        let pod = PodArgs { pod: "eu-4".to_owned(), volume: "/volume".into() };
        let text = render_config(&shared.to_string(), &pod, Path::new("/tls"), zone)
            .map_err(|error| error.to_string())?;
        Ok(Settings::parse(&text).unwrap())
    }

    #[test]
    fn adds_the_pods_settings_to_the_shared_ones() {
        let prefix = "a\"b\n\\";
        let redis = json!({ "prefix": [{ "starts_with": prefix }] });
        let config = render(|shared| shared["redis"] = redis, Some("West-1A")).unwrap();
        assert_eq!(config.node.name, "eu-4");
        assert_eq!(config.node.zone, "west-1a");
        assert_eq!(config.node.data_dir, Path::new("/volume/data"));
        assert_eq!(config.tls.cert_file, Path::new("/tls/eu-4.crt"));
        assert!(toml::to_string(&config.redis).unwrap().contains(&Value::from(prefix).to_string()));
        assert_eq!(render(|_| (), None).unwrap().node.zone, "");
    }

    #[test]
    fn rejects_unknown_and_per_pod_settings() {
        let unknown = render(|shared| shared["api"] = json!({ "typo": 1 }), None).unwrap_err();
        assert!(unknown.contains("typo"), "{unknown}");
        let per_pod = render(|shared| shared["node"]["name"] = "x".into(), None).unwrap_err();
        assert!(per_pod.contains("remove node.name"), "{per_pod}");
    }
}
