use std::collections::BTreeMap;
use std::path::Path;

use sojourn_membership::internal::MinorityPolicy;

use super::*;
use crate::settings::Settings;

const MINIMAL_CONFIG: &str = r#"
[node]
cluster_id = "dev"
name = "eu-1"
region = "eu"
listen = "127.0.0.1:7001"
data_dir = "data"
bootstrap = true
[node.routes.us]
us-1 = "127.0.0.1:8101"
[tls]
cert_file = "node.pem"
key_file = "node.key"
ca_file = "ca.pem"
[keys]
cluster_key_file = "cluster.key"
"#;

#[test]
fn minimal_config_uses_defaults() {
    let config = Config::parse(MINIMAL_CONFIG).unwrap();
    assert_eq!(config.node.advertised_address(), "127.0.0.1:7001");
    assert_eq!(config.node.weight, 1);
    assert_eq!(config.node.routes["us"]["us-1"], "127.0.0.1:8101");
    assert_eq!(config.api.call_timeout_default_ms, 5_000);
}

#[test]
fn default_config_round_trips() {
    let text = Config::default_toml();
    let config = Config::parse(&text).unwrap();
    assert_eq!(toml::to_string(&config).unwrap(), text);
    assert!(text.contains("connections_max = "), "{text}");
}

#[test]
fn docs_list_every_key_with_its_default() {
    let page = sojourn_docs::Page::read("docs/reference/configuration.md").unwrap();
    let printed: toml::Table = Settings::default_toml().parse().unwrap();
    for (section, keys) in &printed {
        let keys = keys.as_table().unwrap().iter();
        let printed: BTreeMap<_, _> =
            keys.map(|(key, value)| (format!("`{key}`"), format!("`{value}`"))).collect();
        let documented = page.table_rows(section).into_iter().map(|row| (row[0].clone(), row[1].clone()));
        // These keys are documented but not printed, because they are unset by default.
        let documented =
            documented.filter(|(key, _)| !["`founder`", "`crl_file`", "`minority`"].contains(&key.as_str()));
        assert_eq!(
            documented.collect::<BTreeMap<_, _>>(),
            printed,
            "docs/reference/configuration.md, {section}"
        );
    }
}

#[test]
fn added_keys_share_their_sections_with_released_ones() {
    let text = format!(
        "redis.strict_consistency = true{MINIMAL_CONFIG}[replication]\nheartbeat_ms = '1s'\nminority = 'stop'"
    );
    let settings = Settings::parse(&text).unwrap();
    assert_eq!(settings.replication.heartbeat_ms, 1_000);
    assert_eq!(settings.replication.minority, Some(MinorityPolicy::Stop));
    assert!(settings.redis.strict_consistency);

    let error = Config::parse(&text.replace("'stop'", "'halt'")).unwrap_err().to_string();
    assert_eq!(error, "line 19: replication.minority: unknown variant `halt`, expected `serve` or `stop`");
    let error = error_after_replacing("[keys]", "[redis]\nminority = 'stop'\n[keys]");
    assert!(error.starts_with("line 16: unknown field `minority`"), "{error}");
}

const GATEWAY: &str = "http.listen = '127.0.0.1:1'\nhttp.gateway = [{ name = 'a', namespace = 'a', cookie = 'a', cookie_format = 'express' }]";

#[test]
fn config_rejects_what_it_cannot_represent() {
    for (key, lines) in [
        ("log_age_ms_max", "engine.log_age_ms_max = '1h'"),
        ("minority", "replication.minority = 'stop'"),
        ("minority", "replication.minority = 'serve'"),
        ("health_tls", "api.health_tls = true"),
        ("health_cert_file", "api.health_cert_file = 'a'\napi.health_key_file = 'b'"),
        ("api_keys_are_regional", "access.api_keys_are_regional = true"),
        ("settings_allowed_to_differ", "access.settings_allowed_to_differ = ['tls.crl_file']"),
        ("strict_consistency", "redis.strict_consistency = true"),
        ("lazy_ttl_refresh", "redis.lazy_ttl_refresh = false"),
        ("queue_timeout_ms", "redis.queue_timeout_ms = 0"),
        ("cookie_format", &GATEWAY.replace("express", "django")),
    ] {
        let text = format!("{lines}{MINIMAL_CONFIG}");
        Settings::parse(&text).unwrap();
        let error = Config::parse(&text).unwrap_err().to_string();
        assert!(error.contains(&format!("cannot represent this value of {key};")), "{error}");
    }
}

