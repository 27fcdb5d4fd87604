//! A client of another tenant, which tests access control (invariant I24). It has a valid certificate, and
//! knows session IDs in a namespace that it is not allowed to access.
//!
//! Whatever faults occur, the client must not be able to read or change those sessions, or learn their state.

use std::time::Duration;

use sojourn_client::access_types::{Grant, SetGrantsRequest};
use sojourn_client::{Changes, Client, Error, SessionId};

use super::super::blackboard::SimulationPhase;
use super::super::content::NAMESPACE;
use super::{ClientContext, RETRY_INTERVAL};
use crate::internal::plan::Plan;
use crate::internal::record::RunEvent;

/// The name in the unauthorized client's certificate.
pub(in crate::full_level) const UNAUTHORIZED_CLIENT_NAME: &str = "stranger";
/// The only namespace that it may access.
pub(in crate::full_level) const OTHER_NAMESPACE: &str = "elsewhere";

/// The interval between the unauthorized client's attempts to access a session.
const ACCESS_ATTEMPT_INTERVAL: Duration = Duration::from_millis(1_500);
const REQUEST_TIMEOUT_MS: u32 = 2_000;
/// The random seed of the unauthorized client. It differs from the seeds of all other clients.
const UNAUTHORIZED_CLIENT_SEED: u64 = 0x57a6 << 40;

/// Returns whether the grants file gives this client full access, so that only the cluster's rules deny it. Those must
/// then apply on every node that restarts, joins or loses its data.
pub(in crate::full_level) fn is_denied_by_cluster(plan: &Plan) -> bool {
    plan.seed % 4 == 3
}

/// Restricts this client's grants, and waits until every region has confirmed the change.
pub(super) async fn restrict_grants(operator: &Client) {
    let grants = vec![Grant { role: "app".to_owned(), namespace: OTHER_NAMESPACE.to_owned() }];
    let request = SetGrantsRequest { client: UNAUTHORIZED_CLIENT_NAME.to_owned(), grants, reset: false };
    while !operator
        .set_grants(request.clone())
        .await
        .is_ok_and(|response| response.regions.iter().all(|region| region.applied))
    {
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Tries to access sessions until the run ends, and records a violation if a response reveals anything about
/// a session.
pub(super) async fn run_unauthorized_client(context: ClientContext) {
    let blackboard = context.shared_state.clone();
    let client = context.connect_client(0, UNAUTHORIZED_CLIENT_SEED + context.region_index as u64).await;
    blackboard.wait_for_phase(|stage| *stage > SimulationPhase::Startup).await;
    for attempt in 0_usize.. {
        tokio::time::sleep(ACCESS_ATTEMPT_INTERVAL).await;
        let id = {
            let state = blackboard.progress.lock();
            let newest = state
                .known_sessions
                .values()
                .rev()
                .filter_map(|known| known.session_ids_by_version.values().next_back());
            newest.cycle().nth(attempt % 7).cloned()
        };
        let Some(id) = id else { continue };
        let (action, outcome) = try_access_session(&client, &id, attempt).await;
        let response = match outcome {
            // These errors reveal nothing about the session.
            Err(
                Error::PermissionDenied(_)
                | Error::Unavailable(_)
                | Error::Overloaded(_)
                | Error::DeadlineExceeded,
            ) => continue,
            Err(error) => error.to_string(),
            Ok(()) => "a successful response".to_owned(),
        };
        let detail =
            format!("a client without a grant for the namespace tried to {action}, and got {response}");
        context.recorder.record(RunEvent::ViolationDetected { invariant: "I24", detail });
    }
}

/// Tries to read, update or revoke a session, depending on `attempt`. Returns a description of the action and
/// its result.
async fn try_access_session(
    client: &Client,
    id: &SessionId,
    attempt: usize,
) -> (&'static str, Result<(), Error>) {
    match attempt % 3 {
        0 => ("read a session", client.get(NAMESPACE, id).timeout_ms(REQUEST_TIMEOUT_MS).await.map(drop)),
        1 => {
            let changes = Changes::new().set("intruder", "was here");
            let update = client.update(NAMESPACE, id, changes).timeout_ms(REQUEST_TIMEOUT_MS);
            ("change a session", update.await.map(drop))
        }
        _ => {
            let revoke = client.revoke(NAMESPACE, id, "intruder").timeout_ms(REQUEST_TIMEOUT_MS);
            ("end a session", revoke.await.map(drop))
        }
    }
}
