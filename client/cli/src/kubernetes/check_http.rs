//! The `sojourn kubernetes check-http` command, which connects to the Service's HTTP port as an application does.

use bytes::Bytes;
use http::Request;
use serde_json::json;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;

use super::https::HttpsClient;
use super::read_text_file;
use crate::args::CheckHttpArgs;

/// This path needs no API key. An operator may have revoked every key that the chart knows.
const PATH: &str = "/openapi.json";

pub(super) async fn run(args: &CheckHttpArgs, output: &Output) -> Result<(), CliError> {
    let address = &args.address;
    let failed = |error| CliError::ChecksFailed(format!("{address} did not serve the HTTP API: {error}"));
    let client = HttpsClient::new(address, &read_text_file(&args.ca_file)?).map_err(failed)?;
    let (status, _) = client.send(Request::get(PATH), Bytes::new()).await.map_err(failed)?;
    if !status.is_success() {
        return Err(failed(format!("{PATH} returned status {status}").into()));
    }
    output.print_line(format!("{address} has a trusted certificate and serves the HTTP API"));
    output.print_json(&json!({ "address": address }));
    Ok(())
}
