//! The `sojourn link` command, which controls the emulated network between the regions of a local cluster.

use sojourn_toolkit::cluster::control::{ControlRequest, ControlResponse, send_control_request};
use sojourn_toolkit::cluster::{ClusterLocation, ClusterState, WanLinkStatus};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::{Output, Table, format_byte_size};
use sojourn_toolkit::wan::LinkMode;

use crate::args::LinkCommand;

/// Creates or heals an emulated network partition between regions if requested, and then prints the state of
/// all links between regions.
pub(crate) async fn run(
    target: &ClusterLocation,
    command: LinkCommand,
    output: &Output,
) -> Result<(), CliError> {
    let dir = target.local_dir()?;
    for request in build_control_requests(&ClusterState::read(dir)?, command)? {
        send_control_request(dir, &request).await?;
    }
    if let ControlResponse::Links(links) = send_control_request(dir, &ControlRequest::ListWanLinks).await? {
        print_links(&links, output);
    }
    Ok(())
}

fn build_control_requests(
    state: &ClusterState,
    command: LinkCommand,
) -> Result<Vec<ControlRequest>, CliError> {
    let set = |from: &str, to: &str, one_way, mode| {
        state.ensure_region_exists(from)?;
        state.ensure_region_exists(to)?;
        Ok(ControlRequest::SetWanLinkMode { from: from.to_owned(), to: to.to_owned(), one_way, mode })
    };
    let set_all = |region: &str, mode| {
        state.ensure_region_exists(region)?;
        state
            .regions
            .iter()
            .filter(|other| *other != region)
            .map(|other| set(region, other, false, mode))
            .collect()
    };
    match command {
        LinkCommand::Cut { from, to, one_way, reset } => {
            Ok(vec![set(&from, &to, one_way, if reset { LinkMode::Reset } else { LinkMode::Cut })?])
        }
        LinkCommand::Isolate { region } => set_all(&region, LinkMode::Cut),
        LinkCommand::Rejoin { region } => set_all(&region, LinkMode::Up),
        LinkCommand::Heal { from: Some(from), to: Some(to), .. } => {
            Ok(vec![set(&from, &to, false, LinkMode::Up)?])
        }
        LinkCommand::Heal { .. } => Ok(vec![ControlRequest::HealAll]),
        LinkCommand::List => Ok(Vec::new()),
    }
}

fn print_links(links: &[WanLinkStatus], output: &Output) {
    let mut table = Table::new(["FROM", "TO", "STATE", "LATENCY", "JITTER", "BANDWIDTH", "TRANSFERRED"]);
    for link in links {
        let state = match link.mode {
            LinkMode::Up => "up",
            LinkMode::Cut => "cut",
            LinkMode::Reset => "reset",
        };
        let bandwidth = link
            .bandwidth_bytes_per_s
            .map_or_else(|| "unlimited".to_owned(), |bytes| format!("{}/s", format_byte_size(bytes)));
        table.add_row([
            link.from.clone(),
            link.to.clone(),
            state.to_owned(),
            format!("{} ms", link.delay_us as f64 / 1000.0),
            format!("{} ms", link.jitter_us as f64 / 1000.0),
            bandwidth,
            format_byte_size(link.bytes_total),
        ]);
    }
    output.print_table(&table);
    output.print_json(&links);
}
