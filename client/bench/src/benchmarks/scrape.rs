//! Scrapes the Prometheus metrics of the benchmark's nodes.

use std::io;
use std::time::Duration;

use sojourn_toolkit::error::CliError;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::bench_cluster::BenchCluster;

const SCRAPE_INTERVAL: Duration = Duration::from_secs(1);

/// Scrapes a node's metrics once per second until a scrape fails, and returns that error.
pub(super) async fn scrape_until_error(address: &str) -> CliError {
    loop {
        if let Err(error) = scrape_metrics(address).await {
            return CliError::from_io_error("cannot read the node's metrics", error);
        }
        tokio::time::sleep(SCRAPE_INTERVAL).await;
    }
}

/// Returns the total bytes that all nodes have sent to each other for one kind of traffic. `purpose` is the
/// metric's label value, such as `gossip` or `repair`.
pub(super) async fn scrape_inter_node_sent_bytes(
    cluster: &BenchCluster,
    purpose: &str,
) -> Result<f64, CliError> {
    sum_series(cluster, &[&format!("sojourn_sent_bytes_total{{purpose=\"{purpose}\"}} ")]).await
}

/// Returns the sum, over all nodes, of the time series that start with one of `prefixes`. Fails if a node
/// exports none of them.
pub(super) async fn sum_series(cluster: &BenchCluster, prefixes: &[&str]) -> Result<f64, CliError> {
    let mut sum = 0.0;
    for address in cluster.all_metrics_addresses() {
        let page = scrape_metrics(&address)
            .await
            .map_err(|error| CliError::from_io_error("cannot read a node's metrics", error))?;
        let lines = page.lines().filter(|line| prefixes.iter().any(|prefix| line.starts_with(prefix)));
        let values = lines.filter_map(|line| line.rsplit_once(' ')?.1.parse::<f64>().ok());
        sum += values.reduce(|sum, value| sum + value).ok_or_else(|| {
            CliError::Other(format!("a node does not export the metric {}", prefixes.join(" or ")))
        })?;
    }
    Ok(sum)
}

async fn scrape_metrics(address: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    let request = format!("GET /metrics HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    if response.starts_with("HTTP/1.1 200") { Ok(response) } else { Err(io::ErrorKind::InvalidData.into()) }
}
