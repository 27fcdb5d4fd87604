//! Runs `sojournd --check` and `sojournd --recover-majority` with the user and sandbox of `sojournd.service`.
//!
//! Root can read and write files that the service cannot, and lacks the service's credentials and environment.
//! Instead of imitating systemd, this module copies the unit's settings, including its drop-ins, into a
//! temporary unit that runs the command.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use sojourn_config::internal::Settings;

use crate::file_permissions::look_up_id;

const UNIT_NAME: &str = "sojournd.service";

/// The directory for units that last until the next boot. It exists only if systemd manages this machine; see
/// `sd_booted(3)`.
const RUNTIME_UNIT_DIR: &str = "/run/systemd/system";

/// Replaces the settings that start, supervise and stop the node. An empty value clears a list.
const ONE_SHOT_SETTINGS: &str = "\
Type=oneshot
Restart=no
RemainAfterExit=no
WatchdogSec=0
TimeoutStartSec=infinity
PIDFile=
SuccessExitStatus=
RuntimeDirectoryPreserve=yes
ExecCondition=
ExecStartPre=
ExecStart=
ExecStartPost=
ExecReload=
ExecStop=
ExecStopPost=
";

/// A failure to run a command in the unit's sandbox.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UnitError {
    #[error("`systemctl {command}` failed: {detail}")]
    Systemctl { command: String, detail: String },
    #[error("{UNIT_NAME} has changed on disk; run `systemctl daemon-reload` first")]
    NeedsDaemonReload,
    #[error("{UNIT_NAME} is running as a different user than its settings specify; restart it first")]
    UserChanged,
    #[error("cannot write {}: {source}", path.display())]
    Write { path: PathBuf, source: io::Error },
    #[error("systemd cannot start a process with the settings of {UNIT_NAME}; see `journalctl -u {0}`")]
    Setup(String),
}

/// The result of a command that ran in the unit's sandbox.
pub(crate) struct CommandOutput {
    pub(crate) has_succeeded: bool,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

/// `sojournd.service`, as systemd has loaded it.
pub(crate) struct SystemdUnit {
    properties: BTreeMap<String, String>,
}

impl SystemdUnit {
    /// Returns the unit if this process runs as root, and the unit runs this binary with `config_file`. Passes
    /// a warning to `report` if the unit exists but does not apply.
    pub(crate) fn find_for_config(
        config_file: &Path,
        report: impl Fn(String),
    ) -> Result<Option<Self>, UnitError> {
        if !rustix::process::geteuid().is_root() || !Path::new(RUNTIME_UNIT_DIR).is_dir() {
            return Ok(None);
        }
        // A container or chroot may share /run with the host, without having access to its systemd.
        let Ok(shown) = systemctl(&["show", UNIT_NAME]) else { return Ok(None) };
        let properties = shown.lines().filter_map(|line| line.split_once('='));
        let unit = Self { properties: properties.map(|(name, value)| (name.into(), value.into())).collect() };
        if unit.property("LoadState") != "loaded" {
            return Ok(None);
        }
        if !unit.runs_this_binary_with(config_file) || unit.is_replaced_by_other_supervisor(config_file) {
            report(format!(
                "warning: running as root, because {UNIT_NAME} does not run this binary with {}; root can \
                 access files that a service cannot",
                config_file.display()
            ));
            return Ok(None);
        }
        if unit.property("NeedDaemonReload") == "yes" {
            return Err(UnitError::NeedsDaemonReload);
        }
        // systemd would give the data directory to the new user, and the running node could no longer write.
        let running_user =
            unit.property("UID").parse::<u32>().ok().filter(|_| unit.property("MainPID") != "0");
        if running_user.zip(unit.user_id()).is_some_and(|(running, configured)| running != configured) {
            return Err(UnitError::UserChanged);
        }
        Ok(Some(unit))
    }

