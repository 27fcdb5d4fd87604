//! The emulated WAN of a local cluster. There is one link per direction between each pair of regions, and one
//! proxy per ordered pair of nodes in different regions.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::spec::{LocalClusterSpec, PeerProxyAddresses};
use crate::error::CliError;
use crate::wan::{LinkMode, Proxy, WanLink};

/// All emulated links between the regions of a local cluster, and the proxies that carry their traffic.
#[derive(Debug, Default)]
pub struct WanLinks {
    /// The links, keyed by (source region, destination region).
    links_by_region_pair: BTreeMap<(String, String), Arc<WanLink>>,
    proxy_addresses_by_source_node: BTreeMap<String, PeerProxyAddresses>,
    proxies: Vec<Proxy>,
}

/// The state of one direction of an emulated link between two regions, as shown by `sojourn link list`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WanLinkStatus {
    /// The region that sends traffic over this link.
    pub from: String,
    /// The region that receives traffic over this link.
    pub to: String,
    /// Whether the link is up, partitioned or resetting connections.
    pub mode: LinkMode,
    /// The one-way latency, in microseconds.
    pub delay_us: u64,
    /// The maximum random deviation from `delay_us`, in microseconds.
    pub jitter_us: u64,
    /// The bandwidth limit in bytes per second, or `None` if unlimited.
    #[serde(rename = "bandwidth_bytes")]
    pub bandwidth_bytes_per_s: Option<u64>,
    /// The total bytes sent over the link, including TLS overhead and replication acknowledgments.
    pub bytes_total: u64,
}

impl WanLinks {
    /// Creates the emulated links between all regions, and starts a TCP proxy for every ordered pair of nodes
    /// in different regions.
    pub(crate) async fn start(spec: &LocalClusterSpec) -> Result<Self, CliError> {
        let mut links = Self::default();
        for from in &spec.cluster_state.regions {
            for to in spec.cluster_state.regions.iter().filter(|to| *to != from) {
                links
                    .links_by_region_pair
                    .insert((from.clone(), to.clone()), Arc::new(WanLink::new(spec.link_conditions)));
            }
        }
        for source in &spec.cluster_state.nodes {
            for destination in
                spec.cluster_state.nodes.iter().filter(|destination| destination.region != source.region)
            {
                let address = match spec
                    .cross_region_host
                    .zip(sojourn_net::split_address(&destination.address))
                {
                    Some((host, (_, port))) => format!("{host}:{port}"),
                    None => {
                        links.start_proxy(&source.region, &destination.region, &destination.address).await?
                    }
                };
                let routes = links.proxy_addresses_by_source_node.entry(source.name.clone()).or_default();
                routes
                    .entry(destination.region.clone())
                    .or_default()
                    .insert(destination.name.clone(), address);
            }
        }
        Ok(links)
    }

    async fn start_proxy(
        &mut self,
        source_region: &str,
        destination_region: &str,
        target: &str,
    ) -> Result<String, CliError> {
        let outbound = self.find_link(source_region, destination_region)?;
        let inbound = self.find_link(destination_region, source_region)?;
        let proxy = Proxy::start(target.to_owned(), outbound, inbound)
            .await
            .map_err(|error| CliError::from_io_error("cannot open a proxy port for a link", error))?;
        let address = proxy.listen_address().to_string();
        self.proxies.push(proxy);
        Ok(address)
    }

    /// Returns the proxy addresses through which `node` reaches the nodes of other regions.
    pub(crate) fn proxy_addresses_for_node(&self, node: &str) -> PeerProxyAddresses {
        self.proxy_addresses_by_source_node.get(node).cloned().unwrap_or_default()
    }

    /// Returns the link that carries traffic from region `from` to region `to`.
    pub(crate) fn find_link(&self, from: &str, to: &str) -> Result<Arc<WanLink>, CliError> {
        self.links_by_region_pair.get(&(from.to_owned(), to.to_owned())).cloned().ok_or_else(|| {
            let known: Vec<String> =
                self.links_by_region_pair.keys().map(|(from, to)| format!("{from} {to}")).collect();
            CliError::Usage(format!("no link from {from} to {to}; available links: {}", known.join(", ")))
        })
    }

    /// Sets the mode of the link from `from` to `to`. Also sets the reverse direction, unless `one_way` is
    /// true.
    pub fn set_link_mode(&self, from: &str, to: &str, one_way: bool, mode: LinkMode) -> Result<(), CliError> {
        let forward_link = self.find_link(from, to)?;
        if !one_way {
            self.find_link(to, from)?.set_mode(mode);
        }
        forward_link.set_mode(mode);
        Ok(())
    }

    /// Heals all network partitions by setting every link to `Up`.
    pub fn heal_all_links(&self) {
        self.links_by_region_pair.values().for_each(|link| link.set_mode(LinkMode::Up));
    }

    /// Returns the state of every emulated link between regions, with one entry per direction.
    pub fn wan_link_statuses(&self) -> Vec<WanLinkStatus> {
        let report = |((from, to), link): (&(String, String), &Arc<WanLink>)| WanLinkStatus {
            from: from.clone(),
            to: to.clone(),
            mode: link.mode(),
            delay_us: u64::try_from(link.conditions().one_way_latency.as_micros()).unwrap_or(u64::MAX),
            jitter_us: u64::try_from(link.conditions().jitter.as_micros()).unwrap_or(u64::MAX),
            bandwidth_bytes_per_s: link.conditions().bandwidth_bytes_per_s,
            bytes_total: link.sent_bytes_total(),
        };
        self.links_by_region_pair.iter().map(report).collect()
    }
}
