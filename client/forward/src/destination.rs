//! Selects the sink for a URL, and rejects the options that it would ignore.

use std::path::Path;
use std::sync::Arc;

use crate::archive;
use crate::cursor_file::CursorFile;
use crate::error::ForwardError;
use crate::kafka::KafkaPublisher;
use crate::metrics::Metrics;
use crate::options::ForwardOptions;
use crate::postgres::PostgresSink;
use crate::publisher::{Publisher, PublisherSink};
use crate::sink::Sink;
use crate::webhook::WebhookPublisher;

/// A sink that is not yet connected, and the events that it is to receive.
pub struct Destination {
    pub(crate) sink: Box<dyn Sink>,
    /// Names the destination in logs.
    pub(crate) label: String,
    pub(crate) namespace: String,
    pub(crate) include_values: bool,
    pub(crate) all_events: bool,
    pub(crate) metrics: Arc<Metrics>,
}

impl Destination {
    /// Validates the options, and locks the cursor file.
    ///
    /// # Errors
    /// Fails if an option or a file is invalid, or if the cursor file is in use.
    pub fn open(options: &ForwardOptions) -> Result<Self, ForwardError> {
        let (scheme, rest) = options.url.split_once("://").unwrap_or_default();
        let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
        if authority.rsplit_once('@').is_some_and(|(user, _)| user.contains(':')) {
            return Err(ForwardError::Invalid(
                "the URL must not contain a password; use --password-file, or --secret-file for a webhook"
                    .into(),
            ));
        }
        let metrics = Arc::new(Metrics::new());
        let (sink, label): (Box<dyn Sink>, String) = match scheme {
            "http" | "https" => {
                check_flags(options, scheme, &["--cursor", "--all-events", "--secret-file"])?;
                with_cursor_file(WebhookPublisher::new(options, metrics.clone())?, options, "webhook")?
            }
            "kafka" | "kafkas" => {
                check_flags(options, scheme, &["--cursor", "--all-events", "--password-file"])?;
                with_cursor_file(KafkaPublisher::new(options, metrics.clone())?, options, "kafka")?
            }
            "postgres" | "postgresql" => {
                check_flags(options, scheme, &["--password-file"])?;
                (Box::new(PostgresSink::new(options)?), "PostgreSQL".to_owned())
            }
            "file" if !rest.is_empty() => {
                check_flags(options, scheme, &[])?;
                let sink = archive::open(&options.namespace, Path::new(rest), archive::FILE_BYTES_DEFAULT)?;
                (sink, rest.to_owned())
            }
            _ => {
                return Err(ForwardError::Invalid(
                    "unsupported URL: expected https://HOST/PATH, kafka://HOST:PORT/TOPIC (kafkas:// for TLS), \
                     postgresql://HOST/DATABASE or file://DIR"
                        .into(),
                ));
            }
        };
        Ok(Self {
            sink,
            label,
            namespace: options.namespace.clone(),
            include_values: options.include_values,
            all_events: options.all_events,
            metrics,
        })
    }

    /// Opens an archive of ended sessions with their final states.
    ///
    /// # Errors
    /// Fails if the directory or its cursor file is unusable.
    pub fn archive(namespace: &str, directory: &Path, file_bytes_max: u64) -> Result<Self, ForwardError> {
        Ok(Self {
            sink: archive::open(namespace, directory, file_bytes_max)?,
            label: directory.display().to_string(),
            namespace: namespace.to_owned(),
            include_values: true,
            all_events: false,
            metrics: Arc::new(Metrics::new()),
        })
    }
}

fn with_cursor_file(
    publisher: impl Publisher + std::fmt::Display + 'static,
    options: &ForwardOptions,
    kind: &str,
) -> Result<(Box<dyn Sink>, String), ForwardError> {
    // The default does not depend on the URL, or a new broker or token would silently restart the feed from now.
    let path =
        options.cursor_file.clone().unwrap_or_else(|| format!("{}.{kind}.cursor", options.namespace).into());
    let label = format!("{publisher} with the cursor file {}", path.display());
    Ok((Box::new(PublisherSink::new(publisher, CursorFile::open(&path, &options.namespace)?)), label))
}

fn check_flags(options: &ForwardOptions, scheme: &str, supported: &[&str]) -> Result<(), ForwardError> {
    let has_no_tls = matches!(scheme, "http" | "kafka" | "file");
    let flags = [
        ("--cursor", options.cursor_file.is_some()),
        ("--all-events", options.all_events),
        ("--secret-file", options.secret_file.is_some()),
        ("--password-file", options.password_file.is_some()),
        ("--destination-ca-file", options.ca_file.is_some() && has_no_tls),
    ];
    match flags.into_iter().find(|(flag, is_given)| *is_given && !supported.contains(flag)) {
        Some((flag, _)) => Err(ForwardError::Invalid(format!("{flag} does not apply to {scheme}:// URLs"))),
        None => Ok(()),
    }
}
