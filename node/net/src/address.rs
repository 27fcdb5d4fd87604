//! Parses `host:port` addresses. The host is a DNS name, an IPv4 address, or an IPv6 address in brackets.

use std::net::Ipv6Addr;

/// Splits an address into its host (without brackets) and port. Returns `None` if the address is malformed.
///
/// An IPv6 address without brackets, such as `::1:7001`, is accepted because earlier releases advertised that
/// form. Use the stricter [`check_address`] for user input.
#[must_use]
pub fn split_address(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    let is_host = !host.is_empty() && !host.contains(|c: char| c.is_whitespace() || "/[]".contains(c));
    Some((host, port.parse().ok()?)).filter(|_| is_host)
}

/// Checks that `address` is a well-formed `host:port`, without resolving it.
///
/// # Errors
/// Returns a description of the expected format. If an IPv6 address lacks its brackets or port, the
/// description includes the corrected address.
pub fn check_address(address: &str) -> Result<(), String> {
    if let Some(spelling) = suggest_ipv6_form(address) {
        return Err(format!("host:port, with an IPv6 address in brackets, as in {spelling:?}"));
    }
    split_address(address).map(drop).ok_or_else(|| "host:port".to_owned())
}

/// Returns the corrected form of an IPv6 address that lacks its brackets or port. Returns `None` for any
/// other input.
fn suggest_ipv6_form(address: &str) -> Option<String> {
    let is_v6 = |host: &str| host.split('%').next().is_some_and(|host| host.parse::<Ipv6Addr>().is_ok());
    if let Some((host, port)) = address.rsplit_once(':')
        && port.parse::<u16>().is_ok()
        && is_v6(host)
    {
        return Some(format!("[{host}]:{port}"));
    }
    let bare = address.trim_start_matches('[').trim_end_matches(']');
    is_v6(bare).then(|| format!("[{bare}]:PORT"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_host_and_port() {
        assert_eq!(split_address("eu-1.example:7001"), Some(("eu-1.example", 7001)));
        assert_eq!(split_address("127.0.0.1:0"), Some(("127.0.0.1", 0)));
        assert_eq!(split_address("[2001:db8::1]:7001"), Some(("2001:db8::1", 7001)));
        assert_eq!(
            split_address("::1:7001"),
            Some(("::1", 7001)),
            "the format advertised by earlier releases must parse"
        );
        let wrong =
            ["", "host", ":7001", "host:", "host:70000", "a b:1", "http://a:1", "[::1]", "[]:1", "[a:1"];
        for wrong in wrong {
            assert_eq!(split_address(wrong), None, "{wrong}");
            assert!(check_address(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn rejects_malformed_ipv6_address_and_suggests_correction() {
        let allowed = |address| check_address(address).unwrap_err();
        let right = "host:port, with an IPv6 address in brackets, as in ";
        assert_eq!(allowed("::1:21409"), format!("{right}\"[::1]:21409\""));
        assert_eq!(allowed(":::7001"), format!("{right}\"[::]:7001\""));
        assert_eq!(allowed("fe80::1%eth0:7001"), format!("{right}\"[fe80::1%eth0]:7001\""));
        assert_eq!(allowed("2001:db8:0:0:0:0:0:1"), format!("{right}\"[2001:db8:0:0:0:0:0:1]:PORT\""));
        assert_eq!(allowed("[::1]"), format!("{right}\"[::1]:PORT\""));
        assert_eq!(allowed("nowhere"), "host:port");
        for right in ["[::1]:21409", "[::]:7001", "localhost:7001", "10.0.0.1:7001"] {
            assert_eq!(check_address(right), Ok(()));
        }
    }
}
