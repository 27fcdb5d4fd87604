//! The `sojourn session` command, which reads and writes a single session.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value as Json, json};
use sojourn_client::{Auth, CausalToken, Changes, Client, Session, SessionId, UpdateCall, Value};
use sojourn_forward::internal::json::session_to_json;
use sojourn_node::internal::service::django_session_id;
use sojourn_toolkit::args::levels::WriteArgs;
use sojourn_toolkit::cluster::{ClusterLocation, connect_from_args};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::output::Output;
use std::io::BufRead;

use super::levels::{to_read_consistency, with_write_levels};
use super::receipt::{self, AwaitedRegions, with_region_wait};
use super::session_format;
use crate::args::{
    AuthArgs, CounterAndSetChangeArgs, CreateArgs, GetArgs, RevocationReceiptArgs, RevokeArgs, RotateArgs,
    SessionArgs, SessionCommand, SessionIdArg, SetAttributesArgs, TouchArgs, UnsetAttributesArgs,
};
use crate::time_format::{format_duration_ms, format_relative_time};

/// Runs a `sojourn session` subcommand. It stores the client, namespace and `--causal-token` value that all
/// subcommands share.
struct SessionCommandRunner<'a> {
    client: Client,
    namespace: String,
    causal_token: Option<CausalToken>,
    takes_django_keys: bool,
    output: &'a Output,
}

/// Creates, reads, changes or revokes a session.
pub(crate) async fn run(
    target: &ClusterLocation,
    args: SessionArgs,
    output: &Output,
) -> Result<(), CliError> {
    let state = target.load_cluster_state().await?;
    let causal_token =
        args.causal_token.as_deref().map(|text| parse_causal_token("--causal-token", text)).transpose()?;
    let client = connect_from_args(&state, &args.request_target).await?;
    let runner = SessionCommandRunner {
        client,
        namespace: args.request_target.namespace,
        causal_token,
        takes_django_keys: args.django,
        output,
    };
    let outcome = match args.command {
        SessionCommand::Create(args) => runner.create_session(*args).await,
        SessionCommand::Get(args) => runner.show_session(args).await,
        SessionCommand::Set(args) => runner.set_attributes(args).await,
        SessionCommand::Unset(args) => runner.remove_attributes(args).await,
        SessionCommand::Add(args) => runner.change_counters_and_sets(args).await,
        SessionCommand::Touch(args) => runner.touch_session(args).await,
        SessionCommand::Rotate(args) => runner.rotate_session_id(args).await,
        SessionCommand::Revoke(args) => runner.revoke_session(args).await,
        SessionCommand::Receipt(args) => runner.show_revocation_receipt(args).await,
    };
    outcome.map_err(|error| error.with_not_found_hint(&runner.namespace, runner.client.region()))
}

