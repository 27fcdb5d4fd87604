//! Formats the requests and responses of the admission workload.

use crate::internal::plan::admission::{AdmissionAction, LoginSource, Logout, PREVIOUS_CLUSTER, RaceSession};
use crate::internal::record::{AdmissionEvent, AdmissionOutcome};
use crate::session_content::principal_name;

pub(crate) fn describe_admission_event(event: &AdmissionEvent) -> String {
    let AdmissionEvent { id, race, node, action, response } = event;
    let node = match response.as_ref().and_then(|it| it.served_by).unwrap_or(*node) {
        PREVIOUS_CLUSTER => "the previous cluster".to_owned(),
        node => node.to_string(),
    };
    let outcome = match response.as_ref().map(|it| &it.outcome) {
        None => "sent".to_owned(),
        Some(AdmissionOutcome::Succeeded) => "succeeded".to_owned(),
        Some(AdmissionOutcome::Live { principal, attributes }) => {
            format!("live with user {principal:?} and attributes {attributes:?}")
        }
        Some(AdmissionOutcome::Ended { reason }) => format!("ended ({reason})"),
        Some(AdmissionOutcome::NotFound) => "not found".to_owned(),
        Some(AdmissionOutcome::Failed { error }) => format!("failed ({error})"),
    };
    format!("admission race {race}, step {id} at {node} ({}): {outcome}", describe_action(*action))
}

fn describe_action(action: AdmissionAction) -> String {
    match action {
        AdmissionAction::LogIn(session) => format!("start {}", describe_session(session)),
        AdmissionAction::Get(session) => format!("read {}", describe_session(session)),
        AdmissionAction::Check(session) => format!("check {}", describe_session(session)),
        AdmissionAction::Adopt(session) => format!("adopt {}", describe_session(session)),
        AdmissionAction::LogOut(Logout::Revoke(session)) => format!("revoke {}", describe_session(session)),
        AdmissionAction::LogOut(Logout::Global { user }) => format!("log out {}", principal_name(user)),
        AdmissionAction::LogOut(Logout::OtherDevices { kept, .. }) => {
            format!("log out all but {}", describe_session(kept))
        }
        AdmissionAction::LogOut(Logout::Erasure { user }) => format!("erase {}", principal_name(user)),
        AdmissionAction::LogOut(Logout::Namespace) => "log out the namespace".to_owned(),
        AdmissionAction::Export { backup } => format!("export backup {backup}"),
        AdmissionAction::Restore { backup } => format!("restore backup {backup}"),
    }
}

/// Avoids the words "session N", which reports take for a session of the planned operations.
fn describe_session(session: RaceSession) -> String {
    let source = match session.source {
        LoginSource::Native => "native",
        LoginSource::Proven => "proven",
        LoginSource::Unproven => "unproven",
        LoginSource::Contested => "contested",
    };
    format!(
        "{source} login {} of {}",
        session.number,
        session.user.map_or_else(|| "nobody".to_owned(), principal_name)
    )
}
