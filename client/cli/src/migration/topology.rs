//! Parses what Redis servers report about their deployment.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::net::IpAddr;
use std::ops::RangeInclusive;

use super::endpoint::Address;

/// Returns the value of a field in an `INFO` reply.
pub(super) fn info_field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}

/// One line of a `CLUSTER NODES` reply.
pub(super) struct ClusterNode {
    pub(super) address: Address,
    pub(super) is_reporter: bool,
    /// Whether the node is a master that can have keys. A new master receives keys before it owns a slot.
    pub(super) may_have_keys: bool,
    pub(super) slots: Vec<RangeInclusive<u16>>,
    /// Whether a slot is being migrated or imported. A node reports this only about itself.
    pub(super) is_resharding: bool,
}

/// Parses lines of the form `id ip:port@bus[,hostname] flags master ping pong epoch link slot...`.
pub(super) fn parse_cluster_nodes(text: &str, reporter: &Address) -> Option<Vec<ClusterNode>> {
    text.lines().filter(|line| !line.is_empty()).map(|line| parse_cluster_node(line, reporter)).collect()
}

fn parse_cluster_node(line: &str, reporter: &Address) -> Option<ClusterNode> {
    let fields: Vec<&str> = line.split(' ').collect();
    let [_, endpoints, flags, _, _, _, _, link, slot_fields @ ..] = &fields[..] else { return None };
    let mut address = Address::parse(endpoints.split('@').next()?, reporter)?;
    // If the user dials a name, the certificates probably cover names too.
    let hostname = endpoints.split(',').nth(1).filter(|name| !name.is_empty());
    if let Some(hostname) = hostname.filter(|_| reporter.host.parse::<IpAddr>().is_err()) {
        address.host = hostname.to_owned();
    }
    let mut slots = Vec::new();
    for field in slot_fields.iter().copied().filter(|field| !field.starts_with('[')) {
        let (first, last) = field.split_once('-').unwrap_or((field, field));
        slots.push(first.parse().ok()?..=last.parse().ok()?);
    }
    let has_flag = |name: &str| flags.split(',').any(|flag| flag == name);
    let is_reachable = *link == "connected" && !["fail", "noaddr", "handshake"].into_iter().any(has_flag);
    Some(ClusterNode {
        address,
        is_reporter: has_flag("myself"),
        may_have_keys: has_flag("master") && (is_reachable || !slots.is_empty()),
        is_resharding: slots.len() < slot_fields.len(),
        slots,
    })
}
