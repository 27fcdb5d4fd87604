//! The URL that a node advertises for its HTTP port.

use std::net::IpAddr;

use sojourn_base::config_error::ConfigError;
use sojourn_net::split_address;

use crate::http::is_secure_url;
use crate::redis::{invalid_setting_error, is_loopback_address};
use crate::settings::Settings;

/// The value of `http.advertise` that keeps clients from routing to this node.
const NONE: &str = "none";

impl Settings {
    /// Returns the URL at which clients may try this node's HTTP port. They verify it before they use it.
    #[must_use]
    pub fn advertised_http_url(&self) -> Option<String> {
        let (listen_host, port) = split_address(&self.http.listen)?;
        match self.http.advertise.as_str() {
            NONE => return None,
            "" => {}
            _ => return Some(self.expanded_http_advertise()),
        }
        let shares_interface = split_address(&self.node.listen).is_some_and(|(host, _)| host == listen_host);
        // The node's certificate is known to cover the host in `node.advertise`.
        let host = match shares_interface || is_wildcard(listen_host) {
            true => self.node.advertised_host(),
            false => listen_host,
        };
        let is_hidden =
            is_loopback_address(&self.http.listen) && !is_loopback_address(self.node.advertised_address());
        if port == 0 || is_wildcard(host) || is_hidden {
            return None;
        }
        let scheme = if self.http.uses_tls() { "https" } else { "http" };
        Some(match host.contains(':') {
            true => format!("{scheme}://[{host}]:{port}"),
            false => format!("{scheme}://{host}:{port}"),
        })
    }

    pub(crate) fn validate_http_advertise(&self) -> Result<(), ConfigError> {
        let url = self.expanded_http_advertise();
        if url.is_empty() || url == NONE || is_base_url(&url) {
            return Ok(());
        }
        let allowed =
            "\"none\", or a URL of the form https://HOST:PORT; only a loopback host may use http://";
        Err(invalid_setting_error("http.advertise", &url, allowed))
    }

    fn expanded_http_advertise(&self) -> String {
        self.http.advertise.replace("{name}", &self.node.name).replace("{region}", &self.node.region)
    }
}

fn is_wildcard(host: &str) -> bool {
    host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())
}

fn is_base_url(url: &str) -> bool {
    let Some((_, authority)) = url.split_once("://") else { return false };
    let authority = authority.strip_suffix('/').unwrap_or(authority);
    let has_port = authority.contains(':') && !authority.ends_with(']');
    let address = if has_port { authority.to_owned() } else { format!("{authority}:443") };
    let is_dialable = split_address(&address).is_some_and(|(host, port)| port != 0 && !is_wildcard(host));
    is_secure_url(url) && is_dialable && !authority.contains(['@', '?', '#'])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(http_listen: &str, node_listen: &str, node_advertise: &str, advertise: &str) -> Settings {
        let mut settings = Settings::example();
        settings.node.name = "eu-1".into();
        settings.node.listen = node_listen.into();
        settings.node.advertise = Some(node_advertise.into());
        settings.http.listen = http_listen.into();
        settings.http.advertise = advertise.into();
        settings
    }

    #[test]
    fn the_url_follows_from_the_listen_and_peer_addresses() {
        for (http_listen, node_listen, node_advertise, advertise, expected) in [
            ("0.0.0.0:1", "0.0.0.0:2", "a.example:2", "", Some("https://a.example:1")),
            ("[::]:1", "[::]:2", "[fd00::1]:2", "", Some("https://[fd00::1]:1")),
            ("10.0.0.1:1", "10.0.0.1:2", "a.example:2", "", Some("https://a.example:1")),
            ("10.1.0.1:1", "10.0.0.1:2", "a.example:2", "", Some("https://10.1.0.1:1")),
            ("127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3", "", Some("http://127.0.0.1:1")),
            ("127.0.0.1:1", "0.0.0.0:2", "a.example:2", "", None),
            ("0.0.0.0:1", "0.0.0.0:2", "0.0.0.0:2", "", None),
            ("0.0.0.0:1", "0.0.0.0:2", "a.example:2", "none", None),
            ("0.0.0.0:1", "0.0.0.0:2", "a.example:2", "https://{name}.b", Some("https://eu-1.b")),
            ("", "0.0.0.0:2", "a.example:2", "https://b.example", None),
        ] {
            let url = settings(http_listen, node_listen, node_advertise, advertise).advertised_http_url();
            assert_eq!(url.as_deref(), expected, "{http_listen} {node_advertise} {advertise}");
        }
    }

    #[test]
    fn only_secure_base_urls_can_be_advertised() {
        let is_valid = |url| settings("0.0.0.0:1", "0.0.0.0:2", "a:2", url).validate_http_advertise().is_ok();
        for url in ["", "none", "https://{name}.{region}.example:1", "https://[::1]/", "http://localhost:1"] {
            assert!(is_valid(url), "{url}");
        }
        for url in [
            "a:1",
            "http://a:1",
            "https://a/b",
            "https://u@a",
            "https://a?b",
            "https://0.0.0.0",
            "https://a:x",
        ] {
            assert!(!is_valid(url), "{url}");
        }
    }
}