    /// Runs the unit's command with additional `arguments`, and waits for it to exit.
    pub(crate) fn run_in_sandbox(&self, arguments: &[String]) -> Result<CommandOutput, UnitError> {
        let temporary = TemporaryUnit { name: format!("sojournd-command-{}.service", std::process::id()) };
        let text = self.render_temporary_unit(&systemctl(&["cat", UNIT_NAME])?, arguments, &temporary);
        let files = [
            (temporary.output_file("stdout"), ""),
            (temporary.output_file("stderr"), ""),
            (temporary.unit_file(), &text),
        ];
        for (path, content) in files {
            fs::write(&path, content).map_err(|source| UnitError::Write { path, source })?;
        }
        let has_succeeded = systemctl(&["start", &temporary.name]).is_ok();
        let read = |stream| {
            String::from_utf8_lossy(&fs::read(temporary.output_file(stream)).unwrap_or_default()).into_owned()
        };
        let output = CommandOutput { has_succeeded, stdout: read("stdout"), stderr: read("stderr") };
        if !has_succeeded && output.stderr.is_empty() {
            return Err(UnitError::Setup(temporary.name.clone()));
        }
        Ok(output)
    }

    fn property(&self, name: &str) -> &str {
        self.properties.get(name).map_or("", String::as_str)
    }

    fn user_id(&self) -> Option<u32> {
        look_up_id("passwd", self.property("User"))
    }

    /// Returns the words of the command, from a value like `{ path=/bin/a ; argv[]=/bin/a -b ; pid=0 }`.
    fn command(&self) -> Vec<&str> {
        let words = self.property("ExecStart").split(" ; ").find_map(|field| field.strip_prefix("argv[]="));
        words.unwrap_or_default().split(' ').collect()
    }

    fn runs_this_binary_with(&self, config_file: &Path) -> bool {
        let is_same_file = |word: &str, file: &Path| {
            Path::new(word)
                .canonicalize()
                .is_ok_and(|path| file.canonicalize().is_ok_and(|file| file == path))
        };
        let command = self.command();
        let Some((binary, arguments)) = command.split_first() else { return false };
        std::env::current_exe().is_ok_and(|this_binary| is_same_file(binary, &this_binary))
            && arguments.iter().any(|word| is_same_file(word.trim_start_matches("--config="), config_file))
    }

    /// Returns whether the unit is unused, and the node has already written data as some other user.
    fn is_replaced_by_other_supervisor(&self, config_file: &Path) -> bool {
        if self.property("UnitFileState") != "disabled" || self.property("ActiveState") != "inactive" {
            return false;
        }
        let Ok(config) = Settings::read(config_file) else { return false };
        let Ok(data_dir) = config.node.data_dir.canonicalize() else { return false };
        // Only systemd uses this directory, for services with a dynamic user.
        if data_dir.starts_with("/var/lib/private") {
            return false;
        }
        let entries = fs::read_dir(&data_dir).into_iter().flatten().flatten();
        let mut data_files = entries.filter(|entry| entry.file_name() != "lost+found");
        data_files.next().is_some() && data_dir.metadata().is_ok_and(|dir| Some(dir.uid()) != self.user_id())
    }

