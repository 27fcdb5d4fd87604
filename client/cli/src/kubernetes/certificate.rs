//! The `sojourn kubernetes fetch-certificate` command, which copies a node's certificate from the controller to its pod.

use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;

use super::controller::{ControllerClient, PodRequest};
use super::read_text_file;
use crate::args::FetchCertificateArgs;

/// PEM text. It does not implement `Debug`, so that it cannot be logged.
#[derive(Serialize, Deserialize)]
pub(super) struct NodeCertificate {
    chain: String,
    key: String,
    ca: String,
}

impl NodeCertificate {
    pub(super) fn read(directory: &Path, pod: &str) -> Result<Self, CliError> {
        ensure_certificate_exists(directory, pod)?;
        let read = |name: &str| read_text_file(&directory.join(name));
        Ok(Self {
            chain: read(&format!("{pod}.crt"))?,
            key: read(&format!("{pod}.key"))?,
            ca: read("ca.crt")?,
        })
    }

    /// Replaces the files that differ. A node that reloads in between rejects the mismatched pair, and tries again.
    fn store(&self, args: &FetchCertificateArgs, output: &Output) -> Result<(), CliError> {
        let pod = &args.pod;
        let files = [
            ("ca.crt".to_owned(), &self.ca),
            (format!("{pod}.key"), &self.key),
            (format!("{pod}.crt"), &self.chain),
        ];
        for (name, text) in files {
            let path = args.directory.join(name);
            if read_text_file(&path).is_ok_and(|current| current == *text) {
                continue;
            }
            let replace = || -> io::Result<()> {
                let mut file = tempfile::NamedTempFile::new_in(&args.directory)?;
                file.write_all(text.as_bytes())?;
                file.persist(&path)?;
                Ok(())
            };
            replace().map_err(|error| CliError::from_file_error("cannot write", &path, error))?;
            output.print_line(format!("wrote {}", path.display()));
        }
        Ok(())
    }
}

pub(super) fn ensure_certificate_exists(directory: &Path, pod: &str) -> Result<(), CliError> {
    if directory.join(format!("{pod}.crt")).exists() {
        return Ok(());
    }
    Err(CliError::Other(format!("there is no certificate for {pod}: raise the chart's maxReplicas value")))
}

pub(super) async fn fetch(args: &FetchCertificateArgs, output: &Output) -> Result<(), CliError> {
    let controller = ControllerClient::require(&args.connection)?;
    match args.every {
        Some(interval) => follow_renewals(&controller, args, interval, output).await,
        None => controller
            .send_at_startup::<NodeCertificate>(&PodRequest::Certificate, output)
            .await?
            .store(args, output),
    }
}

/// Never fails, because a sidecar that exits would make the node's pod unready.
async fn follow_renewals(
    controller: &ControllerClient<'_>,
    args: &FetchCertificateArgs,
    interval: Duration,
    output: &Output,
) -> Result<(), CliError> {
    loop {
        tokio::time::sleep(interval).await;
        let fetched = controller.send::<NodeCertificate>(&PodRequest::Certificate).await;
        if let Err(error) = fetched.and_then(|certificate| certificate.store(args, output)) {
            output.print_note(format!("warning: keeping the current certificate: {error}"));
        }
    }
}
