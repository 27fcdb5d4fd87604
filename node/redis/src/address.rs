//! A node's address as a separate host and port, which is the form that Sentinel clients expect.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::net::IpAddr;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct HostPort {
    /// A host name or an IP address. IPv6 addresses have no brackets.
    pub(super) host: String,
    pub(super) port: u16,
}

impl HostPort {
    /// Parses an address of the form `host:port`. Returns `None` if the port is missing or invalid.
    pub(super) fn parse(address: &str) -> Option<Self> {
        let (host, port) = address.rsplit_once(':')?;
        let host = host.trim_start_matches('[').trim_end_matches(']');
        // A dual-stack socket reports an IPv4 connection with a mapped IPv6 address.
        let host =
            host.parse::<IpAddr>().map_or_else(|_| host.to_owned(), |ip| ip.to_canonical().to_string());
        Some(Self { host, port: port.parse().ok()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_strips_brackets_and_unmaps_ipv4_addresses() {
        for (address, host) in
            [("eu-1.example:7", "eu-1.example"), ("[::1]:7", "::1"), ("[::ffff:10.0.0.1]:7", "10.0.0.1")]
        {
            assert_eq!(HostPort::parse(address), Some(HostPort { host: host.to_owned(), port: 7 }));
        }
        assert_eq!(HostPort::parse(""), None);
    }
}
