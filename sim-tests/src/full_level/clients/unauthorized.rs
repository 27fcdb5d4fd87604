//! A client of another tenant, which tests access control (invariant I24). It has a valid certificate, and
//! knows session IDs in a namespace that it is not allowed to access.
//!
//! Whatever faults occur, the client must not be able to read or change those sessions, or learn their state.

use std::time::Duration;

use sojourn_client::{Changes, Client, Error, SessionId};

use super::super::blackboard::SimulationPhase;
use super::super::content::NAMESPACE;
use super::ClientContext;
use crate::record::RunEvent;

/// The name in the unauthorized client's certificate.
pub(in crate::full_level) const UNAUTHORIZED_CLIENT_NAME: &str = "stranger";

/// The interval between the unauthorized client's attempts to access a session.
const ACCESS_ATTEMPT_INTERVAL: Duration = Duration::from_millis(1_500);
const REQUEST_TIMEOUT_MS: u32 = 2_000;
/// The random seed of the unauthorized client. It differs from the seeds of all other clients.
const UNAUTHORIZED_CLIENT_SEED: u64 = 0x57a6 << 40;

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