impl SessionCommandRunner<'_> {
    async fn create_session(&self, args: CreateArgs) -> Result<(), CliError> {
        let mut request = self.client.create(&self.namespace).changes(initial_session_content(&args)?);
        if let Some(idle) = args.idle {
            request = request.idle_timeout_ms(u64::try_from(idle.as_millis()).unwrap_or(u64::MAX));
        }
        if let Some(absolute) = args.absolute {
            request = request.absolute_timeout_ms(u64::try_from(absolute.as_millis()).unwrap_or(u64::MAX));
        }
        let created = with_write_levels!(request, args.write).await?;
        self.print_new_session_id(&created.id, &created.token, Some(&created.session));
        Ok(())
    }

    async fn rotate_session_id(&self, args: RotateArgs) -> Result<(), CliError> {
        let id = self.read_id(&args.target)?;
        let mut request = with_write_levels!(self.client.rotate(&self.namespace, &id).touch(), args.write);
        if let Some(grace) = args.grace {
            request = request.grace_ms(u32::try_from(grace.as_millis()).unwrap_or(u32::MAX));
        }
        if args.auth.principal.is_some() {
            request = request.changes(add_login_from_args(Changes::new(), &args.auth));
        }
        if let Some(token) = &self.causal_token {
            request = request.after(token);
        }
        let rotated = request.return_session().await?;
        self.print_new_session_id(&rotated.id, &rotated.token, rotated.session.as_ref());
        Ok(())
    }

    fn print_new_session_id(&self, id: &SessionId, token: &CausalToken, session: Option<&Session>) {
        let token = STANDARD.encode(token.as_bytes());
        self.output.print_line(id.reveal());
        self.output.print_note("Keep this session ID secret. It cannot be retrieved later.");
        self.output.print_note(format!("causal token: {token}"));
        self.output.print_json(&json!({
            "session_id": id.reveal(),
            "session": session.map(session_to_json),
            "causal_token": token,
        }));
    }

    async fn show_session(&self, args: GetArgs) -> Result<(), CliError> {
        let id = self.read_id(&args.target)?;
        let mut request = self.client.get(&self.namespace, &id).attributes(args.attributes);
        if let Some(level) = args.consistency {
            request = request.consistency(to_read_consistency(level));
        }
        if let Some(token) = &self.causal_token {
            request = request.after(token);
        }
        if let Some(age) = args.revocations_age_max {
            request =
                request.revocations_staleness_ms_max(u64::try_from(age.as_millis()).unwrap_or(u64::MAX));
        }
        if args.touch {
            request = request.touch();
        }
        if args.revocations_age {
            request = request.report_revocations_staleness();
        }
        let read = request.await?;
        session_format::print(&read.session, self.output);
        for (region, staleness_ms) in &read.revocations_staleness_ms {
            let age = staleness_ms.map_or_else(|| "unknown".to_owned(), format_duration_ms);
            self.output.print_line(format!("revocation lag for {region}: {age}"));
        }
        self.output.print_note(format!("causal token: {}", STANDARD.encode(read.token.as_bytes())));
        self.output.print_json(&json!({
            "session": session_to_json(&read.session),
            "causal_token": STANDARD.encode(read.token.as_bytes()),
            "revocations_staleness_ms": read.revocations_staleness_ms,
        }));
        Ok(())
    }

    async fn set_attributes(&self, args: SetAttributesArgs) -> Result<(), CliError> {
        let mut changes = Changes::new();
        for pair in &args.attributes {
            let (name, value) = args.parse_attribute(pair)?;
            changes = changes.set(name, value);
        }
        let id = self.read_id(&args.target)?;
        let mut request = self.client.update(&self.namespace, &id, changes);
        for pair in &args.if_here {
            let (name, value) = args.parse_attribute(pair)?;
            request = request.expect_here(name, value);
        }
        for name in &args.if_absent_here {
            request = request.expect_absent_here(name);
        }
        self.send_update(request, args.write).await
    }

    async fn remove_attributes(&self, args: UnsetAttributesArgs) -> Result<(), CliError> {
        let changes = args.names.iter().fold(Changes::new(), Changes::remove);
        self.update_session(&args.target, changes, args.write).await
    }

    async fn change_counters_and_sets(&self, args: CounterAndSetChangeArgs) -> Result<(), CliError> {
        let mut changes = Changes::new();
        for pair in &args.counters {
            let (name, text) = split_name_value(pair)?;
            let amount = text.parse().map_err(|_| {
                CliError::Usage(format!("the amount in {pair:?} must be an integer, for example views=1"))
            })?;
            changes = changes.add(name, amount);
        }
        for pair in &args.members {
            let (set, member) = split_name_value(pair)?;
            changes = changes.add_member(set, member.to_owned());
        }
        for pair in &args.remove_members {
            let (set, member) = split_name_value(pair)?;
            changes = changes.remove_member(set, member.to_owned());
        }
        self.update_session(&args.target, changes, args.write).await
    }

    async fn update_session(
        &self,
        target: &SessionIdArg,
        changes: Changes,
        write: WriteArgs,
    ) -> Result<(), CliError> {
        let id = self.read_id(target)?;
        self.send_update(self.client.update(&self.namespace, &id, changes), write).await
    }

    async fn send_update(&self, request: UpdateCall<'_>, write: WriteArgs) -> Result<(), CliError> {
        let mut request = with_write_levels!(request, write);
        if let Some(token) = &self.causal_token {
            request = request.after(token);
        }
        let updated = request.await?;
        self.print_write_result("updated", &updated.token, json!({}));
        Ok(())
    }

    async fn touch_session(&self, args: TouchArgs) -> Result<(), CliError> {
        let id = self.read_id(&args.target)?;
        let mut request = with_write_levels!(self.client.touch(&self.namespace, &id), args.write);
        if let Some(idle) = args.idle {
            request = request.idle_timeout_ms(u64::try_from(idle.as_millis()).unwrap_or(u64::MAX));
        }
        if let Some(token) = &self.causal_token {
            request = request.after(token);
        }
        let touched = request.await?;
        let expiry = format_relative_time(touched.expires_at_ms, host::now_unix_ms());
        let fields = json!({ "expires_at_ms": touched.expires_at_ms });
        self.print_write_result(
            &format!("touched; the session expires {expiry} if idle"),
            &touched.token,
            fields,
        );
        Ok(())
    }

    async fn revoke_session(&self, args: RevokeArgs) -> Result<(), CliError> {
        let id = self.read_id(&args.target)?;
        let mut request = self.client.revoke(&self.namespace, &id, &args.reason);
        if let Some(token) = &self.causal_token {
            request = request.after(token);
        }
        let request = with_region_wait!(
            with_write_levels!(request, args.write),
            AwaitedRegions::new(args.wait.clone())
        );
        let revoked = request.await?;
        let mut fields = json!({ "revoked_at_ms": revoked.revoked_at_ms, "reason": revoked.reason });
        fields["receipt"] = receipt::to_json(&revoked.receipt);
        receipt::print_revocation_receipt(&revoked.receipt, self.output);
        self.print_write_result(
            &format!("session permanently revoked (reason: {})", revoked.reason),
            &revoked.token,
            fields,
        );
        receipt::ensure_revocation_applied(&revoked.receipt, &args.wait)
    }

    async fn show_revocation_receipt(&self, args: RevocationReceiptArgs) -> Result<(), CliError> {
        let id = self.read_id(&args.target)?;
        let token = parse_causal_token("--token", &args.token)?;
        let request = self.client.receipt(&self.namespace, &id, &token);
        let receipt = with_region_wait!(request, AwaitedRegions::new(args.wait.clone())).await?;
        receipt::print_revocation_receipt(&receipt, self.output);
        self.output.print_json(&receipt::to_json(&receipt));
        receipt::ensure_revocation_applied(&receipt, &args.wait)
    }

    fn read_id(&self, target: &SessionIdArg) -> Result<SessionId, CliError> {
        let id = read_session_id(&target.id)?;
        let django_id = django_session_id(id.reveal());
        if self.takes_django_keys {
            return Ok(SessionId::new(&django_id));
        }
        // Other frameworks' IDs can look the same.
        if django_id != id.reveal() {
            self.output.print_note("If this is a Django session key, pass --django.");
        }
        Ok(id)
    }

    fn print_write_result(&self, text: &str, token: &CausalToken, mut fields: Json) {
        let token = STANDARD.encode(token.as_bytes());
        self.output.print_line(text);
        self.output.print_note(format!("causal token: {token}"));
        fields["causal_token"] = token.into();
        self.output.print_json(&fields);
    }
}

