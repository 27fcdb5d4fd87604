//! Chooses a server's proxy from the environment variables that curl uses.
//!
//! An unusable variable is an error only for the servers that it applies to. A host often has variables that are meant
//! for other programs, such as a SOCKS proxy in `ALL_PROXY` next to an HTTP proxy in `HTTPS_PROXY`.

use rustls::pki_types::ServerName;

use crate::exceptions::{Exception, is_kubernetes_name, is_local};
use crate::proxy::Proxy;

/// A setting prevents all requests to a server.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct RouteError(pub(crate) String);

/// The proxy settings of a process. The default uses no proxy.
#[derive(Clone, Debug, Default)]
pub struct ProxyRules {
    http: Option<Result<Proxy, RouteError>>,
    https: Option<Result<Proxy, RouteError>>,
    exceptions: Vec<Result<Exception, RouteError>>,
    is_in_pod: bool,
}

impl ProxyRules {
    /// Reads `https_proxy`, `http_proxy`, `all_proxy` and `no_proxy`, or else their uppercase forms.
    #[must_use]
    pub fn from_environment() -> Self {
        Self::from_variables(|name| Some(std::env::var_os(name)?.to_string_lossy().into_owned()))
    }

    fn from_variables(read: impl Fn(&str) -> Option<String>) -> Self {
        // A secret that was created from a file often ends with a newline. An empty variable counts as unset.
        let first_set = |names: &[&'static str]| {
            let mut values = names.iter().filter_map(|name| Some((*name, read(name)?.trim().to_owned())));
            values.find(|(_, value)| !value.is_empty())
        };
        let proxy = |lowercase, uppercase| {
            let (variable, url) = first_set(&[lowercase, uppercase, "all_proxy", "ALL_PROXY"])?;
            Some(Proxy::parse(&url).map_err(|problem| RouteError(format!("{variable} {problem}"))))
        };
        let (variable, list) = first_set(&["no_proxy", "NO_PROXY"]).unwrap_or_default();
        let entries = list.split(|it: char| it == ',' || it.is_whitespace()).filter(|it| !it.is_empty());
        let exceptions = entries.zip(1_usize..).map(|(entry, position)| {
            // The entry is not quoted, because it may be a misplaced URL with a password.
            Exception::parse(entry).ok_or_else(|| {
                RouteError(format!(
                    "entry {position} of {variable} must be a domain, an IP address or a CIDR range"
                ))
            })
        });
        Self {
            http: proxy("http_proxy", "HTTP_PROXY"),
            https: proxy("https_proxy", "HTTPS_PROXY"),
            exceptions: exceptions.collect(),
            is_in_pod: read("KUBERNETES_SERVICE_HOST").is_some(),
        }
    }

    pub(crate) fn proxy_for(
        &self,
        uses_tls: bool,
        host: &ServerName<'_>,
        port: u16,
    ) -> Result<Option<Proxy>, RouteError> {
        let Some(proxy) = (if uses_tls { &self.https } else { &self.http }) else { return Ok(None) };
        if is_local(host)
            || (self.is_in_pod && is_kubernetes_name(host))
            || self.exceptions.iter().flatten().any(|exception| exception.matches(host, port))
        {
            return Ok(None);
        }
        // A malformed entry may have been meant for this server.
        match self.exceptions.iter().find_map(|exception| exception.as_ref().err()) {
            Some(error) => Err(error.clone()),
            None => proxy.clone().map(Some),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxy_for(host: &str, url: &str) -> Result<Option<String>, RouteError> {
        let rules = ProxyRules::from_variables(|name| (name == "HTTPS_PROXY").then(|| url.to_owned()));
        Ok(rules.proxy_for(true, &host.try_into().unwrap(), 443)?.map(|proxy| proxy.to_string()))
    }

    #[test]
    fn local_addresses_use_no_proxy() {
        for host in ["localhost.", "a.LOCALHOST", "127.1.2.3", "::ffff:127.0.0.1", "fe80::7", "fd00:ec2::7"] {
            assert_eq!(proxy_for(host, "proxy").unwrap(), None, "{host}");
        }
        for host in ["notlocalhost", "10.0.0.1", "fd00:ec3::7", "shop.default.svc"] {
            assert!(proxy_for(host, "proxy").unwrap().is_some(), "{host}");
        }
    }

    #[test]
    fn proxy_is_displayed_without_credentials() {
        for (url, shown) in [
            ("proxy:80", "http://proxy:80"),
            ("HTTPS://ada@[2001:db8::1]/", "https://[2001:db8::1]:443"),
            ("http://ada:12/3@4#5@proxy\n", "http://proxy:1080"),
        ] {
            assert_eq!(proxy_for("example.com", url).unwrap().unwrap(), shown);
        }
    }
}
