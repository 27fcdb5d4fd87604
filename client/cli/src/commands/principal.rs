//! The `sojourn principal` command, which manages the sessions of one principal.

use serde_json::json;
use sojourn_client::directory_types::SessionSummary;
use sojourn_toolkit::cluster::{Place, reach};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::output::{Output, Table};

use super::feed::hex;
use super::levels::with_write_levels;
use super::receipt::{self, Wait, with_region_wait};
use super::session::{parse_token, session_id_of};
use crate::args::{PrincipalArgs, PrincipalCommand};
use crate::times::from_now;

/// Lists or revokes a principal's sessions, or checks the receipt of a revocation.
pub(crate) async fn run(place: &Place, args: PrincipalArgs, output: &Output) -> Result<(), CliError> {
    let client = reach(&place.state().await?, &args.reach).await?;
    let namespace = &args.reach.namespace;
    match args.command {
        PrincipalCommand::Sessions { principal } => {
            show(&client.list_sessions(namespace, &principal).await?, output);
            Ok(())
        }
        PrincipalCommand::End { principal, reference, reason, write, wait } => {
            let call = client.end_session(namespace, &principal, &bytes_of(&reference)?, &reason);
            let receipt = with_region_wait!(with_write_levels!(call, write), Wait::new(wait.clone())).await?;
            output.line("session permanently revoked");
            receipt::print(&receipt, output);
            let told = receipt::to_json(&receipt);
            output.json(&json!({ "ended": reference, "reason": reason, "receipt": told }));
            receipt::check(&receipt, &wait)
        }
        PrincipalCommand::Receipt { token, wait } => {
            let call = client.principal_receipt(&parse_token("--token", &token)?);
            let receipt = with_region_wait!(call, Wait::new(wait.clone())).await?;
            receipt::print(&receipt, output);
            output.json(&receipt::to_json(&receipt));
            receipt::check(&receipt, &wait)
        }
        PrincipalCommand::Logout { principal, keep, write, wait } => {
            let keep = keep.as_deref().map(session_id_of).transpose()?;
            let call = with_write_levels!(client.end_all_sessions(namespace, &principal), write);
            let call = with_region_wait!(call, Wait::new(wait.clone()));
            let done = match &keep {
                Some(keep) => call.keep(keep).await?,
                None => call.await?,
            };
            output.line(if keep.is_some() {
                "logged out everywhere except the kept session"
            } else {
                "logged out everywhere"
            });
            receipt::print(&done.receipt, output);
            let receipt = receipt::to_json(&done.receipt);
            output.json(&json!({ "principal": principal, "kept": keep.is_some(), "receipt": receipt }));
            receipt::check(&done.receipt, &wait)
        }
    }
}

fn show(sessions: &[SessionSummary], output: &Output) {
    let now_ms = host::unix_ms();
    let ago = |at_ms: u64| match at_ms {
        0 => "unknown".to_owned(),
        // Clamp to now, because the node's clock may be slightly ahead of this machine's.
        at_ms => from_now(at_ms.min(now_ms), now_ms),
    };
    let mut table = Table::new(["REFERENCE", "LOGIN", "LAST SEEN", "REGION", "LEVEL", "DEVICE"]);
    for session in sessions {
        table.row([
            hex(&session.session_ref),
            ago(session.login_at_ms),
            ago(session.last_seen_ms),
            session.region.clone(),
            session.level.to_string(),
            session.device.clone(),
        ]);
    }
    match sessions.len() {
        0 => output.line("no sessions"),
        _ => output.table(&table),
    }
    let sessions: Vec<_> = sessions.iter().map(to_json).collect();
    output.json(&json!({ "sessions": sessions }));
}

fn to_json(session: &SessionSummary) -> serde_json::Value {
    json!({
        "session_ref": hex(&session.session_ref),
        "login_at_ms": session.login_at_ms,
        "created_at_ms": session.created_at_ms,
        "last_seen_ms": session.last_seen_ms,
        "absolute_deadline_ms": session.absolute_deadline_ms,
        "region": session.region,
        "level": session.level,
        "device": session.device,
    })
}

fn bytes_of(reference: &str) -> Result<Vec<u8>, CliError> {
    let wrong = || {
        CliError::Usage(format!("invalid session reference {reference:?}: expected 32 hexadecimal digits"))
    };
    let digits: Option<Vec<u32>> = reference.chars().map(|digit| digit.to_digit(16)).collect();
    let digits = digits.filter(|digits| digits.len() == 32).ok_or_else(wrong)?;
    digits.chunks(2).map(|pair| u8::try_from(pair[0] * 16 + pair[1]).map_err(|_| wrong())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_round_trip_and_others_are_refused() {
        let reference: Vec<u8> = (0..16).collect();
        assert_eq!(bytes_of(&hex(&reference)).unwrap(), reference);
        for wrong in ["", "12", &"g".repeat(32), &"ä".repeat(16)] {
            assert!(bytes_of(wrong).is_err());
        }
    }
}