#[test]
fn config_keeps_what_it_can_represent() {
    Config::parse(&Settings::default_toml()).unwrap();
    let config =
        Config::parse(&format!("engine.log_disk_bytes_max = '1MiB'\n{GATEWAY}{MINIMAL_CONFIG}")).unwrap();
    assert_eq!(config.http.gateways[0].cookie_format, CookieFormat::Express);
    assert_eq!(config.engine.log_disk_bytes_max, 1 << 20);
    let settings = Settings::from(&config);
    assert_eq!(settings.http.gateway[0].cookie_format, crate::http::CookieEncoding::Express);
    assert_eq!(settings.engine.log_disk_bytes_max, Some(1 << 20));
}

#[track_caller]
fn error_after_replacing(from: &str, to: &str) -> String {
    assert!(MINIMAL_CONFIG.contains(from));
    Config::parse(&MINIMAL_CONFIG.replace(from, to)).unwrap_err().to_string()
}

#[test]
fn errors_name_field_and_allowed_values() {
    let error = error_after_replacing("name = \"eu-1\"", "name = \"EU 1\"");
    assert_eq!(error, "node.name is \"EU 1\"; allowed: 1 to 64 characters from [a-z0-9_.-]");
    let error = error_after_replacing("listen = \"127.0.0.1:7001\"", "listen = \"nowhere\"");
    assert_eq!(error, "node.listen is \"nowhere\"; allowed: host:port");
    let error = error_after_replacing("listen = \"127.0.0.1:7001\"", "listen = \"127.0.0.1:0\"");
    assert_eq!(error, "node.advertise is \"127.0.0.1:0\"; allowed: host:port with a port from 1 to 65535");
    let error = error_after_replacing("bootstrap = true", "weight = 0\nbootstrap = true");
    assert_eq!(error, "node.weight is 0; allowed: 1 to 1000");
    let error = error_after_replacing("bootstrap = true", "");
    assert!(error.starts_with("node.seeds is empty"), "{error}");
    let error = error_after_replacing("127.0.0.1:8101", "nowhere");
    assert!(error.starts_with("node.routes is"), "{error}");
    let error = error_after_replacing("[keys]", "[transport]\nconnections_max = 0\n[keys]");
    assert!(error.starts_with("transport.connections_max is 0"), "{error}");
}

#[test]
fn rejects_unbracketed_ipv6_in_every_address_setting() {
    let allowed = "host:port, with an IPv6 address in brackets, as in \"[::1]:21409\"";
    let unbracketed = "\"::1:21409\"";
    for (field, from, to) in [
        ("node.listen", "listen = \"127.0.0.1:7001\"", format!("listen = {unbracketed}")),
        ("node.advertise", "bootstrap = true", format!("bootstrap = true\nadvertise = {unbracketed}")),
        ("node.seeds", "bootstrap = true", format!("seeds = [{unbracketed}]")),
        ("node.routes", "\"127.0.0.1:8101\"", unbracketed.to_owned()),
    ] {
        assert_eq!(error_after_replacing(from, &to), format!("{field} is {unbracketed}; allowed: {allowed}"));
        Config::parse(&MINIMAL_CONFIG.replace(from, &to.replace(unbracketed, "\"[::1]:21409\""))).unwrap();
    }
}

#[test]
fn detects_wildcard_advertised_address() {
    let advertises_any = |address: &str| {
        let config = Config::parse(&MINIMAL_CONFIG.replace("127.0.0.1:7001", address)).unwrap();
        config.node.advertises_wildcard_address()
    };
    assert!(advertises_any("0.0.0.0:7001") && advertises_any("[::]:7001"));
    assert!(!advertises_any("127.0.0.1:7001") && !advertises_any("eu-1.example:7001"));
}

#[test]
fn nodes_can_share_config_except_name_and_region() {
    let shared = MINIMAL_CONFIG.replace(
        "bootstrap = true",
        "advertise = \"{name}.{region}.example:7001\"\nfounder = \"eu-1\"\nseeds = [\"eu-1.eu.example:7001\", \"us-1.us.example:7001\"]",
    );
    let founder = Config::parse(&shared).unwrap().node;
    assert_eq!(founder.advertised_address(), "eu-1.eu.example:7001");
    assert!(founder.is_bootstrap_node());
    assert_eq!(
        founder.bootstrap_wait(),
        None,
        "the node must never bootstrap without its peers' confirmation"
    );
    let other =
        shared.replace("name = \"eu-1\"", "name = \"us-1\"").replace("region = \"eu\"", "region = \"us\"");
    let other = Config::parse(&other).unwrap().node;
    assert_eq!((other.advertised_address(), other.is_bootstrap_node()), ("us-1.us.example:7001", false));
}