    /// Builds the temporary unit from `source`, which is the unit file followed by its drop-ins.
    fn render_temporary_unit(&self, source: &str, arguments: &[String], temporary: &TemporaryUnit) -> String {
        let mut requirements = String::new();
        let mut service = String::new();
        let mut grant_access = String::new();
        let mut section = "";
        for line in source.lines().map(str::trim) {
            if line.starts_with('[') && line.ends_with(']') {
                section = line;
            } else if section == "[Service]" {
                service.extend([line, "\n"]);
                // Other commands that precede the start may be unsafe while the node is running.
                if line.starts_with("ExecStartPre=") && line.contains("--grant-read-access") {
                    grant_access.extend([line, "\n"]);
                }
            } else if line.starts_with("Assert") || line.starts_with("RequiresMountsFor=") {
                requirements.extend([line, "\n"]);
            }
        }
        let words = self.command().into_iter().chain(arguments.iter().map(String::as_str));
        let command: Vec<String> = words.map(quote_argument).collect();
        // `User` is repeated because a dynamic user is named after its unit by default. The bind mount makes
        // the credentials available at the path that the configuration uses.
        format!(
            "[Service]\n{service}\n{ONE_SHOT_SETTINGS}{grant_access}\
             ExecStart={command}\n\
             User={user}\n\
             Group={group}\n\
             BindReadOnlyPaths=-/run/credentials/{name}:/run/credentials/{UNIT_NAME}\n\
             StandardOutput=append:{stdout}\n\
             StandardError=append:{stderr}\n\
             [Unit]\n{requirements}\
             Description=Command with the settings of {UNIT_NAME}\n\
             CollectMode=inactive-or-failed\n\
             FailureAction=none\n",
            command = command.join(" "),
            user = self.property("User"),
            group = self.property("Group"),
            name = temporary.name,
            stdout = temporary.output_file("stdout").display(),
            stderr = temporary.output_file("stderr").display(),
        )
    }
}

/// Deletes the files of a temporary unit when dropped.
struct TemporaryUnit {
    name: String,
}

impl TemporaryUnit {
    fn unit_file(&self) -> PathBuf {
        Path::new(RUNTIME_UNIT_DIR).join(&self.name)
    }

    fn output_file(&self, stream: &str) -> PathBuf {
        format!("/run/{}.{stream}", self.name).into()
    }
}

impl Drop for TemporaryUnit {
    fn drop(&mut self) {
        for path in [self.unit_file(), self.output_file("stdout"), self.output_file("stderr")] {
            // A file that remains is harmless, and disappears at the next boot.
            let _ = fs::remove_file(path);
        }
    }
}

/// Quotes one word of a command line in a unit file; see `systemd.syntax(7)` and `systemd.service(5)`.
fn quote_argument(word: &str) -> String {
    let escape = |character: char| match character {
        '%' | '$' => format!("{character}{character}"),
        '"' | '\\' => format!("\\{character}"),
        _ if character.is_ascii_control() => format!("\\x{:02x}", u32::from(character)),
        _ => character.to_string(),
    };
    format!("\"{}\"", word.chars().map(escape).collect::<String>())
}

fn systemctl(arguments: &[&str]) -> Result<String, UnitError> {
    let failure = |detail: String| UnitError::Systemctl { command: arguments.join(" "), detail };
    let output = Command::new("systemctl").args(arguments).env("SYSTEMD_COLORS", "0").output();
    let output = output.map_err(|error| failure(error.to_string()))?;
    if !output.status.success() {
        return Err(failure(String::from_utf8_lossy(&output.stderr).trim().to_owned()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn temporary_unit_keeps_the_sandbox_but_not_hooks_or_dependencies() {
        let exec_start = "{ path=/bin/sojournd ; argv[]=/bin/sojournd --config /a.toml ; ignore_errors=no }";
        let unit = SystemdUnit { properties: [("ExecStart".into(), exec_start.into())].into() };
        let source = "[Unit]\nOnFailure=page.service\n[Service]\nProtectHome=yes\nExecStartPre=/bin/wipe\n\
                      [Install]\nWantedBy=a.target\n# drop-in\n[Service]\nReadWritePaths=/srv\n";
        let temporary = TemporaryUnit { name: "sojournd-command-test.service".into() };
        let text = unit.render_temporary_unit(source, &["--lost=a\"\n%n $B".into()], &temporary);
        let (copied, overrides) = text.split_once("\nExecStartPre=\n").unwrap();
        assert!(copied.contains("ProtectHome=yes\n") && copied.contains("ReadWritePaths=/srv\n"), "{text}");
        assert!(
            !overrides.contains("wipe") && !text.contains("page") && !text.contains("WantedBy"),
            "{text}"
        );
        let command = r#"ExecStart="/bin/sojournd" "--config" "/a.toml" "--lost=a\"\x0a%%n $$B""#;
        assert!(overrides.lines().any(|line| line == command), "{text}");
    }
}
