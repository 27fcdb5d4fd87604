//! Parses the URLs of HTTP ports.

use std::net::IpAddr;

use tonic::transport::Uri;

use crate::config::{ConfigError, ensure_field_valid};

/// The location of a node's HTTP port, or of a load balancer in front of several.
#[derive(Clone, Debug)]
pub(crate) struct Url {
    pub(super) origin: Uri,
    /// The `host:port` to connect to.
    pub(crate) address: String,
    pub(crate) uses_tls: bool,
}

impl Url {
    /// Parses one or more comma-separated URLs. Errors never quote them, because they may contain credentials.
    pub(crate) fn parse_list(text: &str) -> Result<Vec<Self>, ConfigError> {
        let mut urls: Vec<Self> = Vec::new();
        for text in text.split(',').map(str::trim).filter(|text| !text.is_empty()) {
            let url = Self::parse(text).ok_or_else(|| ConfigError::Invalid {
                field: "url",
                problem: "must have the form https://HOST:PORT, without credentials, path or query"
                    .to_owned(),
            })?;
            let problem =
                "http:// would expose the API key, so it is allowed only for loopback; use https://";
            ensure_field_valid("url", url.uses_tls || url.is_loopback(), problem)?;
            if urls.iter().all(|earlier| earlier.address != url.address) {
                urls.push(url);
            }
        }
        ensure_field_valid("url", !urls.is_empty(), "is missing; pass one, or set SOJOURN_URL")?;
        Ok(urls)
    }

    fn parse(text: &str) -> Option<Self> {
        let origin: Uri = text.parse().ok()?;
        let (uses_tls, default_port) = match origin.scheme_str()? {
            "https" => (true, 443),
            "http" => (false, 80),
            _ => return None,
        };
        let authority = origin.authority()?;
        let port =
            if authority.as_str() == authority.host() { default_port } else { authority.port_u16()? };
        let address = format!("{}:{port}", authority.host().to_ascii_lowercase());
        let has_extras = text.contains(['@', '?', '#']) || origin.path() != "/";
        let is_valid = !has_extras && port > 0 && sojourn_net::check_address(&address).is_ok();
        is_valid.then_some(Self { origin, address, uses_tls })
    }

    fn is_loopback(&self) -> bool {
        sojourn_net::split_address(&self.address).is_some_and(|(host, _)| {
            host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fills_in_default_ports_and_skips_duplicates() {
        let urls = Url::parse_list("https://A.example/, http://[::1]:7301,https://a.example:443,").unwrap();
        let addresses: Vec<&str> = urls.iter().map(|url| url.address.as_str()).collect();
        assert_eq!(addresses, ["a.example:443", "[::1]:7301"]);
    }

    #[test]
    fn rejects_other_urls_without_quoting_them() {
        for text in [
            "",
            "secret:7301",
            "http://secret.example",
            "http://localhost@secret.example",
            "https://a:secret@a.example",
            "https://a.example/secret",
            "https://a.example?secret",
            "https://a.example:70000",
            "https://a.example:0",
        ] {
            let error = Url::parse_list(text).unwrap_err().to_string();
            assert!(error.starts_with("url: ") && !error.contains("secret"), "{error}");
        }
    }

    proptest::proptest! {
        #[test]
        fn fuzz_plaintext_urls_stay_on_loopback(text in r"http://(localhost|\[::1\]|a|[]\[@:/#,.%1 ]){0,6}") {
            for url in Url::parse_list(&text).unwrap_or_default() {
                let host = sojourn_net::split_address(&url.address).unwrap().0;
                proptest::prop_assert!(host == "localhost" || host == "::1");
            }
        }
    }
}
