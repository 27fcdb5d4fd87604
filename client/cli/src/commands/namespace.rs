//! The `sojourn namespace` command, which operates on whole namespaces.

use std::path::Path;

use serde_json::json;
use sojourn_client::Client;
use sojourn_toolkit::cluster::{ClusterLocation, connect_to_region};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::output::{Output, Table};

use super::levels::with_write_levels;
use super::logout_plans::plan_namespace_logout;
use super::receipt::{self, AwaitedRegions, with_region_wait};
use crate::args::{ExportArgs, ImportArgs, NamespaceCommand, RequestRegionAndTimeoutArgs};
use crate::confirm::UnknownNamespace;
use crate::export::{
    ExportEncryptionKey, ExportSummary, LOGOUTS_AFTER_EXPORT_WARNING, VerifiedExportFile,
    export_file_error_to_cli_error, export_namespace, import_files, plan_import, read_export_key,
    report_import_counts,
};
use crate::time_format::{format_datetime, format_file_timestamp, format_relative_time};

/// Runs a `sojourn namespace` subcommand. These list, export or import namespaces, revoke all sessions in a
/// namespace, or generate a backup key.
pub(crate) async fn run(
    target: &ClusterLocation,
    command: NamespaceCommand,
    output: &Output,
) -> Result<(), CliError> {
    match command {
        NamespaceCommand::List(region_and_timeout) => {
            list_namespaces(target, region_and_timeout, output).await
        }
        NamespaceCommand::Key { out } => {
            ExportEncryptionKey::generate_file(&out)
                .map_err(|error| export_file_error_to_cli_error("cannot create the key file", &out, error))?;
            output.print_line(format!(
                "created {}; keep it secret, because it decrypts your exports and backups",
                out.display()
            ));
            output.print_json(&json!({ "key_file": out }));
            Ok(())
        }
        NamespaceCommand::Export(args) => run_export(target, args, output).await,
        NamespaceCommand::Import(args) => run_import(target, args, output).await,
        NamespaceCommand::Logout { namespace, write, wait, region_and_timeout, confirm } => {
            let client = region_and_timeout.connect(target).await?;
            let namespace = namespace.into_name();
            if confirm.wants_plan()
                && !confirm.review(&plan_namespace_logout(&client, &namespace).await, target, output).await?
            {
                return Ok(());
            }
            let request = with_write_levels!(client.end_namespace(&namespace), write);
            let response = with_region_wait!(request, AwaitedRegions::new(wait.clone())).await?;
            let unknown = UnknownNamespace::detect(&client, &namespace).await;
            output.print_line(match unknown {
                None => format!("revoked all sessions in namespace {namespace}"),
                Some(_) => format!("recorded the logout, but found no session in namespace {namespace}"),
            });
            receipt::print_revocation_receipt(&response.receipt, output);
            let mut result =
                json!({ "namespace": namespace, "receipt": receipt::to_json(&response.receipt) });
            UnknownNamespace::report(unknown.as_ref(), &mut result, output);
            output.print_json(&result);
            receipt::ensure_revocation_applied(&response.receipt, &wait)
        }
    }
}

async fn run_export(target: &ClusterLocation, args: ExportArgs, output: &Output) -> Result<(), CliError> {
    let key = read_export_key(&args.transfer_options.key_file)?;
    let client = args.transfer_options.region_and_timeout.connect(target).await?;
    if let Some(dir) = &args.dir {
        std::fs::create_dir_all(dir)
            .map_err(|error| CliError::from_file_error("cannot create directory", dir, error))?;
    }
    let began_at_ms = host::now_unix_ms();
    let timestamped_name =
        |namespace: &str| format!("{namespace}-{}.sojourn", format_file_timestamp(began_at_ms));
    let file = |namespace: &str| match (&args.out, &args.dir) {
        (Some(file), _) => file.clone(),
        (None, dir) => dir.as_deref().unwrap_or(Path::new(".")).join(timestamped_name(namespace)),
    };
    if !args.all {
        let namespace = args.namespace.name();
        let exported = export_namespace(&client, namespace, &file(namespace), &key, output).await?;
        let Some(exported) = exported else { return Err(nothing_to_export_error(namespace, &client).await) };
        print_export_summary(&exported, output);
        output.print_json(&exported);
        return Ok(());
    }
    let mut files = Vec::new();
    for namespace in client.namespaces_with_tombstones().await?.into_keys() {
        // A namespace that has become empty since it was listed produces no file.
        files.extend(export_namespace(&client, &namespace, &file(&namespace), &key, output).await?);
    }
    files.iter().for_each(|exported| print_export_summary(exported, output));
    output.print_line(format!("exported {} namespaces", files.len()));
    output.print_json(&json!({ "exported": files }));
    Ok(())
}

fn print_export_summary(ExportSummary { namespace, file, counts }: &ExportSummary, output: &Output) {
    let records = counts.non_tombstone_records;
    let tombstones = counts.tombstones;
    output.print_line(format!(
        "exported {records} records and {tombstones} tombstones from namespace {namespace} to {}",
        file.display()
    ));
}

/// Builds the error for exporting an empty namespace. The message lists the existing namespaces if they can
/// be fetched.
async fn nothing_to_export_error(namespace: &str, client: &Client) -> CliError {
    let existing: Vec<String> = client.namespaces().await.unwrap_or_default().into_keys().collect();
    let existing = if existing.is_empty() { "none".to_owned() } else { existing.join(", ") };
    CliError::Other(format!("namespace {namespace} has no data to export; existing namespaces: {existing}"))
}

async fn list_namespaces(
    target: &ClusterLocation,
    connection_args: RequestRegionAndTimeoutArgs,
    output: &Output,
) -> Result<(), CliError> {
    let namespaces = connection_args.connect(target).await?.namespaces().await?;
    let mut table = Table::new(["NAMESPACE", "SESSIONS"]);
    namespaces.iter().for_each(|(name, sessions)| table.add_row([name.clone(), sessions.to_string()]));
    output.print_table(&table);
    let namespace = |(name, sessions)| json!({ "namespace": name, "live_sessions": sessions });
    output.print_json(&json!({ "namespaces": namespaces.iter().map(namespace).collect::<Vec<_>>() }));
    Ok(())
}

impl RequestRegionAndTimeoutArgs {
    pub(crate) async fn connect(&self, target: &ClusterLocation) -> Result<Client, CliError> {
        connect_to_region(&target.load_cluster_state().await?, self.region.as_deref(), self.timeout).await
    }
}

async fn run_import(target: &ClusterLocation, args: ImportArgs, output: &Output) -> Result<(), CliError> {
    let key = read_export_key(&args.transfer_options.key_file)?;
    let file = VerifiedExportFile::verify(&args.file, &key)?;
    let client = args.transfer_options.region_and_timeout.connect(target).await?;
    let header = &file.header;
    let at = format_datetime(header.began_at_ms);
    let ago = format_relative_time(header.began_at_ms, host::now_unix_ms());
    output.print_note(format!("namespace {} was exported at {at}, {ago}", header.namespace));
    output.print_note(LOGOUTS_AFTER_EXPORT_WARNING);
    let files = std::slice::from_ref(&file);
    if args.confirm.wants_plan()
        && !args.confirm.review(&plan_import(&client, files, &key).await?, target, output).await?
    {
        return Ok(());
    }
    let import_counts = import_files(&client, files, &key, output).await?;
    output.print_json(&report_import_counts(
        json!({ "namespace": header.namespace }),
        &import_counts,
        output,
    ));
    Ok(())
}
