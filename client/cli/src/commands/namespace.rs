//! The `sojourn namespace` command, which operates on whole namespaces.

use std::path::Path;

use serde_json::json;
use sojourn_client::Client;
use sojourn_toolkit::cluster::{Place, client};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::output::{Output, Table};

use super::levels::with_write_levels;
use super::receipt::{self, Wait, with_region_wait};
use crate::args::{AskedArgs, ExportArgs, ImportArgs, NamespaceCommand};
use crate::export::{
    CheckedFile, ExportKey, Exported, LATER_LOGOUTS, export_one, import_files, of_file, read_key, show_counts,
};
use crate::times::{from_now, moment, stamp};

/// Lists, exports, imports or logs out namespaces, or generates a backup key.
pub(crate) async fn run(place: &Place, command: NamespaceCommand, output: &Output) -> Result<(), CliError> {
    match command {
        NamespaceCommand::List(asked) => list(place, asked, output).await,
        NamespaceCommand::Key { out } => {
            ExportKey::create(&out).map_err(|error| of_file("cannot create the key file", &out, error))?;
            output.line(format!(
                "created {}; keep it secret, because it decrypts your exports and backups",
                out.display()
            ));
            output.json(&json!({ "key_file": out }));
            Ok(())
        }
        NamespaceCommand::Export(args) => export(place, args, output).await,
        NamespaceCommand::Import(args) => import(place, args, output).await,
        NamespaceCommand::Logout { namespace, write, wait, asked } => {
            let (client, namespace) = (asked.client(place).await?, namespace.name());
            let call = with_write_levels!(client.end_namespace(&namespace), write);
            let done = with_region_wait!(call, Wait::new(wait.clone())).await?;
            output.line(format!("revoked all sessions in namespace {namespace}"));
            receipt::print(&done.receipt, output);
            output.json(&json!({ "namespace": namespace, "receipt": receipt::to_json(&done.receipt) }));
            receipt::check(&done.receipt, &wait)
        }
    }
}

async fn export(place: &Place, args: ExportArgs, output: &Output) -> Result<(), CliError> {
    let key = read_key(&args.copy.key_file)?;
    let client = args.copy.asked.client(place).await?;
    if let Some(dir) = &args.dir {
        std::fs::create_dir_all(dir)
            .map_err(|error| CliError::file("cannot create directory", dir, error))?;
    }
    let began_at_ms = host::unix_ms();
    let stamped = |namespace: &str| format!("{namespace}-{}.sojourn", stamp(began_at_ms));
    let file = |namespace: &str| match (&args.out, &args.dir) {
        (Some(file), _) => file.clone(),
        (None, dir) => dir.as_deref().unwrap_or(Path::new(".")).join(stamped(namespace)),
    };
    if !args.all {
        let namespace = args.namespace.name();
        let exported = export_one(&client, namespace, &file(namespace), &key, output).await?;
        let Some(exported) = exported else { return Err(nothing_of(namespace, &client).await) };
        report(&exported, output);
        output.json(&exported);
        return Ok(());
    }
    let mut files = Vec::new();
    for namespace in client.namespaces_with_tombstones().await?.into_keys() {
        // A namespace that has become empty since it was listed produces no file.
        files.extend(export_one(&client, &namespace, &file(&namespace), &key, output).await?);
    }
    files.iter().for_each(|exported| report(exported, output));
    output.line(format!("exported {} namespaces", files.len()));
    output.json(&json!({ "exported": files }));
    Ok(())
}

fn report(Exported { namespace, file, counts }: &Exported, output: &Output) {
    let (records, tombstones) = (counts.records, counts.tombstones);
    output.line(format!(
        "exported {records} records and {tombstones} tombstones from namespace {namespace} to {}",
        file.display()
    ));
}

/// Builds the error for exporting an empty namespace. The message lists the existing namespaces if they can
/// be fetched.
async fn nothing_of(namespace: &str, client: &Client) -> CliError {
    let there: Vec<String> = client.namespaces().await.unwrap_or_default().into_keys().collect();
    let there = if there.is_empty() { "none".to_owned() } else { there.join(", ") };
    CliError::Failed(format!("namespace {namespace} has no data to export; existing namespaces: {there}"))
}

async fn list(place: &Place, asked: AskedArgs, output: &Output) -> Result<(), CliError> {
    let namespaces = asked.client(place).await?.namespaces().await?;
    let mut table = Table::new(["NAMESPACE", "SESSIONS"]);
    namespaces.iter().for_each(|(name, sessions)| table.row([name.clone(), sessions.to_string()]));
    output.table(&table);
    let namespace = |(name, sessions)| json!({ "namespace": name, "live_sessions": sessions });
    output.json(&json!({ "namespaces": namespaces.iter().map(namespace).collect::<Vec<_>>() }));
    Ok(())
}

impl AskedArgs {
    pub(crate) async fn client(&self, place: &Place) -> Result<Client, CliError> {
        client(&place.state().await?, self.region.as_deref(), self.timeout).await
    }
}

async fn import(place: &Place, args: ImportArgs, output: &Output) -> Result<(), CliError> {
    let key = read_key(&args.copy.key_file)?;
    let file = CheckedFile::check(&args.file, &key)?;
    let client = args.copy.asked.client(place).await?;
    let header = &file.header;
    let (at, ago) = (moment(header.began_at_ms), from_now(header.began_at_ms, host::unix_ms()));
    output.note(format!("namespace {} was exported at {at}, {ago}", header.namespace));
    output.note(LATER_LOGOUTS);
    let taken = import_files(&client, std::slice::from_ref(&file), &key, output).await?;
    output.json(&show_counts(json!({ "namespace": header.namespace }), &taken, output));
    Ok(())
}