impl SetAttributesArgs {
    fn parse_attribute<'a>(&self, pair: &'a str) -> Result<(&'a str, Value), CliError> {
        let (name, text) = split_name_value(pair)?;
        let value = match (self.json, self.base64) {
            (true, _) => Value::json(text),
            (_, true) => Value::from(decode_base64(text)?),
            _ => Value::from(text),
        };
        Ok((name, value))
    }
}

fn initial_session_content(args: &CreateArgs) -> Result<Changes, CliError> {
    let mut changes = Changes::new();
    for pair in &args.attributes.text {
        let (name, text) = split_name_value(pair)?;
        changes = changes.set(name, text);
    }
    for pair in &args.attributes.json {
        let (name, text) = split_name_value(pair)?;
        changes = changes.set(name, Value::json(text));
    }
    Ok(add_login_from_args(changes, &args.auth))
}

fn add_login_from_args(changes: Changes, args: &AuthArgs) -> Changes {
    let Some(principal) = &args.principal else { return changes };
    let mut auth = Auth::new(principal).level(args.level).auth_time_ms(host::now_unix_ms());
    auth.methods.clone_from(&args.methods);
    auth.roles.clone_from(&args.roles);
    changes.auth(auth).device(&args.device)
}

/// Converts an argument to a session ID. If the argument is `-`, reads the ID from standard input.
pub(super) fn read_session_id(id: &str) -> Result<SessionId, CliError> {
    if id != "-" {
        return Ok(SessionId::new(id));
    }
    let mut line = String::new();
    std::io::stdin()
        .lock()
        .read_line(&mut line)
        .map_err(|error| CliError::from_io_error("cannot read the session ID from standard input", error))?;
    Ok(SessionId::new(line.trim()))
}

fn split_name_value(pair: &str) -> Result<(&str, &str), CliError> {
    pair.split_once('=').filter(|(name, _)| !name.is_empty()).ok_or_else(|| {
        // The argument may contain a secret, so the error does not quote it.
        CliError::Usage("expected an argument in the form NAME=VALUE".into())
    })
}

fn decode_base64(text: &str) -> Result<Vec<u8>, CliError> {
    STANDARD.decode(text).map_err(|_| CliError::Usage("a value is not valid base64".into()))
}

/// Decodes a base64 causal token, which identifies earlier writes that a request must observe. `argument` is
/// the name of the flag, for the error message.
pub(super) fn parse_causal_token(argument: &str, text: &str) -> Result<CausalToken, CliError> {
    let bytes = STANDARD.decode(text);
    bytes.map(CausalToken::from_bytes).map_err(|_| CliError::Usage(format!("{argument} is not valid base64")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_pair_at_first_equals_sign() {
        assert_eq!(split_name_value("a=b=c").unwrap(), ("a", "b=c"));
        assert!(split_name_value("a").is_err());
        assert!(split_name_value("=a").is_err());
    }

    #[test]
    fn error_does_not_echo_invalid_pair() {
        assert!(!split_name_value("hunter2").unwrap_err().to_string().contains("hunter2"));
    }
}
