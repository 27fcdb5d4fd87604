//! G1, G2 and G4 for the admission workload, because they also apply during a store switch and a restore (G12).

#[cfg(test)]
mod tests;

use super::Invariant;
use crate::internal::plan::admission::{AdmissionAction, Logout, RaceSession};
use crate::internal::prose::describe_admission_event;
use crate::internal::record::{AdmissionOutcome, RunEvent};
use crate::oracle::Oracle;
use crate::oracle::admission::AdmissionRequest;
use crate::session_content::principal_name;

/// Checks each response about a session against one guarantee.
pub(crate) enum AdmissionInvariant {
    OneUser,
    FinalLogouts,
    NoFalseLogouts,
}

impl Invariant for AdmissionInvariant {
    fn id(&self) -> &'static str {
        match self {
            Self::OneUser => "G1",
            Self::FinalLogouts => "G2",
            Self::NoFalseLogouts => "G4",
        }
    }

    fn check_event(&mut self, _at_us: u64, event: &RunEvent, oracle: &Oracle) -> Result<(), String> {
        let RunEvent::Admission(event) = event else { return Ok(()) };
        let Some(request) = oracle.admission_history().request(event) else { return Ok(()) };
        let Some(session) = event.action.session() else { return Ok(()) };
        match self {
            Self::OneUser => check_user(request, session, oracle),
            Self::FinalLogouts => check_not_ended(request, session, oracle),
            Self::NoFalseLogouts => check_ending_has_cause(request, session, oracle),
        }
        .map_err(|problem| format!("{}, but {problem}", describe_admission_event(event)))
    }
}

fn check_user(request: &AdmissionRequest, session: RaceSession, oracle: &Oracle) -> Result<(), String> {
    let Some(AdmissionOutcome::Live { principal, attributes }) = request.outcome() else { return Ok(()) };
    let mut presented =
        oracle.admission_history().race_of(request).filter_map(|it| it.event.action.session());
    if !presented.any(|it| {
        it.number == session.number && it.user.map(principal_name).unwrap_or_default() == *principal
    }) {
        return Err("that user never had this session".to_owned());
    }
    if attributes.iter().any(|owner| owner != principal) {
        return Err("another user wrote one of these attributes".to_owned());
    }
    Ok(())
}

fn check_not_ended(request: &AdmissionRequest, session: RaceSession, oracle: &Oracle) -> Result<(), String> {
    if !request.has_succeeded() {
        return Ok(());
    }
    // A check does not read the session's own record, because an application sends a `Get` first.
    let is_check = |it: &AdmissionRequest| matches!(it.event.action, AdmissionAction::Check(_));
    let is_visible = |ending: &AdmissionRequest| {
        !is_check(request)
            || is_check(ending)
            || ending.logout().is_some_and(|it| !matches!(it, Logout::Revoke(_)))
    };
    let ending = oracle.admission_history().race_of(request).find(|earlier| {
        (earlier.reports_end_of(session) || oracle.must_log_out(earlier, session))
            && is_visible(earlier)
            && oracle.must_have_reached(earlier, request)
    });
    ending.map_or(Ok(()), |ending| Err(format!("it follows {}", describe_admission_event(&ending.event))))
}

fn check_ending_has_cause(
    request: &AdmissionRequest,
    session: RaceSession,
    oracle: &Oracle,
) -> Result<(), String> {
    let mut race = oracle.admission_history().race_of(request);
    let has_ended = match request.outcome() {
        Some(AdmissionOutcome::Ended { .. }) => true,
        Some(AdmissionOutcome::NotFound) if request.event.action == AdmissionAction::Get(session) => race
            .clone()
            .any(|write| write.event.action.stores(session) && oracle.must_have_reached(write, request)),
        Some(AdmissionOutcome::NotFound) => true,
        _ => false,
    };
    if has_ended && !race.any(|cause| oracle.may_log_out(cause, session)) {
        return Err("no logout covers that session".to_owned());
    }
    Ok(())
}