#[test]
fn reads_name_and_region_from_environment() {
    let text = MINIMAL_CONFIG
        .replace("name = \"eu-1\"", "name = \"$POD_NAME\"\nadvertise = \"{name}.{region}.example:7001\"");
    let text = text.replace("region = \"eu\"", "region = \"$REGION\"");
    let node_with_env = |variables: &[(&str, &str)]| {
        let mut config: Config = toml::from_str(&text).unwrap();
        let variable = |name: &str| {
            variables.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned())
        };
        config.node.expand_variables(variable).map(|()| config.node)
    };
    let node = node_with_env(&[("POD_NAME", "eu-3"), ("REGION", "eu")]).unwrap();
    assert_eq!(
        (node.name.as_str(), node.region.as_str(), node.advertised_address()),
        ("eu-3", "eu", "eu-3.eu.example:7001")
    );
    for variables in [&[("POD_NAME", "eu-3")][..], &[("POD_NAME", "eu-3"), ("REGION", "")]] {
        let error = node_with_env(variables).unwrap_err().to_string();
        assert_eq!(
            error,
            "node.region is \"$REGION\"; allowed: the name of an environment variable that is set and not empty"
        );
    }
}

#[test]
fn bootstrap_flag_has_finite_wait_and_conflicts_with_other_founder() {
    let node = Config::parse(MINIMAL_CONFIG).unwrap().node;
    assert!(node.is_bootstrap_node());
    assert_eq!(node.bootstrap_wait(), Some(std::time::Duration::from_secs(2)));
    let error = error_after_replacing("bootstrap = true", "bootstrap = true\nfounder = \"us-1\"");
    assert!(error.starts_with("node.founder is \"us-1\""), "{error}");
}

#[test]
fn rejects_unknown_fields() {
    let error = error_after_replacing("bootstrap = true", "bootstrap = true\nwieght = 2");
    assert!(error.starts_with("line 9: ") && error.contains("wieght"), "{error}");
}

#[test]
fn rejects_unknown_sections_and_missing_fields() {
    let error = error_after_replacing("[keys]", "[extra]\n[keys]");
    assert!(error.contains("extra"), "{error}");
    let error = error_after_replacing("region = \"eu\"", "");
    assert!(error.contains("region"), "{error}");
}

#[test]
fn errors_include_file_path() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("node.toml");
    assert!(matches!(Config::read(&path), Err(ConfigError::Unreadable { .. })));
    std::fs::write(&path, "[node]\n").unwrap();
    assert!(Config::read(&path).unwrap_err().to_string().contains("node.toml"));
}

#[test]
fn durations_and_sizes_may_have_units() {
    let more = "[engine]\ncache_bytes_max = '2GiB'\n[api]\ndrain_timeout_ms = '1.1s'\ncall_timeout_max_ms = \"30 m\"\n\
                [redis]\nusers = { many_bytes = '1MB' }\n[keys]";
    let config = Config::parse(&MINIMAL_CONFIG.replace("[keys]", more)).unwrap();
    assert_eq!(config.engine.cache_bytes_max, 2 << 30);
    assert_eq!((config.api.drain_timeout_ms, config.api.call_timeout_max_ms), (1_100, 1_800_000));
    assert_eq!(config.redis.users["many_bytes"], Path::new("1MB"));
}

#[test]
fn type_and_unit_errors_name_the_key() {
    for (setting, expected) in [
        ("calls_max = 'many'", "api.calls_max: invalid type"),
        ("metrics_need_login = 1", "api.metrics_need_login: invalid type"),
        ("token_clients = { gateway = 1 }", "api.token_clients: invalid type"),
        ("drain_timeout_ms = -1", "api.drain_timeout_ms: invalid value"),
        ("drain_timeout_ms = '2GiB'", "api.drain_timeout_ms: expected a number with a unit"),
        ("drain_timeout_ms = '500us'", "api.drain_timeout_ms: expected a whole number"),
        ("feed_message_bytes = '30m'", "api.feed_message_bytes: expected a number with a unit"),
    ] {
        let error = error_after_replacing("[keys]", &format!("[api]\n{setting}\n[keys]"));
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn expands_tilde_in_every_path() {
    let mut file: toml::Table = Settings::default_toml().parse().unwrap();
    let settings = file.iter_mut().flat_map(|(_, section)| section.as_table_mut().unwrap());
    let paths = settings.filter(|(key, _)| key.ends_with("file") || key.ends_with("_dir"));
    let count = paths.map(|(_, value)| *value = "~/x".into()).count();
    let mut config: Settings = file.try_into().unwrap();
    config.engine.log_disk_bytes_max = None;
    let mut expanded = config.clone();
    expanded.expand_home_directory(Some(Path::new("/home/ada"))).unwrap();
    assert_eq!(toml::to_string(&expanded).unwrap().matches("/home/ada/x").count(), count);
    assert!(
        config.clone().expand_home_directory(None).unwrap_err().to_string().starts_with("node.data_dir is")
    );
}
