//! Erases a user from the console, and reports each region's progress.

use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;
use serde::{Deserialize, Serialize};
use sojourn_proto::directory::v1 as directory;

use super::SharedConsole;
use super::actions::humanize_enum_name;
use super::error::ConsoleError;
use super::operator::OperatorRequest;
use super::support::{UserParams, respond};

#[derive(Deserialize)]
pub(super) struct WatchErasureParams {
    namespace: String,
    token: String,
}

/// An erasure's receipt, as JSON for the console.
#[derive(Serialize)]
pub(super) struct ErasureView {
    token: String,
    stage: String,
    regions: Vec<RegionView>,
}

#[derive(Serialize)]
struct RegionView {
    region: String,
    stage: String,
    waiting_for: Vec<String>,
}

pub(super) async fn erase_user(
    State(console): State<SharedConsole>,
    headers: HeaderMap,
    Json(params): Json<UserParams>,
) -> Result<Json<ErasureView>, ConsoleError> {
    let support = OperatorRequest::new(&console, &headers)?.support()?;
    respond(support.erase_user(params.name()).await.map(ErasureView::from))
}

pub(super) async fn watch_erasure(
    State(console): State<SharedConsole>,
    headers: HeaderMap,
    Json(params): Json<WatchErasureParams>,
) -> Result<Json<ErasureView>, ConsoleError> {
    let support = OperatorRequest::poll(&console, &headers)?.support()?;
    respond(support.watch_erasure(&params.namespace, &params.token).await.map(ErasureView::from))
}

fn stage_name(stage: directory::ErasureStage) -> String {
    humanize_enum_name(stage.as_str_name(), "ERASURE_STAGE_")
}

impl From<directory::ErasureReceipt> for ErasureView {
    fn from(receipt: directory::ErasureReceipt) -> Self {
        let stage = stage_name(receipt.stage());
        let regions = receipt.regions.into_iter().map(|progress| RegionView {
            stage: stage_name(progress.stage()),
            region: progress.region,
            waiting_for: progress.waiting_for,
        });
        Self { token: receipt.token, stage, regions: regions.collect() }
    }
}
